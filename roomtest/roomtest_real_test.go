//go:build real

package roomtest

import (
	"testing"

	"github.com/roomlog/roomlog/client"
)

// TestRealStart uses the package as users do, on the kernel's sockets and the wall clock.
func TestRealStart(t *testing.T) {
	cluster := Start(t, 3)
	c := cluster.Client(t)
	if _, err := c.Publish(t.Context(), "lobby", []byte("one")); err != nil {
		t.Fatal(err)
	}
	killed := cluster.Leader("lobby")
	cluster.Kill(killed)
	if r, err := c.Publish(t.Context(), "lobby", []byte("two")); err != nil || r.Seq != 2 {
		t.Fatalf("Publish after the leader was killed = %+v, %v, want seq 2", r, err)
	}
	cluster.Restart(killed)
	other, err := client.DialProfile(t.Context(), cluster.Profile())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if info, err := other.Room(t.Context(), "lobby"); err != nil || info.Last != 2 {
		t.Errorf("Room = %+v, %v, want 2 messages", info, err)
	}
}

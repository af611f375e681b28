package roomtest

import (
	"context"
	"testing"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// startSimulated is Start on the in-memory network of the test's bubble.
func startSimulated(t *testing.T, nodes int) *Cluster {
	t.Helper()
	return start(t, nodes, simtest.Sockets(t), func(n int) (addrs []string, err error) {
		for range n {
			addrs = append(addrs, simtest.Net(t).FreeAddr())
		}
		return addrs, nil
	})
}

// TestCluster publishes through the death of the room's leader, and reads everything with another client.
func TestCluster(t *testing.T) { simtest.Run(t, testCluster) }

func testCluster(t *testing.T) {
	cluster := startSimulated(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c := cluster.Client(t, client.WithName("ann"))
	publish := func(text string) {
		t.Helper()
		if _, err := c.Publish(ctx, "lobby", []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	publish("one")
	killed := cluster.Leader("lobby")
	cluster.Kill(killed)
	cluster.Kill(killed) // is down already
	publish("two")
	if next := cluster.Leader("lobby"); next == killed {
		t.Errorf("%s is down and leads", killed)
	}
	cluster.Restart(killed)
	for _, name := range cluster.Names() { // a rolling restart
		cluster.Restart(name)
	}
	other, err := client.DialProfile(ctx, cluster.Profile(), cluster.dial...)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	got := ""
	for m, err := range other.Read(ctx, "lobby") {
		if err != nil {
			t.Fatal(err)
		}
		got += m.Publisher + ": " + string(m.Payload) + "\n"
	}
	if want := "ann: one\nann: two\n"; got != want {
		t.Errorf("read %q, want %q", got, want)
	}
}

// TestAllKilled restarts a cluster whose nodes were all killed: the last one makes it ready.
func TestAllKilled(t *testing.T) { simtest.Run(t, testAllKilled) }

func testAllKilled(t *testing.T) {
	cluster := startSimulated(t, 3)
	for _, name := range cluster.Names() {
		cluster.Kill(name)
	}
	for _, name := range cluster.Names() {
		cluster.Restart(name)
	}
	if _, err := cluster.Client(t).Publish(t.Context(), "lobby", nil); err != nil {
		t.Error(err)
	}
}

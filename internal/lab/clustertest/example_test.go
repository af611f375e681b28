package clustertest

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestPublishAfterLeaderKill is the example of docs/TESTING.md.
func TestPublishAfterLeaderKill(t *testing.T) { simtest.Run(t, testPublishAfterLeaderKill) }

func testPublishAfterLeaderKill(t *testing.T) {
	c := Start(t, 3, 1, nil) // three nodes, one partition
	cl := c.Client("ada")
	c.Kill(c.Leader("lobby"))
	time.Sleep(10 * time.Second) // costs almost no real time
	began := time.Now()
	if _, err := cl.Publish(t.Context(), "lobby", []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took > 5*time.Millisecond {
		t.Errorf("the publish took %v, want a few round trips", took)
	}
}

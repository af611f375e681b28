package clustertest

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/partition/drift"
)

// TestReadyMeansLevel: a node that restarts is ready when it has caught up with the leader, not
// when it has applied the first entries that it received.
func TestReadyMeansLevel(t *testing.T) { simtest.Run(t, testReadyMeansLevel) }

func testReadyMeansLevel(t *testing.T) {
	var writes atomic.Int32 // number of writes before n3's log blocks; below 0: no limit
	writes.Store(-1)
	held, released := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	c := Start(t, 3, 1, func(cfg *node.Config) {
		name := cfg.Name
		cfg.Slow = func(_ int, stage drift.Stage) {
			if name == "n3" && stage == drift.Propose && writes.Load() >= 0 && writes.Add(-1) == 0 {
				close(held)
				<-released
			}
		}
	})
	t.Cleanup(release) // or n3 could not stop
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c.Kill("n3")
	publisher, payload := c.Client("ada", "n1", "n2"), make([]byte, 8<<10)
	for range 200 { // each is an entry; together they need more than one request
		if _, err := publisher.Publish(ctx, "room", payload); err != nil {
			t.Fatal(err)
		}
	}
	writes.Store(2)
	c.Run("n3")
	<-held
	n3 := c.Node("n3")
	c.Until("n3 has applied what it has", func() bool {
		st := n3.Partitions()[0]
		return st.Applied > 0 && st.Applied == st.Commit
	})
	c.Until("n3 says that it is catching up", func() bool {
		err := n3.Ready()
		if err == nil {
			t.Fatalf("n3 has applied %d entries, still lags, and is ready", n3.Partitions()[0].Applied)
		}
		return strings.Contains(err.Error(), "partition 0 is catching up: ")
	})
	release()
	c.WaitReady()
	leader := c.Node(c.Leader("room")).Partitions()[0]
	if st := n3.Partitions()[0]; st.Applied+64 < leader.Last {
		t.Errorf("ready with %d of %d entries", st.Applied, leader.Last)
	}
}

package raftlog

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestElectionOnSlowDisks elects a leader although the disks need longer to store a vote than
// raft's election timeout.
func TestElectionOnSlowDisks(t *testing.T) { simtest.Run(t, testElectionOnSlowDisks) }

func testElectionOnSlowDisks(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	c.heartbeat = 100 * time.Millisecond
	c.change = func(cfg *Config) {
		cfg.Stable.slow = func() { time.Sleep(c.heartbeat) }
	}
	t.Cleanup(c.end)
	for _, name := range c.names {
		c.open(name)
	}
	c.publish("a")
	for _, n := range c.alive() {
		c.await("the usual election timeout at "+n.name, func() bool {
			return n.group.instance().raft.ReloadableConfig().ElectionTimeout == c.heartbeat
		})
	}
}

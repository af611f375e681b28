package raftlog

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestControlNoBoundaryRecord adds an empty node to a group whose log has been trimmed. The node
// gets the snapshot at the floor and the entries after it. This test must fail with the bug
// no-boundary-record, which internal/lab/chaos/controls builds in. It also looks for the text of
// the failure.
func TestControlNoBoundaryRecord(t *testing.T) { simtest.Run(t, testControlNoBoundaryRecord) }

func testControlNoBoundaryRecord(t *testing.T) {
	c := newSmallCluster(t, 3, "n1", "n2")
	// With the bug, the leader sends the snapshot again and again, each time on a new connection. That must take
	// time, or the timeout below would never expire.
	c.net.set(func() { c.net.dialTime = 100 * time.Millisecond })
	c.compact("a")
	n := c.open("n3")
	c.publish("last")
	if !c.events.until(20*time.Second, func() bool { return n.machine.has("last") }) {
		t.Errorf("the new node does not catch up; it was restored %d times", len(n.machine.restores()))
	}
}

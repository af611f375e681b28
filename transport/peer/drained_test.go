package peer

import (
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestDrained checks that all nodes learn that a node is drained, including those that link later.
// A new process of that node is not drained.
func TestDrained(t *testing.T) { simtest.Run(t, testDrained) }

func testDrained(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	n1, n2 := c.start("n1"), c.start("n2")
	drained := func(n *Network) bool { return n.Status()[0].Drained } // n1
	awaitUp(t, n1, "n2")
	n1.SetDrained(true)
	awaitState(t, n2, "n2 learns that n1 is drained", func() bool { return drained(n2) })
	n3 := c.start("n3")
	awaitState(t, n3, "n3 learns it when it starts", func() bool { return drained(n3) })
	n1.SetDrained(false)
	awaitState(t, n2, "n2 learns that n1 is no longer drained", func() bool { return !drained(n2) })
	n1.SetDrained(true)
	awaitState(t, n2, "n1 is drained again", func() bool { return drained(n2) })
	n1.Close()
	c.start("n1")
	awaitState(t, n2, "the new n1 is not drained", func() bool { return !drained(n2) })
	if n1.Status()[0].Drained || n2.Status()[1].Drained {
		t.Error("nodes that were not drained have the status drained")
	}
}

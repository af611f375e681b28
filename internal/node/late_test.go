package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/admin"
)

// TestLateInvitation: the leader of a partition invites n4, and its first request, which makes n4 remove what
// it has left of the partition, is held up. Meanwhile another leader gives n4 a vote. The late request must
// not remove its replica.
func TestLateInvitation(t *testing.T) { simtest.Run(t, testLateInvitation) }

func testLateInvitation(t *testing.T) {
	c := clustertest.Start(t, 3, 1, nil)
	change := func(what string, f func(node string) error) {
		t.Helper()
		c.Until(what, func() bool {
			return slices.ContainsFunc(c.Names(), func(node string) bool { return f(node) == nil })
		})
	}
	change("the members can change", func(node string) error { return c.Node(node).InitCluster(t.Context()) })
	c.Join("n4")
	holds := func(node string) bool { return c.Node(node).Group(0) != nil }
	var first string
	var late func() error
	c.Until("an invitation", func() bool {
		var err error
		first = c.Leader("lobby")
		late, err = c.Node(first).LateClear(t.Context(), 0, "n4")
		return err == nil
	})
	others := slices.DeleteFunc(slices.Clone(c.Names()), func(node string) bool { return node == first || node == "n4" })
	c.HandOver(0, others[0])
	change("a move to n4", func(node string) error {
		_, err := c.Node(node).Change(t.Context(), admin.Change{Do: admin.ChangeMove, From: others[1], To: "n4"})
		if err != nil && strings.Contains(err.Error(), fmt.Sprintf("is not on %q", others[1])) {
			return nil // the answer to an earlier try was lost
		}
		return err
	})
	c.Until("n4 has a vote", func() bool { return holds("n4") && slices.Contains(c.Node("n4").Group(0).Members().Voters, "n4") })
	if err := late(); err == nil || !holds("n4") {
		t.Errorf("the late invitation ends with %v; n4 has a replica: %v", err, holds("n4"))
	}
}

// TestStoppedNodeTakesNoInvitation: the answer to a request may run after the node has stopped. It must
// not save the state that the request brings, because the data directory is no longer locked.
func TestStoppedNodeTakesNoInvitation(t *testing.T) { simtest.Run(t, testStoppedNodeTakesNoInvitation) }

func testStoppedNodeTakesNoInvitation(t *testing.T) {
	c := clustertest.Start(t, 1, 1, nil)
	n := c.Node("n1")
	c.Until("the members can change", func() bool { return n.InitCluster(t.Context()) == nil })
	c.Stop("n1")
	if taken, err := n.ClearWithNews(t.Context()); taken || !errors.Is(err, context.Canceled) {
		t.Errorf("the invitation ends with %v; the node took its state: %v", err, taken)
	}
}

package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// While n3 is down, n4 joins and becomes the leader of the control group. n3 has never heard of n4, so it refuses the
// link over which it would learn the members. It must get them from another node.
func TestReturningNodeMeetsUnknownLeader(t *testing.T) {
	simtest.Run(t, testReturningNodeMeetsUnknownLeader)
}

func testReturningNodeMeetsUnknownLeader(t *testing.T) {
	c := clustertest.Start(t, 3, 1, nil)
	onAnyNode := func(what string, f func(*node.Node) bool) {
		t.Helper()
		c.Until(what, func() bool {
			return slices.ContainsFunc(c.Names(), func(name string) bool { return c.Node(name) != nil && f(c.Node(name)) })
		})
	}
	healthy := func(n *node.Node) bool {
		st, err := n.Cluster()
		return err == nil && len(st.Problems) == 0
	}
	onAnyNode("the members can change", func(n *node.Node) bool { return n.InitCluster(t.Context()) == nil })
	onAnyNode("the grace period is short", func(n *node.Node) bool {
		_, err := n.Change(t.Context(), admin.Change{Do: admin.ChangeSet, Grace: new(time.Second)})
		return err == nil
	})
	onAnyNode("the cluster is healthy", healthy)
	c.Kill("n3")
	c.Join("n4")
	onAnyNode("n4 has taken the place of n3 and leads the control group", func(n *node.Node) bool {
		st, err := n.Cluster()
		if err != nil || !slices.Contains(st.ControlVoters, "n4") || slices.Contains(st.ControlVoters, "n3") {
			return false
		}
		return st.Control == "n4" || n.Group(node.ControlGroup).Transfer(t.Context(), "n4") == nil
	})
	time.Sleep(5 * time.Second) // No request of the previous leader is still waiting for n3.
	c.Run("n3")
	// n3 asks the others after its third failed report, and n4 then needs its next attempt to link.
	c.Within(5*time.Second, "n3 links to n4", func() bool {
		return slices.ContainsFunc(c.Node("n3").Node().Peers, func(p admin.PeerStatus) bool { return p.Node == "n4" && p.Alive })
	})
	onAnyNode("the cluster is healthy again", healthy)
	c.WaitReady()
}

//go:build real

package clustertest

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/rig"
)

// TestRealLeaderCutOff drops all packets between a room's leader and everybody else. The
// partitions of the leader must continue on other nodes, and its readers must move there. After the
// cut is healed, the old leader must follow.
func TestRealLeaderCutOff(t *testing.T) {
	t.Parallel()
	n := layOut(t, rig.Options{Layout: devcluster.Options{Nodes: 3, Partitions: 4}, Binary: Binary(t), Network: true})
	n.must(n.StartAll())
	n.Ready()
	l := startLoad(n)
	pub := n.Publisher("lobbyist")
	pub.Stream(time.Millisecond, "lobby")
	n.Flows(pub, 50)
	leader := n.Leader("lobby")
	pub.Quiet()
	cut := n.CutOff(leader)
	n.Flows(pub, 1000)
	n.until("another leads", func() bool { return n.Leader("lobby") != leader })
	l.flows()
	t.Logf("%s was cut off; the longest time without an ack was %v", leader, pub.Quiet())
	if cut.Count() == 0 {
		t.Error("no packet was dropped")
	}
	cut.Heal()
	n.Ready()
	pub.Halt()
	n.must(pub.Wait())
	l.end()
}

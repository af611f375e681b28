//go:build real

package clustertest

import (
	"testing"

	"github.com/roomlog/roomlog/internal/devcluster"
)

// TestRealDeathIsSeen kills the leader of a room. The others must replace it because they find
// its process gone, not because Raft misses heartbeats: those are rare in this test. The first
// election takes some seconds.
func TestRealDeathIsSeen(t *testing.T) {
	t.Parallel()
	p := startProcesses(t, devcluster.Options{Nodes: 3, Partitions: 4, Settings: map[string]string{"heartbeat": "2s"}})
	l := startLoad(p)
	// On a busy machine the nodes may not agree in time. Then missed heartbeats trigger the election, and the test
	// kills the next leader.
	for try, won := 1, 0.0; won == 0; try++ {
		if try > 15 {
			t.Fatal("no node won an election because it found the leader dead")
		}
		killed := p.Leader("lobby")
		before := p.deathsWon(killed)
		p.crash(killed)
		if next := p.Leader("lobby"); next == killed {
			t.Fatalf("%s is dead, but is named as the leader", next)
		}
		l.flows()
		p.must(p.Start(killed))
		p.Ready()
		won = p.deathsWon(killed) - before // nodes count it some time after the election
	}
	l.end()
}

// deathsWon counts the elections that nodes have won because they found a leader dead. It ignores
// the node besides.
func (p *Processes) deathsWon(besides string) (won float64) {
	p.tb.Helper()
	for _, n := range p.Operators {
		if n.Node == besides {
			continue
		}
		text, err := n.Text(p.tb.Context(), "/metrics")
		p.must(err)
		won += metricIn(p.tb, string(text), "roomlog_failover_wins_total")
	}
	return won
}

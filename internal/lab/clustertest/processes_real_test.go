//go:build real

package clustertest

import (
	"testing"
	"time"
)

// TestRealPaused pauses a leader for longer than an election takes, and for longer than a disk
// may hang. When the process continues, it must not send a wrong ack, and must not blame its disk.
// The test takes 6 s of real time.
func TestRealPaused(t *testing.T) {
	t.Parallel()
	p := StartProcesses(t, 4)
	l := startLoad(p)
	leader := p.Leader("lobby")
	p.must(p.Pause(leader))
	l.flows()
	<-time.After(6 * time.Second)
	p.must(p.Resume(leader))
	p.Ready()
	l.flows()
	l.end()
}

// TestRealRollingRestart sends SIGTERM to one node after the other, and finally to all nodes at
// once.
func TestRealRollingRestart(t *testing.T) {
	t.Parallel()
	p := StartProcesses(t, 4)
	l := startLoad(p)
	for _, n := range p.Layout().Nodes {
		p.stopWithin(n.Name)
		p.must(p.Start(n.Name))
		p.Ready()
		l.flows()
	}
	l.end()
	p.stopWithin("n1", "n2", "n3")
}

func startLoad(p *Processes) *load {
	l := &load{tb: p.tb, cluster: p, history: &p.History, interval: 2 * time.Millisecond, check: func(rooms ...string) {
		p.CheckRooms(rooms...)
		p.CheckReplicas()
	}}
	l.start()
	return l
}

// stopWithin sends SIGTERM to the nodes and fails the test unless all end within its patience.
func (p *Processes) stopWithin(nodes ...string) {
	p.tb.Helper()
	for _, n := range nodes {
		p.must(p.Terminate(n))
	}
	deadline := time.After(patience)
	for _, n := range nodes {
		select {
		case <-p.Ended(n):
		case <-deadline:
			p.tb.Fatalf("%s did not stop", n)
		}
	}
}

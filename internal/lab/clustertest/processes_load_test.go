//go:build long || real

package clustertest

import (
	"time"
)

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

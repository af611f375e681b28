package clustertest

import (
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	code := m.Run()
	CleanUp()
	os.Exit(code)
}

// crash kills the nodes and returns when their processes are gone.
func (p *Processes) crash(nodes ...string) {
	p.tb.Helper()
	for _, n := range nodes {
		p.must(p.Kill(n))
	}
	for _, n := range nodes {
		<-p.Ended(n)
	}
}

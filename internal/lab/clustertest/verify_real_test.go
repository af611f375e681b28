//go:build real

package clustertest

import (
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/verify"
)

// TestRealVerifyAfterKill kills nodes with kill -9 under load, while segments are sealed,
// dropped and recycled. Verify must report no fault and no difference between the nodes.
func TestRealVerifyAfterKill(t *testing.T) {
	t.Parallel()
	p := startProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2, Settings: map[string]string{
		"segment-bytes": "1MiB", "retention-messages": "1600",
	}})
	rooms := []string{"lobby", "match/1", "match/2", "café"}
	pub := p.Publisher("p")
	dir := func(name string) string { n, _ := p.Layout().Node(name); return n.Dir }
	var snapshots, torn int
	for round := range envInt(t, "ROOMLOG_KILL_ROUNDS", 3) {
		pub.Stream(time.Millisecond/2, rooms...)
		p.Flows(pub, 1000+137*round)
		p.must(p.Kill("n3"))
		<-p.Ended("n3")
		pub.Halt()
		p.must(pub.Wait())
		r, err := verify.Run(t.Context(), verify.Options{Dir: dir("n3")})
		p.must(err)
		if r.Fault != nil {
			t.Fatalf("verify found a fault after %d kills: %v", round+1, r.Fault)
		}
		for _, part := range r.Partitions {
			snapshots += part.Snapshots
			if part.Torn > 0 {
				torn++
			}
			if part.Clean || part.Entries == 0 {
				t.Errorf("after a kill: %+v", part)
			}
		}
		if _, err := verify.Run(t.Context(), verify.Options{Dir: dir("n1")}); err == nil || !strings.Contains(err.Error(), "in use by process") {
			t.Errorf("verify of a running node: %v, want an error", err)
		}
		p.must(p.Start("n3"))
		p.Ready("n3")
	}
	if snapshots == 0 {
		t.Error("no snapshot was verified")
	}
	p.CheckReplicas()
	for _, name := range []string{"n1", "n2", "n3"} {
		p.must(p.Kill(name))
		<-p.Ended(name)
	}
	here, there, c, err := verify.RunAgainst(t.Context(), verify.Options{Dir: dir("n3"), Against: dir("n1")})
	p.must(err)
	if here.Fault != nil || there.Fault != nil || c.Difference != nil {
		t.Errorf("%v, %v, %v", here.Fault, there.Fault, c.Difference)
	}
	t.Logf("%d snapshots, %d torn writes, %d entries compared", snapshots, torn, c.Entries)
}

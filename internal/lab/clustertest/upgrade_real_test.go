//go:build real

package clustertest

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/admin"
)

// TestRealUpgrade upgrades the nodes of the released version to the current one, one at a time.
// Meanwhile clients of both versions publish and read. In each mix of versions, nodes of either
// version must lead and follow, and the replicas must agree.
func TestRealUpgrade(t *testing.T) {
	old := buildCommit(t, firstRelease)
	path := filepath.Join(t.TempDir(), "roomlog") // the binary that the nodes run
	install(t, old, path)
	p := runProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2}, path)
	l := startLoad(p)
	r := startReleasedClient(p, old, "lobby")
	r.stream(time.Millisecond)

	nodes := []string{"n1", "n2", "n3"}
	for i, upgraded := range nodes {
		p.stopWithin(upgraded)
		install(t, Binary(t), path)
		p.must(p.Start(upgraded))
		p.Ready()
		p.mixed(firstRelease, nodes[:i+1], nodes[i+1:])
		for _, leader := range nodes {
			p.Transfer("lobby", leader)
			l.flows()
			r.flows()
		}
		l.halt()
		r.rest()
		p.CheckReplicas()
		l.stream()
		r.stream(time.Millisecond)
	}
	p.manage()
	p.join("n4")
	l.flows()
	r.flows()
	l.halt()
	r.rest()
	r.end()
	l.end()
}

// TestRealUpgradeDynamic upgrades a cluster with dynamic membership, one node at a time, while clients of both versions
// publish and read. While the versions are mixed, a controller of each version adds a node of the other version and
// removes a node.
func TestRealUpgradeDynamic(t *testing.T) {
	old, current := buildCommit(t, dynamicRelease), Binary(t)
	path := filepath.Join(t.TempDir(), "roomlog")
	install(t, old, path)
	p := runProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2}, path)
	p.manage()
	l := startLoad(p)
	r := startReleasedClient(p, old, "lobby")
	r.stream(time.Millisecond)
	upgrade := func(name string) {
		p.stopWithin(name)
		install(t, current, path)
		p.must(p.Start(name))
		p.Ready()
		l.flows()
		r.flows()
	}

	upgrade("n1")
	p.mixed(dynamicRelease, []string{"n1"}, []string{"n2", "n3"})
	p.controlledBy("n2", "n3")
	p.join("n4")
	p.mixed(dynamicRelease, []string{"n1", "n4"}, []string{"n2", "n3"})
	p.remove(current, "n2")

	p.controlledBy("n1", "n4")
	install(t, old, path)
	p.join("n5")
	p.mixed(dynamicRelease, []string{"n1", "n4"}, []string{"n3", "n5"})
	p.remove(old, "n3")

	upgrade("n5")
	p.mixed(dynamicRelease, p.Names(), nil)
	p.share(3)
	l.halt()
	r.rest()
	r.end()
	l.end()
}

// controlledBy makes one of the named nodes lead the control group. A node gives that role up when it is drained.
func (p *Processes) controlledBy(names ...string) {
	p.tb.Helper()
	var st admin.ClusterStatus
	p.steering(http.MethodGet, "/v1/cluster", &st, func() bool {
		if slices.Contains(names, st.Control) {
			return true
		}
		operator := p.Operators.Node(st.Control)
		_ = operator.Do(p.tb.Context(), http.MethodPost, "/v1/node/drain", new(admin.Drained)) // the next status shows the result
		p.must(operator.Do(p.tb.Context(), http.MethodPost, "/v1/node/undrain", new(admin.Drained)))
		return false
	})
}

// remove removes a node with the command of the given binary, and waits until the node's process has ended.
func (p *Processes) remove(binary, name string) {
	p.tb.Helper()
	p.runBinary(binary, "node", "remove", name, "--yes")
	p.forget(name)
}

// forget waits until a removed node has ended, and then deletes its files.
func (p *Processes) forget(name string) {
	p.tb.Helper()
	select {
	case <-p.Ended(name):
	case <-time.After(patience):
		p.tb.Fatalf("%s was removed, but is still running", name)
	}
	p.must(p.Layout().Drop(name))
	p.Operators = slices.DeleteFunc(p.Operators, func(c admin.Client) bool { return c.Node == name })
	p.share(len(p.Layout().Nodes))
}

// join adds a node to a cluster with dynamic membership, and waits until it has its replicas. The arguments are
// passed to serve.
func (p *Processes) join(name string, args ...string) {
	p.tb.Helper()
	p.must(p.Layout().Grow(len(p.Layout().Nodes) + 1))
	joined := p.Layout().Nodes[len(p.Layout().Nodes)-1]
	operator := p.Operators[0]
	operator.Node, operator.Address = name, joined.HTTP
	p.Operators = append(p.Operators, operator)
	p.must(p.StartWith(name, args...))
	p.share(len(p.Layout().Nodes))
}

// TestRealUpgradeFarBehind: a node must catch up with a snapshot from nodes of the other version.
// First an upgraded node misses more than the nodes of the released version keep, then the other
// way round.
func TestRealUpgradeFarBehind(t *testing.T) {
	const kept = 400 // messages
	old := buildCommit(t, firstRelease)
	path := filepath.Join(t.TempDir(), "roomlog")
	install(t, old, path)
	p := runProcesses(t, devcluster.Options{Nodes: 3, Partitions: 1, Settings: map[string]string{
		"segment-bytes": "1MiB", "retention-messages": strconv.Itoa(kept),
	}}, path)
	pub := p.Publisher("p")
	pub.Size = 3000 // whole files are trimmed at a time
	pub.Stream(2*time.Millisecond, "lobby")

	p.missMuch("n1", "n2", "n3")
	install(t, Binary(t), path)
	p.must(p.Start("n1"))
	p.Ready()
	p.stopWithin("n2")
	p.must(p.Start("n2"))
	p.Ready()

	p.missMuch("n3", "n1", "n2")
	install(t, old, path)
	p.must(p.Start("n3"))
	p.Ready()
	p.mixed(firstRelease, []string{"n1", "n2"}, []string{"n3"})

	pub.Halt()
	p.must(pub.Wait())
	p.CheckReplicas()
	got, err := ReadRoom(t.Context(), p.Client("", "n3"), "lobby", uint64(pub.sent))
	p.must(err)
	// Old messages may be removed once more while the room is read: what counts begins after the last gap.
	first := len(got)
	for first > 0 && got[first-1].Gap == nil {
		first--
	}
	if len(got)-first < kept {
		t.Fatalf("%d messages follow the last gap, want at least %d", len(got)-first, kept)
	}
	p.must(p.History.checkFrom("lobby", got[first].Seq, got[first:]))
}

// missMuch stops a node, and returns when the others have trimmed the entry after its last one.
func (p *Processes) missMuch(stopped string, others ...string) {
	p.tb.Helper()
	var now admin.PartitionStatus
	answers := func(name string) bool {
		all, err := p.Replicas(name)
		if err == nil {
			now = all[0]
		}
		return err == nil
	}
	p.stopWithin(stopped)
	p.until("another node answers", func() bool { return answers(others[0]) })
	last := now.Last
	for _, name := range others {
		p.until(name+" has trimmed", func() bool { return answers(name) && now.First > last+1 })
	}
}

// install copies a binary to path.
func install(t *testing.T, binary, path string) {
	t.Helper()
	next := path + ".next"
	if err := os.Symlink(binary, next); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next, path); err != nil {
		t.Fatal(err)
	}
}

// mixed fails the test unless the nodes in today run the current version and those in old the
// released one.
func (p *Processes) mixed(released string, today, old []string) {
	p.tb.Helper()
	version := func(name string) string {
		var status admin.NodeStatus
		p.must(p.Operators.Node(name).Get(p.tb.Context(), "/v1/node", &status))
		return status.Version
	}
	for _, name := range today {
		if v := version(name); v == released {
			p.tb.Fatalf("%s still runs version %s", name, v)
		}
	}
	for _, name := range old {
		if v := version(name); v != released {
			p.tb.Fatalf("%s runs version %s already", name, v)
		}
	}
}

// TestRealUpgradeAndBack rolls a loaded cluster back to the released version. That works until every node has
// run the current one. Afterwards the released version refuses the data, and changes nothing.
func TestRealUpgradeAndBack(t *testing.T) {
	old := buildCommit(t, firstRelease)
	path := filepath.Join(t.TempDir(), "roomlog")
	install(t, old, path)
	p := runProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2}, path)
	l := startLoad(p)
	change := func(binary string, nodes ...string) {
		install(t, binary, path)
		for _, n := range nodes {
			p.stopWithin(n)
			p.must(p.Start(n))
			p.Ready()
			l.flows()
		}
	}
	change(Binary(t), "n1", "n2")
	p.mixed(firstRelease, []string{"n1", "n2"}, []string{"n3"})
	change(old, "n2", "n1")
	p.mixed(firstRelease, nil, []string{"n1", "n2", "n3"})

	change(Binary(t), "n1", "n2", "n3")
	n1, _ := p.Layout().Node("n1")
	p.until("a new format", func() bool {
		var data struct{ Format int }
		b, err := os.ReadFile(filepath.Join(n1.Data, "node.json"))
		return err == nil && json.Unmarshal(b, &data) == nil && data.Format > 2
	})
	install(t, old, path)
	p.stopWithin("n1")
	p.must(p.Start("n1"))
	<-p.Ended("n1")
	l.flows()
	install(t, Binary(t), path)
	p.must(p.Start("n1"))
	p.Ready()
	l.end()
}

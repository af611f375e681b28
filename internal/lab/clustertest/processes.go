package clustertest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/rig"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

// Processes is a cluster of three real roomlog processes.
type Processes struct {
	*rig.Cluster
	tb      testing.TB
	History History
}

var built struct {
	sync.Once
	dir, binary string
	err         error
}

// Binary builds roomlog once per test binary and returns its path. CleanUp
// removes it.
func Binary(tb testing.TB) string {
	built.Do(func() {
		built.dir, built.err = os.MkdirTemp("", "roomlog-test-")
		if built.err != nil {
			return
		}
		built.binary = filepath.Join(built.dir, "roomlog")
		out, err := exec.Command("go", "build", "-o", built.binary, "github.com/roomlog/roomlog/cmd/roomlog").CombinedOutput()
		if err != nil {
			tb.Logf("%s", out)
		}
		built.err = err
	})
	if built.err != nil {
		tb.Fatalf("build roomlog: %v", built.err)
	}
	return built.binary
}

// CleanUp removes what Binary has built; call it when all tests are done.
func CleanUp() {
	if built.dir != "" {
		os.RemoveAll(built.dir)
	}
}

// StartProcesses runs three processes with free ports and stops them when the
// test ends.
func StartProcesses(tb testing.TB, partitions int) *Processes {
	tb.Helper()
	return startProcesses(tb, devcluster.Options{Nodes: 3, Partitions: partitions})
}

// startProcesses runs the processes of opts in a new directory, with free ports, because other
// tests run at the same time, in this process and in others.
func startProcesses(tb testing.TB, opts devcluster.Options) *Processes {
	tb.Helper()
	return runProcesses(tb, opts, Binary(tb))
}

// runProcesses is like startProcesses, with the binary at a path.
func runProcesses(tb testing.TB, opts devcluster.Options, binary string) *Processes {
	tb.Helper()
	p := prepareProcesses(tb, opts, binary)
	p.must(p.StartAll())
	p.Ready()
	return p
}

// prepareProcesses is like runProcesses, but starts nothing.
func prepareProcesses(tb testing.TB, opts devcluster.Options, binary string) *Processes {
	tb.Helper()
	return layOut(tb, rig.Options{Layout: opts, Binary: binary})
}

// layOut prepares a cluster in a new directory, which is removed after the test.
func layOut(tb testing.TB, o rig.Options) *Processes {
	tb.Helper()
	o.Layout.Dir, o.Layout.BasePort = tb.TempDir(), devcluster.FreePorts
	c, err := rig.New(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := c.Close(); err != nil {
			tb.Error(err)
		}
	})
	return &Processes{Cluster: c, tb: tb}
}

func (p *Processes) must(err error) {
	p.tb.Helper()
	if err != nil {
		p.tb.Fatal(err)
	}
}

// Ready waits until the nodes, or all, are ready.
func (p *Processes) Ready(nodes ...string) {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	p.must(p.WaitReady(ctx, nodes...))
}

// Client dials the cluster, the named nodes first, and closes with the test.
func (p *Processes) Client(name string, first ...string) *client.Client {
	p.tb.Helper()
	return p.dial(first, client.WithName(name))
}

// dial dials the cluster, the named nodes first.
func (p *Processes) dial(first []string, opts ...client.Option) *client.Client {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c, err := p.Dial(ctx, first, opts...)
	p.must(err)
	p.tb.Cleanup(func() { c.Close() })
	return c
}

// Publisher returns a new publisher of the cluster's history.
func (p *Processes) Publisher(name string) *Publisher {
	return &Publisher{Name: name, Client: p.Client(name), History: &p.History}
}

// askLimit limits the time for one answer. A process that was killed while it hangs in a system
// call still accepts connections.
const askLimit = 5 * time.Second

// Replicas asks a node for its replicas.
func (p *Processes) Replicas(node string) ([]admin.PartitionStatus, error) {
	ctx, cancel := context.WithTimeout(context.Background(), askLimit)
	defer cancel()
	return p.Operators.Node(node).Partitions(ctx)
}

// Transfer hands leadership of room's partition to a node. A newly elected leader may refuse, so
// Transfer repeats the request until the node leads.
func (p *Processes) Transfer(room, to string) {
	p.tb.Helper()
	id := wire.PartitionOf(room, p.Layout().Partitions)
	p.until(to+" leads "+room, func() bool {
		leader := p.Leader(room)
		if leader == to {
			return true
		}
		ctx, cancel := context.WithTimeout(context.Background(), askLimit)
		defer cancel()
		_, _ = p.Operators.Node(leader).Transfer(ctx, id, to)
		return false
	})
}

// Leader returns the node that leads room's partition, and waits for one.
func (p *Processes) Leader(room string) (leader string) {
	p.tb.Helper()
	id := wire.PartitionOf(room, p.Layout().Partitions)
	p.until("a leader for "+room, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), askLimit)
		defer cancel()
		leaders, _ := p.Operators.Leaders(ctx) // some nodes may be down
		if id < len(leaders) {
			leader = leaders[id]
		}
		return leader != ""
	})
	return leader
}

// until checks cond repeatedly until it returns true, and fails the test after patience.
func (p *Processes) until(what string, cond func() bool) {
	p.tb.Helper()
	until(p.tb, what, cond)
}

// CheckReplicas waits until all replicas have applied the same entries, and fails the test
// if they differ.
func (p *Processes) CheckReplicas() {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	p.must(p.Operators.AwaitAgreement(ctx, p.Layout().Partitions))
}

// CheckRooms reads all rooms completely on every node and compares them with the history.
func (p *Processes) CheckRooms(rooms ...string) {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, node := range p.Layout().Nodes {
		c := p.Client("", node.Name)
		for _, room := range rooms {
			info, err := c.Room(ctx, room)
			p.must(err)
			got, err := ReadRoom(ctx, c, room, info.Last)
			p.must(err)
			if err := p.History.check(room, got); err != nil {
				p.tb.Fatalf("on %s: %v", node.Name, err)
			}
		}
		c.Close()
	}
}

// Flows waits until n more of pub's messages are acked.
func (p *Processes) Flows(pub *Publisher, n int) {
	p.tb.Helper()
	awaitAcks(p.tb, n, pub)
}

// awaitAcks waits until each publisher has received n more acks.
func awaitAcks(tb testing.TB, n int, pubs ...*Publisher) {
	tb.Helper()
	before := make([]int, len(pubs))
	for i, pub := range pubs {
		before[i], _ = pub.Progress()
	}
	for i, pub := range pubs {
		until(tb, "publishes continue", func() bool {
			acked, failed := pub.Progress()
			if failed != nil {
				tb.Fatal(failed)
			}
			return acked >= before[i]+n
		})
	}
}

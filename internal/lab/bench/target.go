package bench

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/faultfs"
	"github.com/roomlog/roomlog/internal/lab/rig"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

// Target is the cluster that is measured.
type Target struct {
	kind    string
	nodes   []client.Node // by name
	tls     *tls.Config
	token   string
	leaders []string      // leader of each partition when the target was created
	ops     rig.Operators // of the nodes, in their order
	web     []string      // addresses of the nodes' web listeners, if subscribers use those

	// dialTCP, if not nil, connects to the web listeners. Tests set it.
	dialTCP func(ctx context.Context, network, addr string) (net.Conn, error)

	cluster *rig.Cluster // nil: this process did not start the cluster
	dir     string       // temporary directory, which Close removes
	procs   string
}

// startLimit is the time limit for a fresh cluster to become ready.
const startLimit = time.Minute

// askAgain is the interval at which an expected state is checked.
const askAgain = 50 * time.Millisecond

// StartTarget starts a cluster of nodes nodes on this machine, in a new directory below dir ("" is
// the system's default). Close removes the directory. The leaders of the partitions are spread
// evenly.
func StartTarget(ctx context.Context, binary, dir string, nodes, partitions int) (*Target, error) {
	return startTarget(ctx, freshServers, dir, nodes, partitions, rig.Options{Binary: binary})
}

// StartTargetOnNet is like StartTarget, with a network between the nodes and this process
// that can have faults. It needs Linux and root.
func StartTargetOnNet(ctx context.Context, binary, dir string, nodes, partitions int) (*Target, error) {
	return startTarget(ctx, freshServers, dir, nodes, partitions, rig.Options{Binary: binary, Network: true})
}

// StartTargetOnDisks is like StartTarget, with a disk in memory for each node, which can
// hang. It needs Linux and root.
func StartTargetOnDisks(ctx context.Context, binary, dir string, nodes, partitions int) (*Target, error) {
	return startTarget(ctx, freshServers, dir, nodes, partitions, rig.Options{Binary: binary, Disks: &faultfs.Options{}})
}

// StartTargetOnWeb is like StartTarget, but subscribers use the nodes' web listeners, with TLS.
func StartTargetOnWeb(ctx context.Context, binary, dir string, nodes, partitions int) (*Target, error) {
	return startTarget(ctx, freshServers, dir, nodes, partitions, rig.Options{Binary: binary, Layout: onWeb})
}

// StartPeer starts another server that speaks Centrifugo's client protocol, as if it were the only
// node of a cluster: binary gets the same arguments, and must answer the requests under /readyz and
// /debug/pprof. It is published to over its web listener, too.
func StartPeer(ctx context.Context, binary, dir string) (*Target, error) {
	return startTarget(ctx, peerServer, dir, 1, 1, rig.Options{Binary: binary, Layout: onWeb})
}

var onWeb = devcluster.Options{Web: true, Settings: map[string]string{"web-tls": "true"}}

func startTarget(ctx context.Context, kind, dir string, nodes, partitions int, o rig.Options) (*Target, error) {
	dir, err := os.MkdirTemp(dir, "roomlog-bench-")
	if err != nil {
		return nil, err
	}
	t := &Target{kind: kind, dir: dir}
	o.Layout.Dir, o.Layout.Nodes, o.Layout.BasePort, o.Layout.Partitions = dir, nodes, devcluster.FreePorts, partitions
	if t.cluster, err = rig.New(o); err == nil {
		err = t.start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// start starts a cluster that has been prepared.
func (t *Target) start(ctx context.Context) (err error) {
	layout := t.cluster.Layout()
	t.tls, t.token, t.ops = t.cluster.TLS, layout.Token, t.cluster.Operators
	for _, n := range layout.Nodes {
		t.nodes = append(t.nodes, client.Node{Name: n.Name, Listen: n.Listen, HTTP: n.HTTP, Alive: true})
		if n.Web != "" {
			t.web = append(t.web, n.Web)
		}
	}
	t.procs, _ = devcluster.Procs(len(t.nodes))
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	if err := t.cluster.Serve(ctx); err != nil {
		return err
	}
	if t.kind == peerServer {
		t.leaders = []string{t.nodes[0].Name}
		return nil
	}
	t.leaders, err = t.ops.Spread(ctx)
	return err
}

// JoinTarget uses a running cluster. It does not move the leaders, and the CPU time and memory of
// the servers are unknown.
func JoinTarget(ctx context.Context, servers []string, conf *tls.Config, token string) (*Target, error) {
	c, err := client.Dial(ctx, servers, client.WithTLS(conf), client.WithToken(token))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	t := &Target{kind: runningServers, tls: conf, token: token}
	if t.nodes, err = c.Nodes(ctx); err != nil {
		return nil, err
	}
	t.nodes = slices.DeleteFunc(t.nodes, func(n client.Node) bool { return !n.Alive || n.Listen == "" })
	for _, n := range t.nodes {
		t.ops = append(t.ops, admin.Client{Node: n.Name, Address: n.HTTP, Token: token})
	}
	t.leaders, err = t.ops.Settled(ctx)
	return t, err
}

// Close stops a fresh cluster and removes its directory.
func (t *Target) Close() error {
	if t.dir == "" {
		return nil
	}
	var err error
	if t.cluster != nil {
		err = t.cluster.Close()
	}
	return errors.Join(err, os.RemoveAll(t.dir))
}

// Partitions returns the number of partitions.
func (t *Target) Partitions() int { return len(t.leaders) }

// Local reports whether the servers' CPU time and memory are known.
func (t *Target) Local() bool { return t.cluster != nil }

// place returns the position of a node among the nodes.
func (t *Target) place(node string) int {
	return slices.IndexFunc(t.nodes, func(n client.Node) bool { return n.Name == node })
}

// led counts the partitions that each node leads.
func (t *Target) led() map[string]int {
	count := make(map[string]int)
	for _, n := range t.nodes {
		count[n.Name] = 0
	}
	for _, leader := range t.leaders {
		count[leader]++
	}
	return count
}

// sumOf adds up a value over the processes of all servers.
func sumOf[N time.Duration | int64](t *Target, of func(pid int) (N, error)) (total N, err error) {
	for _, n := range t.nodes {
		pid, ok := t.cluster.PID(n.Name)
		if !ok {
			return 0, fmt.Errorf("%s ended during the measurement", n.Name)
		}
		one, err := of(pid)
		if err != nil {
			return 0, err
		}
		total += one
	}
	return total, nil
}

// listen connects a subscriber to a node.
func (t *Target) listen(ctx context.Context, node string) (inlet, error) {
	if t.web != nil {
		return t.dialWeb(ctx, node)
	}
	c, err := t.dial(ctx, node)
	return sdk{c}, err
}

// speaker connects a publisher to a node.
func (t *Target) speaker(ctx context.Context, node string, clock clock, payload int) (*speaker, error) {
	if t.kind == peerServer {
		c, err := t.dialWeb(ctx, node)
		if err != nil {
			return nil, err
		}
		return newWebSpeaker(newWebOutlet(c), clock, payload), nil
	}
	c, err := t.dial(ctx, node)
	switch {
	case err != nil:
		return nil, err
	case t.web != nil:
		return newWebSpeaker(sdk{c}, clock, payload), nil
	}
	return newSpeaker(c, clock, payload), nil
}

// dialOnly connects to the cluster through one node only.
func (t *Target) dialOnly(ctx context.Context, node string, opts ...client.Option) (*client.Client, error) {
	return t.dialServers(ctx, []string{t.nodes[t.place(node)].Listen}, opts...)
}

// dial connects to the cluster, through the named node if it can be reached.
func (t *Target) dial(ctx context.Context, first string, opts ...client.Option) (*client.Client, error) {
	var servers []string
	for _, n := range t.nodes {
		if n.Name == first {
			servers = slices.Insert(servers, 0, n.Listen)
		} else {
			servers = append(servers, n.Listen)
		}
	}
	return t.dialServers(ctx, servers, opts...)
}

func (t *Target) dialServers(ctx context.Context, servers []string, opts ...client.Option) (*client.Client, error) {
	opts = append(opts, client.WithTLS(t.tls), client.WithToken(t.token), client.WithName("bench"))
	return client.Dial(ctx, servers, opts...)
}

// room is a room that a benchmark uses.
type room struct {
	name      string
	index     int
	partition int
	leader    string
	published uint64 // number of messages so far; belongs to the publisher
}

// rooms returns n new rooms. They are spread evenly over the partitions, and so over the
// leaders: random names would give each run a different load.
func (t *Target) rooms(n int) []*room {
	return t.roomsIn(n, func(int) bool { return true })
}

// roomsIn is like rooms, but uses only the wanted partitions, at least one.
func (t *Target) roomsIn(n int, wanted func(partition int) bool) []*room {
	var partitions []int
	for p := range t.Partitions() {
		if wanted(p) {
			partitions = append(partitions, p)
		}
	}
	var run [6]byte
	rand.Read(run[:]) // never fails
	rooms := make([]*room, n)
	try := 0
	for i := range rooms {
		r := &room{index: i, partition: partitions[i%len(partitions)]}
		for r.name == "" || wire.PartitionOf(r.name, t.Partitions()) != r.partition {
			r.name = fmt.Sprintf("bench/%s/%d", hex.EncodeToString(run[:]), try)
			try++
		}
		r.leader = t.leaders[r.partition]
		rooms[i] = r
	}
	return rooms
}

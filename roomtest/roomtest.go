// Package roomtest runs a real cluster inside a test: the nodes of a server, with Raft and data
// on disk, in the process of the test.
//
//	func TestScoreboard(t *testing.T) {
//		cluster := roomtest.Start(t, 3)
//		c := cluster.Client(t)
//		...
//		cluster.Kill(cluster.Leader("match/42")) // c goes on with the other nodes
//		...
//		cluster.Restart("n1")
//	}
//
// Everything ends with the test, also if it fails or runs out of time. Programs that import only
// package client do not need the dependencies of this one.
package roomtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/wire"
)

// Token admits clients to the cluster.
const Token = "roomtest"

const (
	partitions = 4
	patience   = time.Minute // for what must happen, also on a busy machine
)

// Cluster is a running cluster. Its methods are safe for concurrent use, but those that may end the
// test must be called by its goroutine.
type Cluster struct {
	tb    testing.TB
	dir   string
	ca    []byte
	names []string
	dial  []client.Option // how clients reach the network

	mu    sync.Mutex
	nodes map[string]*member
}

type member struct {
	config node.Config
	node   *node.Node // nil while it is down
}

// Start runs a cluster of nodes n1, n2, … and returns when it is ready. Three nodes survive the
// loss of one.
func Start(tb testing.TB, nodes int) *Cluster {
	tb.Helper()
	return start(tb, nodes, nil, devcluster.FreeAddrs)
}

// start is Start on the given network, on which freeAddrs finds unused addresses. A nil network is the operating
// system's.
func start(tb testing.TB, nodes int, network sockets.Network, freeAddrs func(n int) ([]string, error)) *Cluster {
	tb.Helper()
	if nodes < 1 {
		tb.Fatalf("roomtest: a cluster has at least one node, not %d", nodes)
	}
	c := &Cluster{tb: tb, dir: tb.TempDir(), nodes: map[string]*member{}}
	if network != nil {
		c.dial = []client.Option{client.WithDialer(network.DialUDP)}
	}
	ca, err := certs.NewCA()
	c.must(err)
	c.ca = ca.CertPEM()
	addrs, err := freeAddrs(3 * nodes)
	c.must(err)
	peers := map[string]string{}
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		c.names = append(c.names, name)
		peers[name] = addrs[3*i]
	}
	for i, name := range c.names {
		pair, err := ca.Issue(name)
		c.must(err)
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		c.must(err)
		c.nodes[name] = &member{config: node.Config{
			Name: name, DataDir: filepath.Join(c.dir, name), Peer: peers[name], Listen: addrs[3*i+1], HTTP: addrs[3*i+2],
			Members: peers, Partitions: partitions, Token: Token, CA: c.ca, Cert: cert, Version: "roomtest",
			Logger: slog.New(slog.NewTextHandler(io.Discard, nil)), Sockets: network,
		}}
	}
	tb.Cleanup(c.stop)
	for _, name := range c.names {
		c.must(c.open(name))
	}
	c.ready()
	c.until(c.level, func() string { return "the nodes do not agree on their version" })
	return c
}

// level reports whether all replicas follow the newest rules. Before that, some calls need all nodes up.
func (c *Cluster) level() bool {
	for _, n := range c.running() {
		for _, p := range n.Partitions() {
			if p.Level != uint64(partition.TopLevel) {
				return false
			}
		}
	}
	return true
}

func (c *Cluster) must(err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatalf("roomtest: %v", err)
	}
}

func (c *Cluster) open(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.nodes[name]
	n, err := node.Open(m.config)
	if err == nil {
		m.node = n
	}
	return err
}

// take returns a node that runs, and forgets it. It returns nil if the node is down.
func (c *Cluster) take(name string) *node.Node {
	c.tb.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.nodes[name]
	if m == nil {
		c.tb.Fatalf("roomtest: there is no node %q, only %s", name, strings.Join(c.names, ", "))
	}
	n := m.node
	m.node = nil
	return n
}

func (c *Cluster) running() (nodes []*node.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range c.names {
		if n := c.nodes[name].node; n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c *Cluster) stop() {
	for _, n := range c.running() {
		n.Kill()
	}
}

// Kill ends a node as a crash does. Its data stays on disk.
func (c *Cluster) Kill(name string) {
	c.tb.Helper()
	if n := c.take(name); n != nil {
		n.Kill()
	}
}

// Restart starts a node again with its data, and returns when it serves. A node that still runs is
// stopped first, and hands over what it leads.
func (c *Cluster) Restart(name string) {
	c.tb.Helper()
	if n := c.take(name); n != nil {
		c.must(n.Close())
	}
	c.must(c.open(name))
	c.ready()
}

// ready waits until the nodes that run are ready, if most of them do.
func (c *Cluster) ready() {
	c.tb.Helper()
	nodes := c.running()
	if 2*len(nodes) <= len(c.names) {
		return
	}
	var why error
	c.until(func() bool {
		for _, n := range nodes {
			if why = n.Ready(); why != nil {
				return false
			}
		}
		return true
	}, func() string { return fmt.Sprintf("the cluster is not ready: %v", why) })
}

func (c *Cluster) until(cond func() bool, why func() string) {
	c.tb.Helper()
	for end := time.Now().Add(patience); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			c.tb.Fatalf("roomtest: %s", why())
		}
	}
}

// Names returns the names of all nodes.
func (c *Cluster) Names() []string { return slices.Clone(c.names) }

// Leader returns the node that numbers the messages of a room, to kill it, for example.
func (c *Cluster) Leader(room string) (name string) {
	c.tb.Helper()
	id := wire.PartitionOf(room, partitions)
	c.until(func() bool {
		for _, n := range c.running() {
			for _, p := range n.Partitions() {
				if p.Partition == id && p.Leader != "" && c.leads(p.Leader, id) {
					name = p.Leader
					return true
				}
			}
		}
		return false
	}, func() string { return "nobody leads the room " + room })
	return name
}

// leads reports whether a node runs and says itself that it leads the partition.
func (c *Cluster) leads(name string, partition int) bool {
	c.mu.Lock()
	n := c.nodes[name].node
	c.mu.Unlock()
	return n != nil && slices.ContainsFunc(n.Partitions(), func(p admin.PartitionStatus) bool { return p.Partition == partition && p.Leader == name })
}

// Client connects to the cluster. The client is closed when the test of tb ends.
func (c *Cluster) Client(tb testing.TB, opts ...client.Option) *client.Client {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	opts = slices.Concat([]client.Option{client.WithTLS(c.TLS()), client.WithToken(Token)}, c.dial, opts)
	cl, err := client.Dial(ctx, c.Servers(), opts...)
	if err != nil {
		tb.Fatalf("roomtest: %v", err)
	}
	tb.Cleanup(func() { cl.Close() })
	return cl
}

// Servers returns the addresses of all nodes, for code that dials by itself.
func (c *Cluster) Servers() (addrs []string) {
	for _, name := range c.names {
		addrs = append(addrs, c.nodes[name].config.Listen)
	}
	return addrs
}

// TLS returns settings that trust the cluster.
func (c *Cluster) TLS() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.ca)
	return &tls.Config{RootCAs: roots}
}

// Profile writes a profile for client.DialProfile and for the commands of roomlog, and returns its path.
func (c *Cluster) Profile() string {
	c.tb.Helper()
	path := filepath.Join(c.dir, "profile.yaml")
	c.must(os.WriteFile(filepath.Join(c.dir, "ca.pem"), c.ca, 0o600))
	text := fmt.Sprintf("servers: [%s]\nca: ca.pem\ntoken: %s\n", strings.Join(c.Servers(), ", "), Token)
	c.must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

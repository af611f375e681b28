package clustertest

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/sockets"
)

// slowNetwork limits the rate at which a node receives from its peers. All of its TCP connections share that rate.
type slowNetwork struct {
	sockets.Network
	rate int // bytes per second

	mu        sync.Mutex
	busyUntil time.Time
}

func (n *slowNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.wrap(n.Network.Dial(ctx, addr))
}

func (n *slowNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	return slowListener{l, n}, nil
}

func (n *slowNetwork) wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return slowConn{c, n}, nil
}

// reserve returns the time at which size more bytes will have arrived.
func (n *slowNetwork) reserve(size int) time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now := time.Now(); n.busyUntil.Before(now) {
		n.busyUntil = now
	}
	n.busyUntil = n.busyUntil.Add(time.Duration(size) * time.Second / time.Duration(n.rate))
	return n.busyUntil
}

type slowListener struct {
	net.Listener
	network *slowNetwork
}

func (l slowListener) Accept() (net.Conn, error) { return l.network.wrap(l.Listener.Accept()) }

type slowConn struct {
	net.Conn
	network *slowNetwork
}

// Read takes only a few packets at a time, so that the connections take turns.
func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])
	time.Sleep(time.Until(c.network.reserve(n)))
	return n, err
}

// TestRebuildTooFast rebuilds all nodes one after the other. Each rebuild begins as soon as the previous node follows a
// leader, long before that node has caught up. Nodes may refuse to rebuild, but no acknowledged message may be lost.
func TestRebuildTooFast(t *testing.T) { simtest.Run(t, testRebuildTooFast) }

func testRebuildTooFast(t *testing.T) {
	const messages, size, rate = 100, 64 << 10, 256 << 10 // Catching up takes 25 s, longer than two nodes take to refuse.
	configs := map[string]node.Config{}
	c := startDirect(t, 1, func(cfg *node.Config) { configs[cfg.Name] = *cfg })
	pub := &Publisher{Name: "p", Client: c.Client("p"), History: &c.History}
	for range messages {
		c.must(pub.Send("room", size))
	}
	c.must(pub.Wait())
	c.HandOver(0, "n1")
	for _, name := range []string{"n3", "n2", "n1"} {
		c.crash(name)
		m, cfg := c.members[name], configs[name]
		m.process = simtest.Net(t).Start(name)
		cfg.Rebuild, cfg.Sockets = []int{0}, &slowNetwork{Network: m.process, rate: rate}
		if n, err := node.Open(cfg); err == nil {
			m.node = n
		} else if name == "n3" {
			t.Fatalf("the first rebuild was refused: %v", err)
		} else {
			c.Run(name) // It has refused, and has removed nothing.
		}
		c.Until(name+" follows a leader", func() bool { return c.Node(name).Partitions()[0].Leader != "" })
	}
	c.WaitReady()
	if last := c.CheckRoom("room"); last != messages {
		t.Errorf("%d messages were acknowledged, but the room ends at seq %d", messages, last)
	}
}

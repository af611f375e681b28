package clustertest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
)

// load publishes to a few rooms from several clients. On each node, a follower of each room must
// receive everything in order.
type load struct {
	tb      testing.TB
	cluster interface {
		Names() []string
		Client(name string, first ...string) *client.Client
	}
	history  *History
	interval time.Duration         // between two messages of one publisher
	check    func(rooms ...string) // compares the rooms on all nodes with history

	rooms      []string
	publishers []*Publisher
	cancel     context.CancelFunc
	followers  sync.WaitGroup

	mu   sync.Mutex
	seen map[string]uint64 // last seq received, by follower
	bad  []string
}

// startLoad publishes slowly, because every virtual second of load costs CPU time.
func (c *Cluster) startLoad() *load {
	l := &load{tb: c.tb, cluster: c, history: &c.History, interval: 20 * time.Millisecond, check: func(rooms ...string) {
		for _, room := range rooms {
			c.CheckRoom(room)
		}
	}}
	l.start()
	return l
}

// start returns once messages are being acknowledged.
func (l *load) start() {
	ctx, cancel := context.WithCancel(l.tb.Context())
	l.rooms, l.cancel, l.seen = []string{"lobby", "match/1", "match/2", "café"}, cancel, map[string]uint64{}
	for _, node := range l.cluster.Names() {
		for _, room := range l.rooms {
			l.seen[node+" "+room] = 0
		}
	}
	for _, node := range l.cluster.Names() {
		c := l.cluster.Client("", node)
		for _, room := range l.rooms {
			l.followers.Go(func() { l.follow(ctx, c, node+" "+room, room) })
		}
	}
	for _, name := range []string{"p1", "p2", "p3"} {
		l.publishers = append(l.publishers, &Publisher{Name: name, Client: l.cluster.Client(name), History: l.history})
	}
	l.stream()
	l.flows()
}

// stream starts the publishers, until halt.
func (l *load) stream() {
	for _, pub := range l.publishers {
		pub.Stream(l.interval, l.rooms...)
	}
}

// halt stops the publishers and returns when everything published is acked.
func (l *load) halt() {
	l.tb.Helper()
	for _, pub := range l.publishers {
		pub.Halt()
	}
	for _, pub := range l.publishers {
		if err := pub.Wait(); err != nil {
			l.tb.Fatal(err)
		}
	}
}

func (l *load) follow(ctx context.Context, c *client.Client, name, room string) {
	for m, err := range c.Subscribe(ctx, room) {
		l.mu.Lock()
		switch {
		case ctx.Err() != nil:
		case err != nil:
			l.bad = append(l.bad, fmt.Sprintf("%s: %v", name, err))
		case m.Gap != nil || m.Seq != l.seen[name]+1:
			l.bad = append(l.bad, fmt.Sprintf("%s: seq %d after %d, gap %v", name, m.Seq, l.seen[name], m.Gap))
		}
		l.seen[name] = m.Seq
		l.mu.Unlock()
	}
}

// flows waits until every publisher has received 50 more acks.
func (l *load) flows() {
	l.tb.Helper()
	awaitAcks(l.tb, 50, l.publishers...)
}

// end stops the publishers, waits until every follower has received everything, and checks rooms
// and replicas.
func (l *load) end() {
	l.tb.Helper()
	l.halt()
	c := l.cluster.Client("")
	for _, room := range l.rooms {
		info, err := c.Room(context.Background(), room)
		if err != nil {
			l.tb.Fatal(err)
		}
		until(l.tb, "everything is delivered", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			for follower, last := range l.seen {
				if strings.HasSuffix(follower, " "+room) && last < info.Last {
					return len(l.bad) > 0
				}
			}
			return true
		})
	}
	l.cancel()
	l.followers.Wait()
	for _, bad := range l.bad {
		l.tb.Error(bad)
	}
	l.check(l.rooms...)
}

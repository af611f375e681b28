package clustertest

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

// startDirect starts three nodes that dial each other without links in between. So a node sees the closed port of a
// peer that has crashed, and the faults of the in-memory network apply to the nodes' hosts.
func startDirect(t *testing.T, partitions int, edit func(*node.Config)) *Cluster {
	t.Helper()
	var c *Cluster
	c = prepare(t, 3, partitions, func(cfg *node.Config) {
		cfg.Reach = nil
		for name := range cfg.Members {
			cfg.Members[name] = c.PeerAddr(name)
		}
		if edit != nil {
			edit(cfg)
		}
	})
	c.start()
	return c
}

// crash is like Kill, but the nodes lose their sockets first and at the same instant, as after SIGKILL.
func (c *Cluster) crash(names ...string) {
	for _, name := range names {
		c.members[name].process.Kill()
	}
	for _, name := range names {
		c.Kill(name)
	}
}

// awaitSuccessor waits until a node other than old leads the room's partition.
func (c *Cluster) awaitSuccessor(room, old string) {
	c.tb.Helper()
	c.Until("a node other than "+old+" leads "+room, func() bool {
		return slices.ContainsFunc(c.Names(), func(name string) bool {
			return name != old && slices.ContainsFunc(c.Node(name).Partitions(), func(st admin.PartitionStatus) bool {
				return st.Partition == wire.PartitionOf(room, c.parts) && st.Leader == name
			})
		})
	})
}

// logRecorder collects the output of loggers.
type logRecorder struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (r *logRecorder) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (r *logRecorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(b)
}

func (r *logRecorder) contains(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Contains(r.text.String(), text)
}

// rareHeartbeat is long enough to tell fast failover from an election after missed heartbeats.
const rareHeartbeat = 2 * time.Second

// TestCrashedLeaderIsReplaced kills three successive leaders of a room under load. Each time, the other nodes must
// find its port closed and replace it without waiting for missed heartbeats.
func TestCrashedLeaderIsReplaced(t *testing.T) { simtest.Run(t, testCrashedLeaderIsReplaced) }

func testCrashedLeaderIsReplaced(t *testing.T) {
	c := startDirect(t, 4, func(cfg *node.Config) { cfg.Heartbeat = rareHeartbeat })
	l := c.startLoad()
	wins := func(except string) (n float64) {
		for _, name := range c.Names() {
			if name != except {
				n += counted(c, name, "roomlog_failover_wins_total")
			}
		}
		return n
	}
	for range 3 {
		time.Sleep(time.Second) // A node pauses before it redials a link that was only just established.
		leader := c.Leader("lobby")
		before, began := wins(leader), time.Now()
		c.crash(leader)
		c.awaitSuccessor("lobby", leader)
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("replacing %s took %v, want a few round trips", leader, took)
		}
		l.flows()
		if wins(leader) == before {
			t.Errorf("no node won an election because it found %s down", leader)
		}
		c.Run(leader)
		c.WaitReady()
	}
	l.end()
}

// TestAllNodesCrash kills all three nodes at once under load. Afterwards every acknowledged message must be there
// once, with its acknowledged seq.
func TestAllNodesCrash(t *testing.T) { simtest.Run(t, testAllNodesCrash) }

func testAllNodesCrash(t *testing.T) {
	c := startDirect(t, 4, nil)
	l := c.startLoad()
	for range 2 {
		for _, pub := range l.publishers {
			pub.Halt()
			for _, room := range l.rooms {
				c.must(pub.Send(room, 0))
			}
		}
		time.Sleep(300 * time.Microsecond) // These messages are now being replicated.
		c.crash(c.Names()...)
		l.stream()
		for _, name := range c.Names() {
			c.Run(name)
		}
		c.WaitReady()
		l.flows()
	}
	l.end()
}

// TestSilentLeaderIsReplaced cuts off the host of a leader. The other nodes must replace it after one heartbeat timeout
// of silence. Raft's own timers may take twice as long.
func TestSilentLeaderIsReplaced(t *testing.T) { simtest.Run(t, testSilentLeaderIsReplaced) }

func testSilentLeaderIsReplaced(t *testing.T) {
	var log logRecorder
	c := startDirect(t, 4, func(cfg *node.Config) { cfg.Heartbeat, cfg.Logger = rareHeartbeat, log.logger() })
	l := c.startLoad()
	leader, began := c.Leader("lobby"), time.Now()
	for _, host := range []string{"n1", "n2", "n3", simtest.Host} {
		simtest.Net(t).Cut(leader, host)
		simtest.Net(t).Cut(host, leader)
	}
	c.awaitSuccessor("lobby", leader)
	if took := time.Since(began); took < rareHeartbeat*3/4 || took > rareHeartbeat*5/4 {
		t.Errorf("replacing %s took %v, want about %v", leader, took, rareHeartbeat)
	}
	l.flows()
	if !log.contains(`node is down: electing new leaders for its partitions" node=` + leader) {
		t.Errorf("no node found that %s is silent", leader)
	}
	simtest.Net(t).Heal()
	c.WaitReady()
	l.end()
}

// TestStandbyConnection kills the node of a reader that keeps a standby connection. The reader must continue on another
// node and receive every message once. The last kill affects a room that gets only one more message.
func TestStandbyConnection(t *testing.T) { simtest.Run(t, testStandbyConnection) }

func testStandbyConnection(t *testing.T) {
	c := startDirect(t, 4, nil)
	ctx, cancel := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	dial := func(node string, opts ...client.Option) *client.Client {
		cl, err := dialClient(ctx, t, []string{c.Addr(node)},
			append(opts, client.WithTLS(c.TLS()), client.WithToken(Token), client.WithStandby())...)
		c.must(err)
		t.Cleanup(func() { cl.Close() })
		return cl
	}
	read := func(cl *client.Client, room string) (last *atomic.Uint64) {
		last = new(atomic.Uint64)
		reading.Go(func() {
			for m, err := range cl.Subscribe(ctx, room) {
				switch want := last.Load() + 1; {
				case ctx.Err() != nil:
					return
				case err != nil || m.Gap != nil || m.Seq != want:
					t.Errorf("room %s: received %+v, want seq %d, %v", room, m, want, err)
					return
				}
				last.Store(m.Seq)
			}
		})
		return last
	}

	pub := &Publisher{Name: "p1", Client: c.Client("p1"), History: &c.History}
	pub.Stream(5*time.Millisecond, "lobby")
	reader := dial("n1")
	_, err := reader.Publish(ctx, "other", nil) // A client that publishes soon has a second connection.
	c.must(err)
	last := read(reader, "lobby")
	for _, name := range []string{"n1", "n2"} { // The reader uses one of them.
		had := last.Load()
		c.Until("messages arrive", func() bool { return last.Load() > had+50 })
		c.crash(name)
		awaitAcks(t, 50, pub)
		had = last.Load()
		c.Until("messages arrive again", func() bool { return last.Load() > had+50 })
		c.Run(name)
		c.WaitReady()
	}
	pub.Halt()
	c.must(pub.Wait())
	head := c.CheckRoom("lobby")
	c.Until("everything is delivered", func() bool { return last.Load() == head })

	other := &Publisher{Name: "p2", Client: c.Client("p2"), History: &c.History}
	c.must(other.Send("match/1", 8))
	var log logRecorder
	reader = dial("n3", client.WithLogger(log.logger())) // Nobody publishes through this client.
	last = read(reader, "match/1")
	c.Until("the reader has the message and a standby connection", func() bool {
		return last.Load() == 1 && reader.Stats().Connections > 1
	})
	time.Sleep(time.Millisecond) // The request to report failures is on its way to the standby node.
	c.crash("n3")
	c.must(other.Send("match/1", 8))
	c.Until("the next message arrives", func() bool { return last.Load() == 2 })
	c.Run("n3")
	c.WaitReady()
	if !log.contains("node reported gone") {
		t.Error("no node reported to the reader that n3 is down")
	}
	c.CheckRoom("match/1")
}

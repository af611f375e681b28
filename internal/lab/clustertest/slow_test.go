package clustertest

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/raftlog/vfs"
	"github.com/roomlog/roomlog/transport/admin"
)

// The delays are far longer than those of a busy machine, and longer than the drift objective of
// these tests. But a write with two syncs still does not count as a stall, which would redirect
// readers, and a slow follower does not cost the leader its leadership.
const (
	slowDelay     = 400 * time.Millisecond
	slowObjective = 250 * time.Millisecond
	slowHeartbeat = 2 * time.Second
)

// slowness slows down one stage at a time.
type slowness struct {
	log   driftLog
	stage atomic.Int64             // drift.Stage of the slow node's messages; Stages: none
	disks atomic.Pointer[[]string] // nodes whose disks are slow
	slow  atomic.Pointer[string]   // the slow node
}

// start runs a cluster of the given size whose nodes can be slowed down.
func (s *slowness) start(t *testing.T, nodes int) *Cluster {
	s.stage.Store(int64(drift.Stages))
	s.log.causes = map[string][]string{}
	return Start(t, nodes, 1, s.edit)
}

func (s *slowness) edit(cfg *node.Config) {
	name := cfg.Name
	cfg.Logger, cfg.Objective = s.log.of(name), slowObjective
	if len(cfg.Members) > 1 {
		cfg.Heartbeat = slowHeartbeat
	}
	cfg.FlushSpacing = -1 // the machine may be busy with other tests
	cfg.Slow = func(_ int, stage drift.Stage) {
		if slow := s.slow.Load(); slow != nil && *slow == name && int64(stage) == s.stage.Load() {
			<-time.After(slowDelay)
		}
	}
	cfg.FS = slowFS{vfs.OS, func() {
		if disks := s.disks.Load(); disks != nil && slices.Contains(*disks, name) {
			<-time.After(slowDelay)
		}
	}}
}

// slowFS calls slow before each sync of a file.
type slowFS struct {
	vfs.FS
	slow func()
}

func (f slowFS) Open(name string) (vfs.File, error) {
	file, err := f.FS.Open(name)
	return slowFile{file, f.slow}, err
}

func (f slowFS) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	return slowFile{file, f.slow}, err
}

type slowFile struct {
	vfs.File
	slow func()
}

func (f slowFile) Sync() error {
	f.slow()
	return f.File.Sync()
}

// driftLog collects the causes of drift that nodes log.
type driftLog struct {
	mu     sync.Mutex
	causes map[string][]string // by node
}

// of returns a logger for a node.
func (l *driftLog) of(node string) *slog.Logger {
	return slog.New(&driftLogOf{Handler: logger(node).Handler(), log: l, node: node})
}

type driftLogOf struct {
	slog.Handler
	log  *driftLog
	node string
}

func (h *driftLogOf) Enabled(context.Context, slog.Level) bool { return true }

func (h *driftLogOf) WithAttrs(a []slog.Attr) slog.Handler {
	return &driftLogOf{h.Handler.WithAttrs(a), h.log, h.node}
}

func (h *driftLogOf) Handle(ctx context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "cause" && r.Level == slog.LevelWarn {
			h.log.mu.Lock()
			defer h.log.mu.Unlock()
			h.log.causes[h.node] = append(h.log.causes[h.node], a.Value.String())
		}
		return true
	})
	if h.Handler.Enabled(ctx, r.Level) {
		return h.Handler.Handle(ctx, r)
	}
	return nil
}

// forget removes all collected causes.
func (l *driftLog) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.causes)
}

// namedLast returns the newest cause. Earlier ones may come from a busy machine.
func (l *driftLog) namedLast(node string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := l.causes[node]; len(all) > 0 {
		return all[len(all)-1]
	}
	return ""
}

// TestSlowStage slows down one stage of a room's messages. The leader must name this stage in its
// log and in its status. Before that, the objective must be met.
func TestSlowStage(t *testing.T) {
	t.Parallel()
	for stage := range drift.Stages {
		t.Run(stage.String(), func(t *testing.T) {
			t.Parallel()
			nodes := 1
			if stage == drift.Commit {
				nodes = 3
			}
			slow := &slowness{}
			c := slow.start(t, nodes)
			leader := c.Leader("lobby")
			p := &Publisher{Name: "p", Client: c.Client("p"), History: &c.History, Size: 200}
			c.must(p.Send("lobby", 0))
			c.must(p.Wait())
			c.listen(leader, "lobby", 1)
			p.Stream(5*time.Millisecond, "lobby")
			defer p.Halt()
			status := func() admin.PartitionDrift {
				c.HandOver(0, leader) // a busy machine may have unseated it
				return c.Node(leader).Drift(10).Partitions[0]
			}
			// A busy machine may have been slow by itself before.
			c.Until("the objective was judged and is kept", func() bool { return status().MessagesPerS > 0 && status().InObjective })
			slow.log.forget()

			switch stage {
			case drift.Append:
				slow.disks.Store(&[]string{leader})
			case drift.Commit:
				others := slices.DeleteFunc(slices.Clone(c.Names()), func(n string) bool { return n == leader })
				slow.disks.Store(&others)
			case drift.Write:
				c.readSlowly(leader, "lobby")
			default:
				slow.slow.Store(&leader)
				slow.stage.Store(int64(stage))
			}
			slowed := time.Now()
			c.Until("the cause is named", func() bool {
				if stage == drift.Write && time.Since(slowed) > 10*time.Second { // a reader that receives nothing stops counting after a while
					c.readSlowly(leader, "lobby")
					slowed = time.Now()
				}
				return !status().InObjective && status().Cause == stage.String()
			})
			c.Until("the log names it", func() bool { status(); return slow.log.namedLast(leader) == stage.String() })
			if stage != drift.Write {
				return
			}
			cursors := c.Node(leader).Drift(1).Cursors
			if len(cursors) != 1 || cursors[0].Room != "lobby" || cursors[0].AgeMs < 1000 || cursors[0].Behind < 50 || !strings.HasPrefix(cursors[0].Client, "127.0.0.1:") {
				t.Errorf("the slowest cursor is %+v", cursors)
			}
		})
	}
}

// TestSlowForAFollower: readers of a follower receive messages late. If the cause is on the
// follower, the follower names it; if it is on the leader, the leader names it.
func TestSlowForAFollower(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, cause, leaderNames string }{
		{"its disk", "append", ""},
		{"the leader's disk", "leader", "append"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			slow := &slowness{}
			c := slow.start(t, 3)
			leader := c.Leader("lobby")
			follower := c.Names()[0]
			if follower == leader {
				follower = c.Names()[1]
			}
			p := &Publisher{Name: "p", Client: c.Client("p"), History: &c.History, Size: 200}
			c.must(p.Send("lobby", 0))
			c.must(p.Wait())
			c.listen(follower, "lobby", 1)
			p.Stream(5*time.Millisecond, "lobby")
			defer p.Halt()
			drift := func(node string) admin.PartitionDrift {
				c.HandOver(0, leader) // a busy machine may have unseated it
				return c.Node(node).Drift(10).Partitions[0]
			}
			c.Until("the objective was judged and is kept", func() bool {
				return drift(follower).DeliveriesPerS > 0 && drift(follower).InObjective && drift(leader).InObjective
			})
			slow.log.forget()
			slow.disks.Store(&[]string{follower})
			if tt.cause == "leader" {
				slow.disks.Store(&[]string{leader})
			}
			c.Until("the follower names the cause", func() bool { return !drift(follower).InObjective && drift(follower).Cause == tt.cause })
			c.Until("its log names it", func() bool { drift(follower); return slow.log.namedLast(follower) == tt.cause })
			if metrics := c.get(follower, "/metrics"); !strings.Contains(metrics, `roomlog_partition_in_objective{partition="0"} 0`) {
				t.Errorf("the metrics lack the cause:\n%s", metrics)
			}
			c.Until("the leader names its", func() bool { return drift(leader).Cause == tt.leaderNames })
		})
	}
}

// readSlowly subscribes to a room at a node, from now on, and reads nothing.
func (c *Cluster) readSlowly(node, room string) {
	c.tb.Helper()
	info, err := c.Client("").Room(c.tb.Context(), room)
	c.must(err)
	c.DialStingy(node).Subscribe(room, info.Last+1)
}

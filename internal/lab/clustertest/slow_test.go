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

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/raftlog/vfs"
	"github.com/roomlog/roomlog/transport/admin"
)

// The delay is longer than the drift objective of these tests. But a write with two syncs still does not count as a
// stall, which would redirect readers, and a slow follower does not cost the leader its leadership.
const (
	slowDelay     = 400 * time.Millisecond
	slowObjective = 250 * time.Millisecond
	slowHeartbeat = 2 * time.Second
)

// slowNoticed is how long a node may take to name the slow stage. It judges its objective once a second, and the first
// slow messages take a second or two to arrive.
const slowNoticed = 3*time.Second + prompt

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
	cfg.Slow = func(_ int, stage drift.Stage) {
		if slow := s.slow.Load(); slow != nil && *slow == name && int64(stage) == s.stage.Load() {
			time.Sleep(slowDelay)
		}
	}
	cfg.FS = syncHookFS{FS: vfs.OS, sync: func() {
		if disks := s.disks.Load(); disks != nil && slices.Contains(*disks, name) {
			time.Sleep(slowDelay)
		}
	}}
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

// named returns the causes that a node has logged, separated by spaces.
func (l *driftLog) named(node string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.causes[node], " ")
}

// TestSlowStage slows down one stage of a room's messages. The leader must name this stage in its
// log and in its status. Before that, the objective must be met.
func TestSlowStage(t *testing.T) {
	t.Parallel()
	for stage := range drift.Stages {
		simtest.Subtest(t, stage.String(), func(t *testing.T) { testSlowStage(t, stage) })
	}
}

func testSlowStage(t *testing.T, stage drift.Stage) {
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
	c.listen(leader, "lobby")
	p.Stream(5*time.Millisecond, "lobby")
	defer p.Halt()
	status := func() admin.PartitionDrift { return c.Node(leader).Drift(10).Partitions[0] }
	c.Until("the objective was judged and is kept", func() bool { return status().MessagesPerS > 0 && status().InObjective })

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
	c.Within(slowNoticed, "the cause is named", func() bool { return !status().InObjective && status().Cause == stage.String() })
	if got := slow.log.named(leader); got != stage.String() {
		t.Errorf("the log names the causes %q, want only %q", got, stage)
	}
	if stage != drift.Write {
		return
	}
	cursors := c.Node(leader).Drift(1).Cursors
	if len(cursors) != 1 || cursors[0].Room != "lobby" || cursors[0].AgeMs < 1000 || cursors[0].Behind < 50 || !strings.HasPrefix(cursors[0].Client, "127.0.0.1:") {
		t.Errorf("the slowest cursor is %+v", cursors)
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
		simtest.Subtest(t, tt.name, func(t *testing.T) { testSlowForAFollower(t, tt.cause, tt.leaderNames) })
	}
}

func testSlowForAFollower(t *testing.T, cause, leaderNames string) {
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
	c.listen(follower, "lobby")
	p.Stream(5*time.Millisecond, "lobby")
	defer p.Halt()
	drift := func(node string) admin.PartitionDrift { return c.Node(node).Drift(10).Partitions[0] }
	c.Until("the objective was judged and is kept", func() bool {
		return drift(follower).DeliveriesPerS > 0 && drift(follower).InObjective && drift(leader).InObjective
	})
	slow.disks.Store(&[]string{follower})
	if cause == "leader" {
		slow.disks.Store(&[]string{leader})
	}
	c.Within(slowNoticed, "the follower names the cause", func() bool { return !drift(follower).InObjective && drift(follower).Cause == cause })
	if got := slow.log.named(follower); got != cause {
		t.Errorf("the follower's log names the causes %q, want only %q", got, cause)
	}
	if metrics := c.get(follower, "/metrics"); !strings.Contains(metrics, `roomlog_partition_in_objective{partition="0"} 0`) {
		t.Errorf("the metrics lack the cause:\n%s", metrics)
	}
	c.Within(slowNoticed, "the leader names its cause", func() bool { return drift(leader).Cause == leaderNames })
}

// readSlowly subscribes to a room at a node, from now on, and reads nothing.
func (c *Cluster) readSlowly(node, room string) {
	c.tb.Helper()
	info, err := c.Client("").Room(c.tb.Context(), room)
	c.must(err)
	c.DialStingy(node).Subscribe(room, info.Last+1)
}

package raftlog

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// growing is a cluster whose members change. Some nodes found the group, the others can join it.
type growing struct {
	*cluster
	founders []string
	joined   map[string]bool // nodes whose replica came by Join
	more     func(*Config)   // changes every Config; may be nil
}

func newGrowing(t *testing.T, founders, nodes int) *growing {
	t.Helper()
	g := makeGrowing(t, t.TempDir(), founders, nodes)
	t.Cleanup(g.end)
	g.found()
	return g
}

// ruledGrowing is a growing ruledCluster.
func ruledGrowing(t *testing.T, founders, nodes int) *growing {
	t.Helper()
	g := makeGrowing(t, t.TempDir(), founders, nodes)
	g.heartbeat = ruledHeartbeat
	t.Cleanup(g.end)
	g.found()
	return g
}

// newRefusing returns a cluster of three, with names for two more, whose logs can refuse
// configuration entries. n1 leads, and the others are level.
func newRefusing(t *testing.T, heartbeat time.Duration) (*growing, *refusals) {
	t.Helper()
	g := makeGrowing(t, t.TempDir(), 3, 5)
	g.heartbeat = heartbeat
	refuse := &refusals{}
	g.more = refuse.configure
	t.Cleanup(g.end)
	t.Cleanup(refuse.gate.open)
	g.found()
	g.publish("a")
	g.agree("a")
	g.await("all to be level", func() bool {
		l := g.leadAt("n1")
		return l.group.Level("n2") && l.group.Level("n3")
	})
	return g, refuse
}

func makeGrowing(t testing.TB, dir string, founders, nodes int) *growing {
	g := &growing{cluster: makeCluster(t, dir, nodes), joined: map[string]bool{}}
	g.founders = g.names[:founders]
	g.change = func(cfg *Config) {
		cfg.Voters = nil
		if slices.Contains(g.founders, cfg.Node) && !g.joined[cfg.Node] {
			cfg.Voters = g.founders
		}
		if g.more != nil {
			g.more(cfg)
		}
	}
	return g
}

func (g *growing) found() {
	for _, name := range g.founders {
		g.open(name)
	}
	if g.heartbeat == ruledHeartbeat {
		g.crown()
	}
	g.lead()
}

// lead waits for a leader that has confirmed its leadership.
func (g *growing) lead() *node {
	g.t.Helper()
	var found *node
	g.await("a confirmed leader", func() bool {
		for _, n := range g.alive() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			err := n.group.Confirm(ctx)
			cancel()
			if err == nil {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

// leadAt hands leadership to a node.
func (g *growing) leadAt(name string) *node {
	g.t.Helper()
	g.await(name+" to lead", func() bool {
		l := g.lead()
		if l.name == name {
			return true
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_ = l.group.Transfer(ctx, name)
		return false
	})
	return g.nodes[name]
}

// join lets a node run an empty replica that the leader has invited.
func (g *growing) join(name string) *node {
	g.t.Helper()
	n := g.nodes[name]
	g.await(name+" to be invited", func() bool {
		l := g.lead()
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		end, err := l.group.Invite(ctx, name)
		if err != nil {
			return false
		}
		g.offline(name, func(stable *StableStore) error { return Join(n.dir, stable, 7, l.name, end) })
		return true
	})
	g.joined[name] = true
	return g.open(name)
}

// offline calls f with the stable store of a node that does not run.
func (g *growing) offline(name string, f func(*StableStore) error) {
	g.t.Helper()
	stable, err := g.nodes[name].openStable()
	if err == nil {
		err = errors.Join(f(stable), stable.Close())
	}
	if err != nil {
		g.t.Fatalf("%s: %v", name, err)
	}
}

// leave kills a node and removes its replica.
func (g *growing) leave(name string) {
	g.t.Helper()
	g.kill(name)
	g.offline(name, func(stable *StableStore) error { return Leave(g.nodes[name].dir, stable, 7) })
	g.witness.cut(name, 0)
}

// step changes the members, and tries again until it is done.
func (g *growing) step(step Step, name string) Index {
	g.t.Helper()
	var index Index
	var last error
	ok := g.events.until(patience, func() bool {
		l := g.lead()
		if now := l.group.Members(); step == AddNonvoter && now.has(name) || step == Promote && slices.Contains(now.Voters, name) || step == Remove && !now.has(name) {
			index = now.Index
			return true // the outcome was unknown before
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if step == Remove && l.name == name { // it was elected meanwhile
			_ = l.group.Transfer(ctx, "")
			return false
		}
		index, last = l.group.Change(ctx, step, name, l.group.Members().Index)
		if last != nil && !errors.Is(last, ErrNotNow) && !errors.Is(last, ErrNotLeader) && !errors.Is(last, ErrUnknown) && !errors.Is(last, ErrChanged) {
			g.t.Fatalf("%v", last)
		}
		return last == nil
	})
	if !ok {
		g.t.Fatalf("%s %s: %v", step, name, last)
	}
	return index
}

// TestMembersChange lets a group of one grow to three nodes, and move to others while it is used.
func TestMembersChange(t *testing.T) { simtest.Run(t, testMembersChange) }

func testMembersChange(t *testing.T) {
	g := newGrowing(t, 1, 5)
	g.publish("first")
	if m := g.lead().group.Members(); m.Index != 1 || !slices.Equal(m.Voters, []string{"n1"}) || m.Nonvoters != nil {
		t.Errorf("the members are %+v at the beginning", m)
	}
	for _, name := range []string{"n2", "n3"} {
		g.join(name)
		g.step(AddNonvoter, name)
		g.publish("with " + name)
		if m := g.lead().group.Members(); !slices.Equal(m.Nonvoters, []string{name}) {
			t.Errorf("after %s was added the members are %+v", name, m)
		}
		g.step(Promote, name)
	}
	g.leadAt("n2")
	for i, name := range []string{"n4", "n5"} {
		g.join(name)
		g.step(AddNonvoter, name)
		g.step(Promote, name)
		gone := []string{"n1", "n3"}[i]
		index := g.step(Remove, gone)
		if m := g.lead().group.Members(); m.Index != index || m.has(gone) {
			t.Errorf("after %s was removed by entry %d the members are %+v", gone, index, m)
		}
		g.leave(gone)
		g.publish("without " + gone)
	}
	want := []string{"first", "with n2", "with n3", "without n1", "without n3"}
	if got := g.agree("without n3"); !slices.Equal(got, want) {
		t.Errorf("the log holds %q, want %q", got, want)
	}
	g.sameLogs()
	g.kill("n2") // the two that joined last can go on alone
	g.publish("on")
	if m := g.lead().group.Members(); !slices.Equal(m.Voters, []string{"n2", "n4", "n5"}) || m.Nonvoters != nil {
		t.Errorf("the members are %+v at the end", m)
	}
	g.kill("n4")
	g.kill("n5")
	for _, name := range []string{"n2", "n4", "n5"} {
		g.open(name)
	}
	g.publish("after a restart")
	g.agree("after a restart")
}

// TestRemovedNodeKnows checks that a node learns that it has left. Raft may end the replication before
// the node has the entry, if another request is on its way, so the test removes the node from an idle group.
func TestRemovedNodeKnows(t *testing.T) { simtest.Run(t, testRemovedNodeKnows) }

func testRemovedNodeKnows(t *testing.T) {
	g := newGrowing(t, 3, 3)
	n3 := g.nodes["n3"]
	g.leadAt("n1")
	g.publish("a")
	g.agree("a")
	synctest.Wait()
	index := g.step(Remove, "n3")
	time.Sleep(pushPause)
	synctest.Wait()
	if m := n3.group.Members(); m.Index != index || m.has("n3") {
		t.Errorf("n3 has not learned that it left at entry %d: %+v, %+v", index, m, n3.group.Status())
	}
}

// TestChangeIsRefused checks the steps that make no sense, or would endanger the group now.
func TestChangeIsRefused(t *testing.T) { simtest.Run(t, testChangeIsRefused) }

func testChangeIsRefused(t *testing.T) {
	g := ruledGrowing(t, 3, 5)
	g.publish("a")
	l := g.leadAt("n1")
	g.await("all to be level", func() bool { return l.group.Level("n2") && l.group.Level("n3") })
	g.step(AddNonvoter, "n4") // it does not run
	seen := l.group.Members().Index
	refused := func(n *node, step Step, name string, seen Index, want error, text string) {
		t.Helper()
		index, err := n.group.Change(soon(t), step, name, seen)
		if err == nil || index != 0 || want != nil && !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
			t.Errorf("%s %s = %d, %v, want %v with %q", step, name, index, err, want, text)
		}
		for _, other := range []error{ErrChanged, ErrNotNow, ErrNotLeader, ErrUnknown} {
			if want != other && errors.Is(err, other) {
				t.Errorf("%s %s = %v, which is also %v", step, name, err, other)
			}
		}
	}
	refused(g.nodes["n2"], AddNonvoter, "n5", seen, ErrNotLeader, "")
	refused(l, AddNonvoter, "n5", seen-1, ErrChanged, "")
	refused(l, AddNonvoter, "n5", 0, ErrChanged, "")
	refused(l, AddNonvoter, "n2", seen, nil, "member already") // raft would leave its vote
	refused(l, Promote, "n5", seen, nil, "add the node first") // raft would give it a vote at once
	refused(l, Promote, "n4", seen, ErrNotNow, "not caught up")
	refused(l, Promote, "n2", seen, nil, "only a nonvoter")
	refused(l, Remove, "n5", seen, nil, "no member")
	refused(l, Remove, "n1", seen, nil, "hand leadership over first")
	refused(l, "demote", "n2", seen, nil, "no such step")

	g.kill("n3")
	refused(l, Remove, "n2", seen, ErrNotNow, "of the 2 voters after this step only 1")
	if l.group.Level("n3") || l.group.Level("n4") || l.group.Level("n5") || !l.group.Level("n1") || !l.group.Level("n2") {
		t.Error("other nodes than n1 and n2 are level")
	}
	g.step(Remove, "n3")
	g.publish("b")
}

// TestUncommittedMembers checks that Members is the committed configuration, though the leader
// already goes by the new one. A change whose ctx ends may still happen, and a second one has to
// wait.
func TestUncommittedMembers(t *testing.T) { simtest.Run(t, testUncommittedMembers) }

func testUncommittedMembers(t *testing.T) {
	g, refuse := newRefusing(t, ruledHeartbeat)
	l := g.nodes["n1"]
	before := l.group.Members()
	refuse.set("n2", "n3")
	ctx, cancel := context.WithCancel(t.Context())
	answer := make(chan error, 1)
	go func() { _, err := l.group.Change(ctx, AddNonvoter, "n4", before.Index); answer <- err }()
	g.await("the change to be under way", func() bool { return slices.Contains(l.group.Status().Nonvoters, "n4") })
	if now := l.group.Members(); now.Index != before.Index || now.has("n4") {
		t.Errorf("a change that is not committed yet shows in Members: %+v", now)
	}
	short, end := context.WithTimeout(t.Context(), time.Second) // raft would not answer before the first is committed
	defer end()
	if _, err := l.group.Change(short, AddNonvoter, "n5", before.Index); !errors.Is(err, ErrNotNow) || !strings.Contains(err.Error(), "not committed yet") {
		t.Errorf("a second change = %v, want ErrNotNow because of the first", err)
	}
	cancel()
	if err := within(t, patience, "Change", func() error { return <-answer }); !errors.Is(err, ErrUnknown) {
		t.Errorf("after the end of its ctx Change = %v, want ErrUnknown", err)
	}
	refuse.set()
	g.step(AddNonvoter, "n4")
	g.publish("b")
}

// refusals lets the logs of some nodes refuse configuration entries.
type refusals struct {
	nodes atomic.Pointer[[]string]
	gate  gate // passed before the first configuration entry of n1 is written
}

func (r *refusals) set(nodes ...string) { r.nodes.Store(&nodes) }

func (r *refusals) configure(cfg *Config) {
	wrap, node := cfg.wrapLog, cfg.Node
	cfg.wrapLog = func(log raft.LogStore) raft.LogStore { return refusingLog{wrap(log), r, node} }
}

type refusingLog struct {
	raft.LogStore
	r    *refusals
	node string
}

func (l refusingLog) StoreLogs(logs []*raft.Log) error {
	if slices.ContainsFunc(logs, func(e *raft.Log) bool { return e.Type == raft.LogConfiguration && e.Index > 1 }) {
		if l.node == "n1" {
			l.r.gate.pass()
		}
		if nodes := l.r.nodes.Load(); nodes != nil && slices.Contains(*nodes, l.node) {
			return errFull
		}
	}
	return l.LogStore.StoreLogs(logs)
}

// TestRefusedChangeDoesNotSplitTheGroup checks that a node does not go by a configuration that it
// could not write. Otherwise n1 would believe that it has removed n3. If it then removed n2 too, it
// would be alone, and commit entries that the others know nothing of.
func TestRefusedChangeDoesNotSplitTheGroup(t *testing.T) {
	simtest.Run(t, testRefusedChangeDoesNotSplitTheGroup)
}

func testRefusedChangeDoesNotSplitTheGroup(t *testing.T) {
	g, refuse := newRefusing(t, testHeartbeat)
	l := g.nodes["n1"]
	seen := l.group.Members().Index
	refuse.set("n1")
	if _, err := l.group.Change(soon(t), Remove, "n3", seen); !errors.Is(err, ErrUnknown) {
		t.Errorf("a change that could not be written = %v, want ErrUnknown", err)
	}
	refuse.set()
	g.await("n1 to forget the change", func() bool { return len(l.group.Status().Voters) == 3 })
	g.await("n2 to be level", func() bool { return g.leadAt("n1").group.Level("n2") })
	g.isolate("n1")
	if _, err := l.group.Change(soon(t), Remove, "n2", seen); err == nil {
		t.Error("n1 has removed n2 although it was cut off")
	}
	if _, err := l.group.Propose([]byte("alone")).Wait(soon(t)); err == nil {
		t.Error("n1 commits alone")
	}
	g.publish("b")
	g.heal()
	g.publish("c")
	if got := g.agree("c"); slices.Contains(got, "alone") || len(got) != 3 {
		t.Errorf("the log holds %q", got)
	}
}

// TestChangeNamesWhatItChanges starts two changes at once, both from the same configuration. Raft
// takes the second when the first is committed, and must refuse it.
func TestChangeNamesWhatItChanges(t *testing.T) { simtest.Run(t, testChangeNamesWhatItChanges) }

func testChangeNamesWhatItChanges(t *testing.T) {
	g, refuse := newRefusing(t, ruledHeartbeat)
	l := g.nodes["n1"]
	seen := l.group.Members().Index
	refuse.gate.shut()
	change := func(step Step, name string) <-chan error {
		answer := make(chan error, 1)
		go func() {
			_, err := l.group.Change(soon(t), step, name, seen)
			answer <- err
		}()
		return answer
	}
	first := change(AddNonvoter, "n4")
	g.await("raft to write the change", refuse.gate.holds)
	second := change(Remove, "n3")
	g.await("the other one to pass all checks", func() bool {
		p := l.group.pusher
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.gone["n3"]
	})
	refuse.gate.open()
	if err1, err2 := <-first, <-second; err1 != nil || !errors.Is(err2, ErrChanged) {
		t.Errorf("two changes of one configuration = %v and %v, want ErrChanged for the second", err1, err2)
	}
	if m := g.lead().group.Members(); !m.has("n3") || !m.has("n4") {
		t.Errorf("the members are %+v", m)
	}
}

// TestNoChangeBeforeTheFirstCommit checks that a new leader changes nothing before it has applied
// what its predecessors committed: that may be another change.
func TestNoChangeBeforeTheFirstCommit(t *testing.T) { simtest.Run(t, testNoChangeBeforeTheFirstCommit) }

func testNoChangeBeforeTheFirstCommit(t *testing.T) {
	g := ruledGrowing(t, 3, 4)
	g.publish("a")
	g.agree("a")
	g.leadAt("n1")
	n2 := g.nodes["n2"]
	n2.machine.gate.shut()
	g.publish("b")
	g.await("the machine of n2 to be busy", n2.machine.gate.holds)
	g.await("n2 to lead, and the others to be level", func() bool {
		for _, n := range g.others(n2) {
			if n.group.Leading() {
				_ = n.group.Transfer(soon(t), "n2")
			}
		}
		return n2.group.leadingNow() != nil && n2.group.Level("n1") && n2.group.Level("n3")
	})
	ctx, cancel := context.WithTimeout(t.Context(), testHeartbeat)
	defer cancel()
	if _, err := n2.group.Change(ctx, AddNonvoter, "n4", n2.group.Members().Index); !errors.Is(err, ErrNotNow) {
		t.Errorf("Change = %v before the machine has applied everything, want ErrNotNow", err)
	}
	n2.machine.gate.open()
	g.step(AddNonvoter, "n4")
}

// TestDemotedLeaderLivesOn checks that raft does not shut down when its node loses its vote while it
// leads. Change never does that.
func TestDemotedLeaderLivesOn(t *testing.T) { simtest.Run(t, testDemotedLeaderLivesOn) }

func testDemotedLeaderLivesOn(t *testing.T) {
	g := newGrowing(t, 3, 3)
	g.publish("a")
	l := g.leadAt("n1")
	if err := l.group.instance().raft.DemoteVoter("n1", 0, patience).Error(); err != nil {
		t.Fatal(err)
	}
	g.await("another leader", func() bool { return g.lead() != l })
	g.publish("b")
	g.agree("b")
	if m := l.group.Members(); !slices.Equal(m.Nonvoters, []string{"n1"}) {
		t.Errorf("the members are %+v", m)
	}

	// Without a vote it does not stand for election: it would depose the leader.
	next, term := l.group.Leader()
	if l.group.Stand(next, term) {
		t.Error("a nonvoter stood for election")
	}
	if now, at := l.group.Leader(); now != next || at != term {
		t.Errorf("%s in %d has replaced %s in %d", now, at, next, term)
	}
}

// TestNothingIsLeftOfARemovedNode removes a dead node. What the leader has kept for it must end.
func TestNothingIsLeftOfARemovedNode(t *testing.T) { simtest.Run(t, testNothingIsLeftOfARemovedNode) }

func testNothingIsLeftOfARemovedNode(t *testing.T) {
	g := ruledGrowing(t, 3, 3)
	g.leadAt("n1")
	g.publish("a")
	g.agree("a")
	g.kill("n3")
	g.publish("b")
	g.await("a request to n3 to be held", func() bool { return g.net.waitingAt("n1") > 0 })
	g.step(Remove, "n3")
	g.await("the request to end", func() bool { return g.net.waitingAt("n1") == 0 })
	g.publish("c")
	l := g.lead()
	p, trans := l.group.pusher, l.group.instance().trans
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, told := p.told["n3"]; told {
		t.Error("the pusher remembers n3")
	}
	trans.behind.mu.Lock()
	defer trans.behind.mu.Unlock()
	if _, known := trans.behind.nodes["n3"]; known {
		t.Error("n3 is still among the laggards")
	}
	trans.levels.mu.Lock()
	defer trans.levels.mu.Unlock()
	if trans.levels.nodes["n3"] != nil {
		t.Error("the leader remembers how far n3 was")
	}
}

// TestRemovedWhileAway removes a node that is cut off. When it is back it does not know that it has
// left, and asks for votes for ever. That must disturb nobody.
func TestRemovedWhileAway(t *testing.T) { simtest.Run(t, testRemovedWhileAway) }

func testRemovedWhileAway(t *testing.T) {
	g := newGrowing(t, 3, 3)
	g.leadAt("n1")
	g.publish("a")
	g.agree("a")
	g.isolate("n3")
	g.step(Remove, "n3")
	n3 := g.nodes["n3"]
	g.await("n3 to miss its leader", func() bool { leader, _ := n3.group.Leader(); return leader == "" })
	term := g.lead().group.Status().Term
	g.heal()
	g.events.until(10*g.heartbeat, func() bool {
		if n3.group.Leading() || n3.group.Status().Term > max(term, g.lead().group.Status().Term) {
			t.Fatal("n3 stands for election")
		}
		return false
	})
	g.publish("b")
}

// TestNewVoterCanLead lets the leader die when only it and a new voter know of the new vote. The
// old voter cannot lead, because it counts on the dead one, and so has to vote for the new one.
func TestNewVoterCanLead(t *testing.T) { simtest.Run(t, testNewVoterCanLead) }

func testNewVoterCanLead(t *testing.T) {
	g, refuse := newRefusing(t, testHeartbeat)
	g.step(Remove, "n3")
	g.join("n4")
	g.step(AddNonvoter, "n4")
	g.publish("b")
	g.agreeAmong("b", "n1", "n2", "n4")
	g.await("n4 to have joined", func() bool { return !g.nodes["n4"].group.Status().Rebuilding })
	g.leadAt("n1")
	refuse.set("n2")
	g.step(Promote, "n4")
	g.kill("n1")
	refuse.set()
	g.publish("c")
	g.agreeAmong("c", "n2", "n4")
}

// agreeAmong waits until some nodes have applied an entry.
func (g *growing) agreeAmong(last string, names ...string) {
	g.t.Helper()
	for _, name := range names {
		g.await(last+" at "+name, func() bool { return g.nodes[name].machine.has(last) })
	}
}

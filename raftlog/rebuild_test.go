package raftlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// rebuilds is a cluster that can rebuild its nodes.
type rebuilds struct {
	*cluster

	mu     sync.Mutex
	live   map[string]*Group
	asked  map[string]int // number of answers by node
	change map[string]func(*Config)
	more   Index            // added to the last index that each node reports
	deaf   map[string]Index // nodes whose disk refuses batches that reach beyond this index
}

func newRebuilds(t *testing.T) *rebuilds { return newRebuildsAt(t, 100*time.Millisecond) }

func newRebuildsAt(t *testing.T, heartbeat time.Duration) *rebuilds {
	r := &rebuilds{
		cluster: makeCluster(t, t.TempDir(), 3),
		live:    map[string]*Group{}, asked: map[string]int{}, change: map[string]func(*Config){}, deaf: map[string]Index{},
	}
	r.heartbeat = heartbeat
	r.cluster.change = r.configure
	t.Cleanup(r.end)
	for _, name := range r.names {
		r.start(name)
	}
	if heartbeat == ruledHeartbeat {
		r.crown()
	}
	r.leader()
	return r
}

func (r *rebuilds) configure(cfg *Config) {
	self := cfg.Node
	cfg.Ask = func(ctx context.Context, node string) (PeerState, error) { return r.ask(self, node) }
	wrap := cfg.wrapLog
	cfg.wrapLog = func(log raft.LogStore) raft.LogStore { return deafLog{wrap(log), r, self} }
	if change := r.change[self]; change != nil {
		change(cfg)
	}
}

func (r *rebuilds) ask(self, node string) (PeerState, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.events.happened()
	if g := r.live[node]; g != nil && (links{r.net, self}).Up(node) && (links{r.net, node}).Up(self) {
		state, err := g.PeerState()
		if err == nil {
			r.asked[node]++
			state.Last += r.more
		}
		return state, err
	}
	return PeerState{}, errCut
}

// deafLog is a log that refuses the entries that its node is deaf to.
type deafLog struct {
	raft.LogStore
	r    *rebuilds
	self string
}

func (l deafLog) StoreLogs(logs []*raft.Log) error {
	l.r.mu.Lock()
	limit, deaf := l.r.deaf[l.self]
	l.r.mu.Unlock()
	if deaf && Index(logs[len(logs)-1].Index) > limit {
		return ErrNoSpace
	}
	return l.LogStore.StoreLogs(logs)
}

func (r *rebuilds) setDeaf(name string, limit Index) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.deaf[name] = limit
}

func (r *rebuilds) setHearing(names ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range names {
		delete(r.deaf, name)
	}
}

func (r *rebuilds) answers(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked[name]
}

func (r *rebuilds) start(name string) *node {
	n := r.open(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.live[name] = n.group
	return n
}

func (r *rebuilds) stop(name string) {
	r.mu.Lock()
	delete(r.live, name)
	r.mu.Unlock()
	r.kill(name)
}

// rebuild starts a node with Config.Rebuild set.
func (r *rebuilds) rebuild(name string) *node {
	r.change[name] = func(cfg *Config) { cfg.Rebuild = true }
	defer delete(r.change, name)
	return r.start(name)
}

func (r *rebuilds) awaitRebuilt(n *node) {
	r.t.Helper()
	r.await(n.name+" to be rebuilt", func() bool { return !n.group.Status().Rebuilding })
	if _, err := os.Stat(filepath.Join(n.dir, rebuildFile)); !errors.Is(err, fs.ErrNotExist) {
		r.t.Errorf("%s still has a marker: %v", n.name, err)
	}
}

// nobodyLeads fails the test if one of the nodes becomes the leader within several election
// timeouts.
func (r *rebuilds) nobodyLeads(names ...string) {
	r.t.Helper()
	r.events.until(15*r.heartbeat, func() bool {
		for _, name := range names {
			if r.nodes[name].group.Leading() {
				r.t.Fatalf("%s leads", name)
			}
		}
		return false
	})
}

func marked(n *node) marker {
	r := &rebuild{cfg: &Config{ID: 7, FS: vfs.OS}, path: filepath.Join(n.dir, rebuildFile)}
	r.readMarker()
	return r.marker
}

func TestRebuild(t *testing.T) { simtest.Run(t, testRebuild) }

func testRebuild(t *testing.T) {
	r := newRebuilds(t)
	for i := range 100 {
		r.publish(fmt.Sprint(i))
	}
	r.handTo("n1")
	r.stop("n2")
	n2 := r.nodes["n2"]
	for name, content := range map[string]string{"log/00000000000000000001.seg": "damaged", "snapshots/1.snap": "x", "rooms/1.rooms": "x", fenceFile: "diverged"} {
		path := filepath.Join(n2.dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	r.rebuild("n2")
	r.awaitRebuilt(n2)
	r.publish("after")
	r.agree("after")
	if _, err := os.Stat(filepath.Join(n2.dir, "rooms/1.rooms")); err == nil {
		t.Error("the directory rooms was not removed")
	}

	// It votes: the two remaining nodes can elect a leader.
	r.stop("n1")
	r.publish("without n1")
	r.stop("n2")
	r.start("n1")
	r.start("n2")
	r.publish("all")
	r.agree("all")
	r.sameLogs()
}

// TestRebuildWaitsForAll checks that an acknowledged entry survives a rebuild. n1 and n2 have the
// entry, n3 lacks it, and n2 loses it. While n1 is away, n2 and n3 must not go on.
func TestRebuildWaitsForAll(t *testing.T) { simtest.Run(t, testRebuildWaitsForAll) }

func testRebuildWaitsForAll(t *testing.T) {
	r := newRebuilds(t)
	r.publish("before")
	r.handTo("n1")
	r.agree("before")
	r.isolate("n3")
	r.publish("acked")
	r.await("it at n2", func() bool { return r.nodes["n2"].machine.has("acked") })
	r.stop("n2")
	r.net.set(func() {
		clear(r.net.cut)
		for _, other := range []string{"n2", "n3"} {
			r.net.cut[[2]string{"n1", other}], r.net.cut[[2]string{other, "n1"}] = true, true
		}
	})
	n2 := r.rebuild("n2")
	r.await("answers of n3", func() bool { return r.answers("n3") > 2 })
	r.nobodyLeads("n2", "n3")
	if st := n2.group.Status(); !st.Rebuilding || st.Leader != "" || n2.group.instance() != nil {
		t.Errorf("n2 did not wait: %+v", st)
	}
	if _, err := n2.group.Propose([]byte("x")).Wait(soon(t)); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a proposal to n2 was answered %v, want ErrNotLeader", err)
	}
	n2.group.restart()
	if n2.group.instance() != nil {
		t.Error("raft was started while n2 waits")
	}
	r.heal()
	r.awaitRebuilt(n2)
	r.publish("after")
	if got := r.agree("after"); strings.Join(got, " ") != "before acked after" {
		t.Errorf("the log holds %q", got)
	}
}

// TestRebuildTakesNoPartInElections checks that a replica neither votes nor is elected before it
// has caught up. All nodes have answered n2, but n1 goes away before n2 has the acknowledged entry
// again. n3 lacks it too.
func TestRebuildTakesNoPartInElections(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		holds Index // n2 stores nothing beyond this index
	}{
		{name: "with an empty log"},
		{name: "with a longer log than the other", holds: 70},
	} {
		t.Run(tt.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				r := newRebuilds(t)
				r.publish("before")
				r.agree("before")
				r.handTo("n1")
				r.setDeaf("n3", 0)
				for i := range 100 {
					r.publish(fmt.Sprint(i))
				}
				r.publish("acked")
				r.stop("n2")
				r.setDeaf("n2", tt.holds)
				n2 := r.rebuild("n2")
				r.await("n2 to catch up", func() bool {
					st := n2.group.Status()
					return st.Leader == "n1" && st.Last >= tt.holds/2 && marked(n2).Phase == phaseCatchingUp
				})
				r.isolate("n1")
				r.nobodyLeads("n2", "n3")
				// Alone, n1 does not raise its term.
				if st, term := n2.group.Status(), r.nodes["n1"].group.Status().Term; !st.Rebuilding || st.Term > term {
					t.Errorf("n2 has changed to %+v, want it rebuilding in term %d at most", st, term)
				}

				// The same holds after a crash.
				r.stop("n2")
				r.start("n2")
				r.nobodyLeads("n2", "n3")

				r.setHearing("n2", "n3")
				r.heal()
				r.awaitRebuilt(n2)
				r.publish("after")
				if got := r.agree("after"); len(got) != 103 || got[101] != "acked" {
					t.Errorf("the log holds %q", got)
				}
				r.stop("n1")
				r.publish("votes again")
			})
		})
	}
}

// TestRebuildUnderAnotherLeader changes the leader while n2 catches up. n2 never reaches the last
// index that the first leader reported, but an entry of the next term is as good.
func TestRebuildUnderAnotherLeader(t *testing.T) { simtest.Run(t, testRebuildUnderAnotherLeader) }

func testRebuildUnderAnotherLeader(t *testing.T) {
	r := newRebuildsAt(t, ruledHeartbeat) // only the test changes the leader
	r.publish("before")
	r.handTo("n1")
	r.stop("n2")
	r.more = 1000
	n2 := r.rebuild("n2")
	r.publish("meanwhile")
	r.await("n2 to have it", func() bool { return n2.machine.has("meanwhile") })
	if m := marked(n2); m.Phase != phaseCatchingUp || m.Until < 1000 || !n2.group.Status().Rebuilding {
		t.Errorf("n2 does not wait: %+v", m)
	}
	r.handTo("n3")
	r.awaitRebuilt(n2)
	r.publish("after")
	r.agree("after")
}

func TestAgreement(t *testing.T) {
	voters := []string{"a", "b", "c", "d", "e"}
	lost := PeerState{}
	for _, tt := range []struct {
		name    string
		voters  int // 0: 3
		answers map[string]PeerState
		emptied string // the node that was emptied in the previous round
		want    target
		problem string
	}{
		{name: "none", problem: "b does not answer"},
		{name: "one is missing", answers: map[string]PeerState{"b": {"b", 3, 9}}, problem: "c does not answer"},
		{name: "one knows no leader", answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"", 3, 9}}, problem: "c knows no leader"},
		{name: "two leaders", answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"c", 3, 9}}, problem: "the others do not follow one leader in one term: c follows c in 3, another b in 3"},
		{name: "one leader in two terms", answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 4, 9}}, problem: "the others do not follow one leader in one term: c follows b in 4, another b in 3"},
		{name: "the replica itself", answers: map[string]PeerState{"b": {"a", 3, 9}, "c": {"a", 3, 9}}, problem: "a leads for the others, and is none of them"},
		{name: "an empty leader", answers: map[string]PeerState{"b": {"b", 3, 0}, "c": {"b", 3, 9}}, problem: "the leader b has an empty log"},
		{name: "agreed", answers: map[string]PeerState{"b": {"c", 3, 12}, "c": {"c", 3, 9}}, want: target{"c", 3, 9}},
		{name: "one of three is left", answers: map[string]PeerState{"b": {"b", 3, 9}, "c": lost}, emptied: "c", problem: "only 1 of 3 voters have not been emptied: they are no majority"},
		{name: "another was emptied just now", voters: 5, answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 9}, "d": {"b", 3, 9}, "e": lost}, problem: "e has been emptied too"},
		{name: "another was emptied before", voters: 5, answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 9}, "d": {"b", 3, 9}, "e": lost}, emptied: "e", want: target{"b", 3, 9}},
		{name: "it has come back", voters: 5, answers: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 9}, "d": {"b", 3, 9}, "e": {"b", 2, 9}}, emptied: "e", problem: "the others do not follow one leader in one term: e follows b in 2, another b in 3"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got, problem := agreement(voters[:cmp.Or(tt.voters, 3)], "a", tt.answers, map[string]bool{tt.emptied: true}); got != tt.want || problem != tt.problem {
				t.Errorf("agreement = %+v, %q, want %+v, %q", got, problem, tt.want, tt.problem)
			}
		})
	}
}

func testRebuildConfig(t *testing.T) *Config {
	dir := t.TempDir()
	return &Config{
		ID: 7, Node: "a", Voters: []string{"a", "b", "c"}, Dir: filepath.Join(dir, "p"), FS: crashfs.NoSync, Rebuild: true,
		Stable: openTestStable(t, filepath.Join(dir, "stable.db")),
		Ask:    func(context.Context, string) (PeerState, error) { return PeerState{}, errCut },
	}
}

// TestRebuildPromises checks the term and the vote that a rebuilt replica stores. It takes the term
// on which the others agree, but never an earlier one than it is known to have promised before,
// however often it crashes.
func TestRebuildPromises(t *testing.T) {
	for _, tt := range []struct {
		name       string
		lost, term Term
		wantTerm   Term
		wantVote   string
	}{
		{name: "nothing is known", term: 5, wantTerm: 5, wantVote: "b"},
		{name: "an earlier term is lost", lost: 4, term: 5, wantTerm: 5, wantVote: "b"},
		{name: "the same term is lost", lost: 5, term: 5, wantTerm: 5, wantVote: "b"},
		{name: "a later term is lost", lost: 9, term: 5, wantTerm: 9, wantVote: "a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := testRebuildConfig(t)
			stable := cfg.Stable.group(7)
			if tt.lost > 0 {
				if err := errors.Join(stable.SetUint64(keyTerm, uint64(tt.lost)), stable.SetUint64([]byte("other"), 1)); err != nil {
					t.Fatal(err)
				}
			}
			var r *rebuild
			for range 3 { // it crashes while it asks, and then begins another rebuild
				var err error
				if r, err = openRebuild(cfg); err != nil {
					t.Fatal(err)
				}
				if exists, err := stable.exists(); exists || err != nil {
					t.Errorf("term and vote were not wiped, %v", err)
				}
				if r.mayRun() || !r.under() {
					t.Error("raft may run before the others have agreed")
				}
				cfg.Rebuild = !cfg.Rebuild
			}
			if err := r.promise(target{leader: "b", term: tt.term, last: 12}); err != nil {
				t.Fatal(err)
			}
			cfg.Rebuild = false
			r, err := openRebuild(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if !r.mayRun() || !r.under() || r.marker.Until != 12 || r.marker.Term != tt.wantTerm {
				t.Errorf("the marker after a crash: %+v", r.marker)
			}
			term, err1 := stable.GetUint64(keyTerm)
			voteTerm, err2 := stable.GetUint64(keyVoteTerm)
			vote, err3 := stable.Get(keyVote)
			if err := errors.Join(err1, err2, err3); err != nil || Term(term) != tt.wantTerm || Term(voteTerm) != tt.wantTerm || string(vote) != tt.wantVote {
				t.Errorf("the replica stored term %d and voted for %q in term %d, %v", term, vote, voteTerm, err)
			}
			if _, err := stable.Get([]byte("other")); err == nil {
				t.Error("other keys were kept")
			}

			// A term before the promised one is damage.
			if err := stable.replace(map[string][]byte{string(keyTerm): binary.BigEndian.AppendUint64(nil, uint64(tt.wantTerm-1))}); err != nil {
				t.Fatal(err)
			}
			var damage *DamageError
			if _, err := openRebuild(cfg); !errors.As(err, &damage) {
				t.Errorf("openRebuild with an earlier term = %v, want a DamageError", err)
			}
		})
	}
}

func TestRebuildIsRefused(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"one voter":  func(cfg *Config) { cfg.Voters = cfg.Voters[:1] },
		"two voters": func(cfg *Config) { cfg.Voters = cfg.Voters[:2] },
		"no Ask":     func(cfg *Config) { cfg.Ask = nil },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := testRebuildConfig(t)
			change(cfg)
			if err := cfg.Stable.group(7).SetUint64(keyTerm, 3); err != nil {
				t.Fatal(err)
			}
			if _, err := openRebuild(cfg); err == nil {
				t.Error("the rebuild began")
			}
			if exists, _ := cfg.Stable.group(7).exists(); !exists {
				t.Error("the term was wiped")
			}
			if _, err := os.Stat(filepath.Join(cfg.Dir, rebuildFile)); err == nil {
				t.Error("there is a marker")
			}
		})
	}
}

func TestRebuildMarkerDamage(t *testing.T) {
	cfg := testRebuildConfig(t)
	r, err := openRebuild(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.promise(target{leader: "b", term: 5, last: 12}); err != nil {
		t.Fatal(err)
	}
	cfg.Rebuild = false
	data, err := os.ReadFile(r.path)
	if err != nil {
		t.Fatal(err)
	}
	for bit := range len(data) * 8 {
		data[bit/8] ^= 1 << (bit % 8)
		if err := os.WriteFile(r.path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		data[bit/8] ^= 1 << (bit % 8)
		var damage *DamageError
		if _, err := openRebuild(cfg); !errors.As(err, &damage) || damage.Path != r.path {
			t.Errorf("openRebuild with bit %d flipped = %v, want a DamageError", bit, err)
		}
	}
	if err := os.WriteFile(r.path, data[:len(data)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	cfg.Rebuild = true // another rebuild repairs the marker
	if r, err := openRebuild(cfg); err != nil || r.mayRun() {
		t.Errorf("the next rebuild failed: %v", err)
	}
}

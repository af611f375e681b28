package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// TestJoinPromises checks the term and the vote of a replica that joins. What its node promised in
// an earlier life stays, if it is from the leader's term or a later one.
func TestJoinPromises(t *testing.T) {
	end := End{Term: 5, LogTerm: 5, Last: 12}
	for _, tt := range []struct {
		name     string
		own      Term // 0: none
		vote     string
		wantTerm Term
		wantVote string
	}{
		{name: "never a member", wantTerm: 5, wantVote: "b"},
		{name: "an earlier term", own: 4, vote: "c", wantTerm: 5, wantVote: "b"},
		{name: "the same term", own: 5, vote: "c", wantTerm: 5, wantVote: "c"},
		{name: "a later term", own: 9, vote: "c", wantTerm: 9, wantVote: "c"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "p")
			stable := openTestStable(t, filepath.Join(filepath.Dir(dir), "stable.db"))
			r := closedReplica(dir, stable, 7)
			if tt.own > 0 {
				if err := errors.Join(r.storeVote(tt.own, tt.vote), os.MkdirAll(filepath.Join(dir, logDir), 0o700), os.WriteFile(filepath.Join(dir, logDir, "x"), nil, 0o600)); err != nil {
					t.Fatal(err)
				}
				if err := Join(dir, stable, 7, "b", end); err == nil {
					t.Fatal("Join has accepted a folder that is not empty")
				}
				if err := Leave(dir, stable, 7); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 { // it is repeated after a crash
				if err := Join(dir, stable, 7, "b", end); err != nil {
					t.Fatal(err)
				}
			}
			term, err1 := r.stable.GetUint64(keyTerm)
			vote, err2 := r.stable.Get(keyVote)
			if err := errors.Join(err1, err2); err != nil || Term(term) != tt.wantTerm || string(vote) != tt.wantVote {
				t.Errorf("the replica has term %d and voted for %q, %v; want %d and %q", term, vote, err, tt.wantTerm, tt.wantVote)
			}
			if found, err := r.readMarker(); !found || err != nil || r.marker.Until != 12 || r.checkPromise() != nil {
				t.Errorf("the marker is %+v, %v", r.marker, err)
			}
			if r.votesFor(5, 11) || r.votesFor(4, 99) || !r.votesFor(5, 12) || !r.votesFor(6, 1) {
				t.Error("it does not vote as if it had the leader's log")
			}
		})
	}
}

// TestLeaveAfterACrash lets Leave end after each of its file operations. Open refuses what is
// left, and then Leave removes it.
func TestLeaveAfterACrash(t *testing.T) {
	for stop := 1; ; stop++ {
		dir := filepath.Join(t.TempDir(), "p")
		stable := openTestStable(t, filepath.Join(filepath.Dir(dir), "stable.db"))
		r := closedReplica(dir, stable, 7)
		if err := r.storeVote(4, "c"); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"log/1.seg", "log/2.seg", "snapshots/1.snap", "rooms/1.rooms", fenceFile, fenceFile + asideSuffix} {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("x"), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		whole := countFiles(t, dir)
		r.cfg.FS = &endingFS{FS: vfs.OS, left: stop}
		ended := r.leave() == nil
		_, err := openRebuild(&Config{ID: 7, Dir: dir, FS: vfs.OS, Stable: stable})
		if left := countFiles(t, dir); !errors.Is(err, ErrLeft) && (err != nil || left > 0 && left < whole) {
			t.Errorf("after %d operations %d of %d files are left, and Open = %v", stop, left, whole, err)
		}
		if err := Leave(dir, stable, 7); err != nil {
			t.Errorf("Leave after %d operations = %v", stop, err)
		}
		if _, err := os.Stat(dir); err == nil {
			t.Errorf("after %d operations and Leave there is still a folder", stop)
		}
		if term, err := r.stable.GetUint64(keyTerm); term != 4 || err != nil {
			t.Errorf("after Leave the term is %d, %v", term, err)
		}
		if ended {
			if stop < 10 {
				t.Errorf("Leave has only %d operations", stop)
			}
			return
		}
	}
}

func countFiles(t *testing.T, dir string) (n int) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !vfs.IsAside(d.Name()) {
			n++
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return n
}

// endingFS changes some names and then fails, like a process that is killed.
type endingFS struct {
	vfs.FS
	left int
}

var errEnded = errors.New("the process has ended")

func (f *endingFS) change(do func() error) error {
	if f.left--; f.left < 0 {
		return errEnded
	}
	return do()
}

func (f *endingFS) Remove(name string) error {
	return f.change(func() error { return f.FS.Remove(name) })
}

func (f *endingFS) Rename(from, to string) error {
	return f.change(func() error { return f.FS.Rename(from, to) })
}

// TestLeaveKeepsALostTerm checks that Leave keeps the term of a replica that was being wiped. Only its
// marker has it.
func TestLeaveKeepsALostTerm(t *testing.T) {
	cfg := testRebuildConfig(t)
	stable := cfg.Stable.group(7)
	if err := stable.SetUint64(keyTerm, 9); err != nil {
		t.Fatal(err)
	}
	if _, err := openRebuild(cfg); err != nil {
		t.Fatal(err)
	}
	if exists, _ := stable.exists(); exists {
		t.Fatal("the term was not wiped")
	}
	if err := Leave(cfg.Dir, cfg.Stable, 7); err != nil {
		t.Fatal(err)
	}
	if term, err := stable.GetUint64(keyTerm); term != 9 || err != nil {
		t.Errorf("the term is %d, %v, want 9", term, err)
	}
}

// TestOpenWithoutVoters checks that a replica without voters never founds a group. If it is
// empty and nobody has prepared it, its files are missing.
func TestOpenWithoutVoters(t *testing.T) { simtest.Run(t, testOpenWithoutVoters) }

func testOpenWithoutVoters(t *testing.T) {
	g := makeGrowing(t, t.TempDir(), 0, 1)
	for _, term := range []uint64{0, 1, 5} {
		g.offline("n1", func(stable *StableStore) error {
			if term > 0 {
				if err := stable.group(7).SetUint64(keyTerm, term); err != nil {
					return err
				}
			}
			n := g.nodes["n1"]
			n.machine = &machine{events: g.events}
			group, err := Open(g.config(n, stable))
			if _, damage := errors.AsType[*DamageError](err); !damage {
				t.Errorf("Open in term %d = %v, want a DamageError", term, err)
			}
			if err == nil {
				return group.Close()
			}
			return nil
		})
	}
}

// TestJoinerCrashes kills a replica that joins at several points. Each time it goes on.
func TestJoinerCrashes(t *testing.T) { simtest.Run(t, testJoinerCrashes) }

func testJoinerCrashes(t *testing.T) {
	g := newGrowing(t, 1, 2)
	g.publish("a")
	restart := func() {
		g.kill("n2")
		g.open("n2")
	}
	n2 := g.join("n2")
	restart() // it has a term and no entry
	if m := marked(n2); m.Phase != phaseCatchingUp || !n2.group.Status().Rebuilding {
		t.Errorf("the marker is %+v after a restart", m)
	}
	g.step(AddNonvoter, "n2")
	restart()
	g.publish("b")
	g.agree("b")
	g.await("n2 to have joined", func() bool { return !n2.group.Status().Rebuilding })
	restart()
	g.step(Promote, "n2")
	restart()
	g.publish("c")
	g.agree("c")
	g.leadAt("n2")
}

// TestJoinerForgetsItsLeader checks that a replica which is still copying does not name a leader that is gone.
func TestJoinerForgetsItsLeader(t *testing.T) { simtest.Run(t, testJoinerForgetsItsLeader) }

func testJoinerForgetsItsLeader(t *testing.T) {
	g := makeGrowing(t, t.TempDir(), 1, 2)
	slow := &Copies{}
	slow.SetRate(1)
	slow.owed(partBytes) // otherwise there is credit for the whole copy
	g.more = func(cfg *Config) { cfg.Copies = slow }
	t.Cleanup(g.end)
	g.found()
	for range nearEnd + 10*maxAppendEntries {
		g.publish("a")
	}
	n2 := g.join("n2")
	g.step(AddNonvoter, "n2")
	g.await("n2 to know its leader", func() bool { return n2.group.Status().Leader == "n1" })
	g.kill("n1")
	g.await("n2 to know of none", func() bool { return n2.group.Status().Leader == "" })
	if !n2.group.Status().Rebuilding {
		t.Error("n2 had joined before")
	}
}

// TestJoinerDoesNotLeadInThePast lets n1 read, when it is back, entries from the time when it was the
// only voter. It must not lead by them.
func TestJoinerDoesNotLeadInThePast(t *testing.T) { simtest.Run(t, testJoinerDoesNotLeadInThePast) }

func testJoinerDoesNotLeadInThePast(t *testing.T) {
	g := makeGrowing(t, t.TempDir(), 1, 3)
	g.heartbeat = testHeartbeat / 3
	var deaf atomic.Bool // n1 stores no second configuration
	g.more = func(cfg *Config) {
		if wrap := cfg.wrapLog; cfg.Node == "n1" {
			cfg.wrapLog = func(log raft.LogStore) raft.LogStore { return onlyFirstConf{wrap(log), &deaf} }
		}
	}
	t.Cleanup(g.end)
	g.found()
	for i := range 2 * maxAppendEntries { // so that the next configuration comes with a later request
		g.publish(fmt.Sprint(i))
	}
	for _, name := range []string{"n2", "n3"} {
		g.join(name)
		g.step(AddNonvoter, name)
		g.step(Promote, name)
	}
	g.leadAt("n2")
	g.step(Remove, "n1")
	g.leave("n1")
	deaf.Store(true)
	n1 := g.join("n1")
	g.step(AddNonvoter, "n1")
	g.await("n1 to believe that it is alone", func() bool { return slices.Equal(n1.group.Status().Voters, []string{"n1"}) })
	leader, term := n1.group.Leader()
	if n1.group.Stand(leader, term) {
		t.Error("n1 stood for election")
	}
	g.isolate("n1")
	g.events.until(15*g.heartbeat, func() bool {
		if n1.group.Leading() {
			t.Fatal("n1 leads")
		}
		return false
	})
	deaf.Store(false)
	g.heal()
	g.publish("b")
	g.agree("b")
	g.step(Promote, "n1")

	// Now it notices again when the leader is gone.
	g.leadAt("n2")
	g.kill("n2")
	g.publish("c")
	g.agree("c")
}

// onlyFirstConf is a log that can refuse all configurations but the first.
type onlyFirstConf struct {
	raft.LogStore
	deaf *atomic.Bool
}

func (l onlyFirstConf) StoreLogs(logs []*raft.Log) error {
	if l.deaf.Load() {
		if i := slices.IndexFunc(logs, func(e *raft.Log) bool { return e.Type == raft.LogConfiguration && e.Index > 1 }); i >= 0 {
			return errFull
		}
	}
	return l.LogStore.StoreLogs(logs)
}

// TestRejoinWithoutAnything lets a node come back whose disk was replaced. Its term and vote are
// lost too.
func TestRejoinWithoutAnything(t *testing.T) { simtest.Run(t, testRejoinWithoutAnything) }

func testRejoinWithoutAnything(t *testing.T) {
	g := newGrowing(t, 3, 3)
	g.publish("a")
	g.agree("a")
	g.leadAt("n1")
	g.kill("n3")
	n3 := g.nodes["n3"]
	if err := errors.Join(os.RemoveAll(n3.dir), os.Remove(n3.stablePath())); err != nil {
		t.Fatal(err)
	}
	if _, err := g.lead().group.Invite(soon(t), "n3"); err == nil || errors.Is(err, ErrNotLeader) {
		t.Errorf("Invite of a member = %v", err)
	}
	g.step(Remove, "n3")
	g.publish("b")
	g.join("n3")
	g.step(AddNonvoter, "n3")
	g.step(Promote, "n3")
	g.kill("n1")
	g.publish("c")
	if got := g.agree("c"); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("the log holds %q", got)
	}
}

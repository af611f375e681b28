package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog/segment"
)

// newSmallCluster starts a cluster with small segments, so that logs can be trimmed soon.
func newSmallCluster(t *testing.T, nodes int, open ...string) *cluster {
	t.Helper()
	c := makeCluster(t, t.TempDir(), nodes)
	c.change = func(cfg *Config) { cfg.SegmentBytes = smallSegment }
	t.Cleanup(c.end)
	if len(open) == 0 {
		open = c.names
	}
	for _, name := range open {
		c.open(name)
	}
	return c
}

// compact publishes until several segments are full and saves snapshots in between. It trims the
// logs up to the second newest snapshot and returns that index. Some entries follow it.
func (c *cluster) compact(name string) (floor Index) {
	c.t.Helper()
	for i := range 4 {
		fill(c, fmt.Sprintf("%s%d-", name, i), smallSegment+smallSegment/2)
		at := c.saveAll()
		if i == 2 {
			floor = at
		}
	}
	c.trimAll(floor)
	c.publish(name + " is done")
	for _, n := range c.alive() {
		if first := n.group.First(); first == 1 || first > floor+1 {
			c.t.Fatalf("%s: the log was trimmed to %d, but begins at %d", n.name, floor, first)
		}
	}
	return floor
}

// TestNewNodeBelowTheFloor adds an empty node to a group whose log has been trimmed. The node must
// get the snapshot at the floor once, and then the log itself.
func TestNewNodeBelowTheFloor(t *testing.T) { simtest.Run(t, testNewNodeBelowTheFloor) }

func testNewNodeBelowTheFloor(t *testing.T) {
	c := newSmallCluster(t, 3, "n1", "n2")
	floor := c.compact("a")
	n := c.open("n3")
	c.publish("last")
	c.agree("last")
	if got := n.machine.restores(); !slices.Equal(got, []Index{floor}) {
		t.Errorf("n3 was restored from %d, but the floor is %d", got, floor)
	}
	if got := n.group.Snapshots(); !slices.Equal(got, []Index{floor}) {
		t.Errorf("n3 has snapshots at %d", got)
	}
	if first := n.group.First(); first != floor+1 {
		t.Errorf("the log of n3 begins at %d", first)
	}
	if cuts := n.cuts.Load(); cuts != 0 {
		t.Errorf("raft truncated the log of n3 %d times", cuts)
	}
	c.sameLogs()
	st := n.group.Status()
	if !n.group.CaughtUp() || !st.Voter || !slices.Equal(st.Voters, c.names) || st.SnapshotIndex != floor {
		t.Errorf("n3 afterwards: caught up %v, %+v", n.group.CaughtUp(), st)
	}

	// The new node can also restart and lead.
	c.kill("n3")
	n = c.open("n3")
	c.agree("last")
	if got := n.machine.restores(); !slices.Equal(got, []Index{floor}) {
		t.Errorf("after a restart n3 was restored from %d", got)
	}
	c.handTo("n3")
	c.kill("n1")
	c.publish("without n1")
	c.agree("without n1")
}

// TestReplicaDeadForLong restarts a replica after the others have trimmed the entries that it
// lacks.
func TestReplicaDeadForLong(t *testing.T) { simtest.Run(t, testReplicaDeadForLong) }

func testReplicaDeadForLong(t *testing.T) {
	c := newSmallCluster(t, 3)
	c.publish("before")
	c.agree("before")
	c.handTo("n1")
	c.kill("n3")
	floor := c.compact("a")
	n := c.open("n3")
	c.publish("last")
	c.agree("last")
	if got := n.machine.restores(); !slices.Equal(got, []Index{floor}) || n.cuts.Load() != 0 {
		t.Errorf("n3 was restored from %d with %d truncations, but the floor is %d", got, n.cuts.Load(), floor)
	}
	c.sameLogs()
}

// TestDivergentTailBelowTheFloor isolates a leader that has entries of its own. The other nodes
// then trim their logs past the point where these entries begin (hashicorp/raft#697).
func TestDivergentTailBelowTheFloor(t *testing.T) {
	t.Parallel()
	for _, long := range []bool{false, true} { // whether the entries reach beyond the others' logs
		t.Run(fmt.Sprint(long), func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c := newSmallCluster(t, 3)
				c.publish("before")
				c.agree("before")
				old := c.leader()
				c.isolate(old.name)
				lost := 40
				if long {
					lost = 400
				}
				var proposals []*Proposal
				for i := range lost {
					proposals = append(proposals, old.group.Propose(fmt.Appendf(nil, "lost %d", i)))
				}
				for _, p := range proposals {
					if _, err := p.Wait(soon(t)); err == nil {
						t.Fatal("an isolated leader committed an entry")
					}
				}
				end := old.group.Status().Last
				c.await("another leader", func() bool {
					return slices.ContainsFunc(c.others(old), func(n *node) bool { return n.group.Leading() })
				})
				c.names = slices.DeleteFunc(slices.Clone(c.names), func(n string) bool { return n == old.name })
				all := append(slices.Clone(c.names), old.name)
				group := old.group
				old.group = nil // hide it from the helpers that use all live nodes
				floor := c.compact("a")
				last := c.leader().group.Status().Last
				old.group, c.names = group, all
				if long != (end > last) || end < floor && !long && end+100 < floor {
					t.Fatalf("the lost entries end at %d, the floor is %d, and the others' logs end at %d", end, floor, last)
				}
				c.heal()
				c.publish("last")
				got := c.agree("last")
				if slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "lost") }) {
					t.Error("a lost entry was applied")
				}
				if got := old.machine.restores(); !slices.Equal(got, []Index{floor}) {
					t.Errorf("the old leader was restored from %d, but the floor is %d", got, floor)
				}
				if cuts := old.cuts.Load(); cuts > 1 {
					t.Errorf("raft truncated its log %d times", cuts)
				}
				c.sameLogs()
			})
		})
	}
}

func TestRestartFromSnapshots(t *testing.T) { simtest.Run(t, testRestartFromSnapshots) }

func testRestartFromSnapshots(t *testing.T) {
	c := newSmallCluster(t, 1)
	n := c.leader()
	floor := c.compact("a")
	want := n.machine.seen()
	all := n.group.Snapshots()
	newest := all[len(all)-1]
	file := func(index Index) string { return filepath.Join(n.dir, "snapshots", fmt.Sprintf("%020d.snap", index)) }
	reopen := func(from Index) {
		t.Helper()
		c.open("n1")
		if n.group.Applied() < from || n.group.First() > from+1 {
			t.Errorf("before a leader was known, %d was applied, want at least %d", n.group.Applied(), from)
		}
		c.await("the rest", func() bool { return len(n.machine.seen()) >= len(want) })
		if got := n.machine.seen(); !slices.Equal(got, want) || !slices.Equal(n.machine.restores(), []Index{from}) {
			t.Errorf("restored from %d with %d entries in the end; want %d entries, restored from %d", n.machine.restores(), len(got), len(want), from)
		}
		c.kill("n1")
	}
	refused := func(words ...string) {
		t.Helper()
		stable, err := n.openStable()
		if err != nil {
			t.Fatal(err)
		}
		defer stable.Close()
		g, err := Open(c.config(n, stable))
		if err == nil {
			g.Close()
			t.Fatal("Open succeeded")
		}
		if _, ok := errors.AsType[*DamageError](err); !ok {
			t.Errorf("Open failed with %v, want a DamageError", err)
		}
		for _, word := range words {
			if !strings.Contains(err.Error(), word) {
				t.Errorf("%q is missing in the error: %v", word, err)
			}
		}
	}
	c.kill("n1")
	reopen(newest)

	// A damaged snapshot is an error, although there is an older one.
	whole, err := os.ReadFile(file(newest))
	if err != nil {
		t.Fatal(err)
	}
	for _, damage := range []struct {
		what  string
		bytes []byte
		words []string
	}{
		{"a changed byte of the body", changed(whole, len(whole)/2), []string{"checksum is wrong"}},
		{"a changed byte of the head", changed(whole, 20), []string{"checksum of its head"}},
		{"cut short", whole[:len(whole)-1], []string{"no end"}},
		{"nothing left", nil, []string{"ends within its head"}},
	} {
		if err := os.WriteFile(file(newest), damage.bytes, 0o600); err != nil {
			t.Fatal(err)
		}
		refused(append(damage.words, file(newest))...)
	}

	// A missing snapshot is not, as long as the log reaches back to another one.
	if err := os.Remove(file(newest)); err != nil {
		t.Fatal(err)
	}
	reopen(floor)
	if err := os.Remove(file(floor)); err != nil {
		t.Fatal(err)
	}
	refused("there is no snapshot", filepath.Join(n.dir, "snapshots"))
	if err := os.WriteFile(file(newest+1000), whole, 0o600); err != nil {
		t.Fatal(err)
	}
	refused(fmt.Sprintf("it is the one at %d", newest), file(newest+1000))
}

func changed(b []byte, at int) []byte {
	c := slices.Clone(b)
	c[at] ^= 4
	return c
}

// TestSnapshotBeyondTheLog checks that a log is reported as damaged if a snapshot proves that
// entries are missing.
func TestSnapshotBeyondTheLog(t *testing.T) { simtest.Run(t, testSnapshotBeyondTheLog) }

func testSnapshotBeyondTheLog(t *testing.T) {
	c := newSmallCluster(t, 1)
	n := c.leader()
	for i := range 10 {
		c.publish(fmt.Sprint(i))
	}
	at := c.saveAll()
	for _, what := range []string{"entries", "term"} {
		if err := n.group.SaveSnapshot(at, n.machine.write(at)); err != nil {
			t.Fatal(err)
		}
		log := &changedLog{logStore: n.group.store, last: uint64(at), term: 0}
		if what == "entries" {
			log.last--
		} else {
			log.term = 99
		}
		s := &snapshotStore{fs: n.group.cfg.FS, dir: n.group.snaps.dir, group: 7, log: log}
		err := s.open()
		if _, ok := errors.AsType[*DamageError](err); !ok || !strings.Contains(err.Error(), fmt.Sprintf("%020d.snap", at)) {
			t.Errorf("open with lost %s = %v, want a DamageError", what, err)
		}
	}
}

type changedLog struct {
	*logStore
	last, term uint64
}

func (l *changedLog) LastIndex() (uint64, error) { return l.last, nil }
func (l *changedLog) GetLog(index uint64, e *raft.Log) error {
	err := l.logStore.GetLog(index, e)
	if l.term > 0 {
		e.Term = l.term
	}
	return err
}

// reconfigure has the leader change the servers.
func (c *cluster) reconfigure(change func(*raft.Raft) raft.Future) {
	c.t.Helper()
	if err := change(c.leader().group.instance().raft).Error(); err != nil {
		c.t.Fatal(err)
	}
}

// TestConfigurationSurvivesInSnapshots checks that the configuration is restored when only a
// snapshot holds it.
func TestConfigurationSurvivesInSnapshots(t *testing.T) {
	simtest.Run(t, testConfigurationSurvivesInSnapshots)
}

func testConfigurationSurvivesInSnapshots(t *testing.T) {
	c := newSmallCluster(t, 2, "n1", "n2")
	c.reconfigure(func(r *raft.Raft) raft.Future { return r.AddNonvoter("other", "other", 0, patience) })
	c.compact("a")
	c.reconfigure(func(r *raft.Raft) raft.Future { return r.RemoveServer("other", 0, patience) }) // after the snapshots
	c.publish("last")
	c.agree("last")
	for _, info := range c.nodes["n2"].group.snaps.kept {
		if got := fmt.Sprint(info.conf.Servers); !strings.Contains(got, "other") || !strings.Contains(got, "n1") || !strings.Contains(got, "n2") {
			t.Errorf("the snapshot at %d holds the servers %s", info.index, got)
		}
	}
	c.kill("n1")
	c.kill("n2")
	c.open("n1")
	c.open("n2")
	c.publish("after")
	c.agree("after")
	for _, n := range c.alive() {
		if st := n.group.Status(); !slices.Equal(st.Voters, []string{"n1", "n2"}) {
			t.Errorf("%s: %+v", n.name, st)
		}
		at := n.group.Applied()
		c.save(n, at)
		if got := fmt.Sprint(n.group.snaps.kept[len(n.group.snaps.kept)-1].conf.Servers); strings.Contains(got, "other") {
			t.Errorf("the new snapshot holds the servers %s", got)
		}
	}
}

// TestRestartOfRaftWithSnapshots restarts raft within the process. The machine must not be restored
// from raft's snapshot.
func TestRestartOfRaftWithSnapshots(t *testing.T) { simtest.Run(t, testRestartOfRaftWithSnapshots) }

func testRestartOfRaftWithSnapshots(t *testing.T) {
	c := newSmallCluster(t, 3)
	c.compact("a")
	for _, n := range c.alive() {
		n.group.restart()
		if got := n.machine.restores(); len(got) > 0 {
			t.Errorf("%s was restored from %d", n.name, got)
		}
		if conf, ok := n.group.fsm.confBy(uint64(n.group.Applied())); !ok || len(conf.conf.Servers) != 3 {
			t.Errorf("%s has the configuration %+v", n.name, conf)
		}
		c.publish("after " + n.name)
	}
	c.agree("after n3")
	c.sameLogs()
	c.saveAll()
}

func TestSaveAndTrimRefuse(t *testing.T) { simtest.Run(t, testSaveAndTrimRefuse) }

func testSaveAndTrimRefuse(t *testing.T) {
	c := newSmallCluster(t, 1)
	n := c.leader()
	floor := c.compact("a")
	before := n.group.Snapshots()
	first := n.group.First()
	nothing := func(io.Writer) error { return nil }
	broken := errors.New("broken")
	for name, err := range map[string]error{
		"beyond applied":       n.group.SaveSnapshot(n.group.Applied()+1, nothing),
		"at 0":                 n.group.SaveSnapshot(0, nothing),
		"below the log":        n.group.SaveSnapshot(first-2, nothing),
		"with a failing write": n.group.SaveSnapshot(n.group.Applied(), func(io.Writer) error { return broken }),
		"trim to nothing":      n.group.Trim(floor + 1),
		"trim to 0":            n.group.Trim(0),
	} {
		if err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	if _, err := n.group.OpenSnapshot(floor + 1); !errors.Is(err, ErrNotFound) {
		t.Errorf("OpenSnapshot of a missing snapshot = %v, want ErrNotFound", err)
	}
	if got := n.group.Snapshots(); !slices.Equal(got, before) || n.group.First() != first {
		t.Errorf("afterwards there are snapshots at %d, before at %d; the log begins at %d, before at %d", got, before, n.group.First(), first)
	}
	if left, _ := filepath.Glob(filepath.Join(n.dir, "snapshots", "*.tmp")); len(left) > 0 {
		t.Errorf("temporary files remain: %s", left)
	}

	// The log holds this entry, but the machine is still applying it.
	n.machine.gate.shut()
	busy := n.group.Propose([]byte("busy"))
	c.await("the machine to be busy", n.machine.gate.holds)
	c.await("the commit", func() bool { return n.group.Status().Commit > n.group.Applied() })
	if err := n.group.SaveSnapshot(n.group.Applied()+1, nothing); err == nil {
		t.Error("SaveSnapshot accepted an index that is not applied yet")
	}
	n.machine.gate.open()
	if _, err := busy.Wait(soon(t)); err != nil {
		t.Fatal(err)
	}

	// A new snapshot replaces the one at the same index.
	if err := n.group.SaveSnapshot(floor, func(w io.Writer) error { _, err := io.WriteString(w, "other"); return err }); err != nil {
		t.Fatal(err)
	}
	r, err := n.group.OpenSnapshot(floor)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if body, err := io.ReadAll(r); string(body) != "other" || err != nil {
		t.Errorf("the snapshot holds %q, %v", body, err)
	}
	if got := n.group.Snapshots(); !slices.Equal(got, before) {
		t.Errorf("there are snapshots at %d, before at %d", got, before)
	}
}

// TestTrimWaitsForARestartedRaft checks that Trim keeps the entries that a restarted raft has yet
// to read, although the machine has applied them already.
func TestTrimWaitsForARestartedRaft(t *testing.T) { simtest.Run(t, testTrimWaitsForARestartedRaft) }

func testTrimWaitsForARestartedRaft(t *testing.T) {
	c := newSmallCluster(t, 1)
	n := c.leader()
	fill(c, "a", 4*smallSegment)
	at := n.group.Applied()
	n.group.restart() // raft knows no snapshot and begins at 1
	c.save(n, at)
	err := n.group.Trim(at)
	if raft := n.group.instance().raft; Index(raft.AppliedIndex()) < at && (err == nil || n.group.First() != 1) {
		t.Errorf("raft has applied %d, but the log was trimmed to %d: %v", raft.AppliedIndex(), at, err)
	}
	c.await("the trimming", func() bool { return n.group.Trim(at) == nil })
	if n.group.First() == 1 {
		t.Error("the log was not trimmed")
	}
	c.publish("last")
	c.agree("last")
}

// TestMachineRefusesASnapshot checks what happens if the machine cannot be restored from a snapshot
// that the leader sent. The log now begins after that snapshot, so the process must end, and it
// must not start again while the machine refuses.
func TestMachineRefusesASnapshot(t *testing.T) { simtest.Run(t, testMachineRefusesASnapshot) }

func testMachineRefusesASnapshot(t *testing.T) {
	c := newSmallCluster(t, 3, "n1", "n2")
	c.compact("a")
	n := c.nodes["n3"]
	refuse := true
	c.change = func(cfg *Config) {
		cfg.SegmentBytes = smallSegment
		if refuse {
			cfg.Machine.(*machine).refuses = errors.New("unknown version")
		}
	}
	c.open("n3")
	c.await("Fatal to be called", func() bool { return len(c.fatals()) > 0 })
	if err := c.fatals()[0]; !strings.Contains(err.Error(), "unknown version") {
		t.Errorf("Fatal was called with %v", err)
	}
	c.kill("n3")
	c.forgive()
	stable, err := n.openStable()
	if err != nil {
		t.Fatal(err)
	}
	if g, err := Open(c.config(n, stable)); err == nil || !strings.Contains(err.Error(), "unknown version") {
		t.Errorf("Open = %v, want the machine's error", err)
		if err == nil {
			g.Close()
		}
	}
	stable.Close()
	refuse = false
	n.machine = nil
	c.open("n3")
	c.publish("last")
	c.agree("last")
}

// BenchmarkStart measures how fast raft reads all entries after the snapshot when it starts.
func BenchmarkStart(b *testing.B) {
	const count = 1 << 20
	s := benchStore(b, count)
	for b.Loop() {
		s.ahead.forget()
		for i := uint64(1); i <= count; i++ {
			var l raft.Log
			if err := s.GetLog(i, &l); err != nil || l.Index != i {
				b.Fatal(i, l.Index, err)
			}
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/count, "ns/entry")
}

func benchStore(b *testing.B, count uint64) *logStore {
	b.Helper()
	s, err := openLogStore(segment.Options{Dir: filepath.Join(b.TempDir(), "log"), Group: 7}, 0, func(err error) { b.Error(err) })
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { s.Close(false) })
	for i := uint64(1); i <= count; i += 1024 {
		if err := s.StoreLogs(entries(i, i+1023, 1, 256)); err != nil {
			b.Fatal(err)
		}
	}
	return s
}

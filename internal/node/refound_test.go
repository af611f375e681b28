package node

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

func stoppedIn(t *testing.T, node string, partitions int) *Stopped {
	t.Helper()
	dir := t.TempDir()
	d, err := openDataDir(dir, identity{Node: node, Partitions: partitions, Members: map[string]string{"a": "a:1", "b": "b:1", "c": "c:1", "d": "d:1"}, Nonvoters: []string{"d"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	s, err := OpenStopped(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// TestRefoundingTakesTheLongestLogs checks that each partition gets the longest log and the highest
// term.
func TestRefoundingTakesTheLongestLogs(t *testing.T) {
	a, b := stoppedIn(t, "a", 3), stoppedIn(t, "b", 3)
	r, err := NewRefounding([]*Stopped{a, b}, [][]raftlog.End{
		{{Term: 5, LogTerm: 3, Last: 9}, {Term: 3, LogTerm: 3, Last: 9}, {Term: 3, LogTerm: 3, Last: 9}},
		{{Term: 4, LogTerm: 4, Last: 8}, {Term: 3, LogTerm: 3, Last: 8}, {Term: 3, LogTerm: 3, Last: 10}},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []Longest{{"b", raftlog.End{Term: 5, LogTerm: 4, Last: 8}}, {"a", raftlog.End{Term: 3, LogTerm: 3, Last: 9}}, {"b", raftlog.End{Term: 3, LogTerm: 3, Last: 10}}}
	for id := range want {
		if r.Ends[id] != want[id] {
			t.Errorf("partition %d: the end is %+v, want %+v", id, r.Ends[id], want[id])
		}
	}
	if len(r.Lost) != 1 || r.Lost[0] != "c" || r.From() != "a, b" {
		t.Errorf("lost is %q, from is %q", r.Lost, r.From())
	}
}

func TestRefoundingIsRefused(t *testing.T) {
	a := stoppedIn(t, "a", 3)
	ends := make([]raftlog.End, 3)
	for want, other := range map[string]*Stopped{
		"also belongs to node a":          stoppedIn(t, "a", 3),
		"with other members or partition": stoppedIn(t, "b", 2),
		"which has no vote":               stoppedIn(t, "d", 3),
	} {
		if _, err := NewRefounding([]*Stopped{a, other}, [][]raftlog.End{ends, ends[:other.Partitions]}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NewRefounding = %v, want %q", err, want)
		}
	}
}

// TestRefoundingAgain checks that an interrupted refounding can be repeated, although one directory
// already belongs to the new cluster.
func TestRefoundingAgain(t *testing.T) {
	a, b := stoppedIn(t, "a", 1), stoppedIn(t, "b", 1)
	ends := []raftlog.End{{Term: 3, LogTerm: 3, Last: 9}}
	alone, err := NewRefounding([]*Stopped{a}, [][]raftlog.End{ends})
	if err == nil {
		err = alone.Apply(t.TempDir())
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := openRegistry(vfs.OS, b.Dir, "b", b.Voters, 1, func() int { return 1 }); err != nil {
		t.Fatal(err)
	}
	both, err := NewRefounding([]*Stopped{a, b}, [][]raftlog.End{ends, ends})
	if err == nil {
		err = both.Apply(t.TempDir())
	}
	if err != nil {
		t.Fatal(err)
	}
	one, err1 := readLives(a)
	two, err2 := readLives(b)
	if err1 != nil || err2 != nil || one.Cluster != both.Cluster || two.Cluster != both.Cluster || one.Others["b"] != two.Life || one.Before != two.Before {
		t.Errorf("the lives are\n%+v, %v\n%+v, %v", one, err1, two, err2)
	}
	if err := (&registry{lives: one, voters: a.Voters, self: "a"}).admit("b", identityInfo{Life: "old", Cluster: one.Before}); err == nil || !strings.Contains(err.Error(), "founded anew") {
		t.Errorf("admit of a node of the lost cluster = %v", err)
	}
}

// TestRefoundingOnceMore refounds a cluster a second time. Once nodes have run in the new cluster,
// their directories belong only to that one. So the new directories can be used together, but not
// with one of the lost cluster that has turned up again.
func TestRefoundingOnceMore(t *testing.T) {
	a, lost := stoppedIn(t, "a", 1), stoppedIn(t, "c", 1)
	for _, s := range []*Stopped{a, lost} {
		if _, err := openRegistry(vfs.OS, s.Dir, s.Node, s.Voters, 1, func() int { return 1 }); err != nil {
			t.Fatal(err)
		}
	}
	ends := []raftlog.End{{Term: 3, LogTerm: 3, Last: 9}}
	first, err := NewRefounding([]*Stopped{a}, [][]raftlog.End{ends})
	if err != nil {
		t.Fatal(err)
	}
	seeds := t.TempDir()
	if err := first.Apply(seeds); err != nil {
		t.Fatal(err)
	}
	b, err := OpenStopped(filepath.Join(seeds, "b"))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	for _, s := range []*Stopped{a, b} {
		n := &Node{cfg: Config{FS: vfs.OS, Name: s.Node, DataDir: s.Dir, Members: s.identity.Members, Nonvoters: s.identity.Nonvoters, Partitions: 1}}
		if err := n.openRegistry(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := NewRefounding([]*Stopped{a, b}, [][]raftlog.End{ends, ends}); err != nil {
		t.Errorf("NewRefounding with two directories of the new cluster = %v", err)
	}
	if _, err := NewRefounding([]*Stopped{a, lost}, [][]raftlog.End{ends, ends}); err == nil || !strings.Contains(err.Error(), "different clusters") {
		t.Errorf("NewRefounding with a directory of the lost cluster = %v", err)
	}
}

// TestRefoundingMendsLives checks that a refounding replaces a damaged identity and keeps the data.
// A node that is alone cannot be rebuilt from others.
func TestRefoundingMendsLives(t *testing.T) {
	dir := t.TempDir()
	d, err := openDataDir(dir, identity{Node: "a", Partitions: 1, Members: map[string]string{"a": "a:1"}})
	if err == nil {
		err = errors.Join(d.close(), os.WriteFile(filepath.Join(dir, livesFile), []byte("{"), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	open := func() error {
		_, err := openRegistry(vfs.OS, dir, "a", []string{"a"}, 1, func() int { return 1 })
		return err
	}
	if err := open(); err == nil || !strings.Contains(err.Error(), "roomlog recover apply "+dir) {
		t.Errorf("openRegistry with a damaged file = %v", err)
	}
	a, err := OpenStopped(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	r, err := NewRefounding([]*Stopped{a}, [][]raftlog.End{{{Term: 3, LogTerm: 3, Last: 9}}})
	if err == nil {
		err = r.Apply(t.TempDir())
	}
	if err := errors.Join(err, open()); err != nil {
		t.Error(err)
	}
}

// TestRefoundingTellsTheOlderCopy: of two directories that do not belong together, the one with the newer messages is not
// the one to leave out.
func TestRefoundingTellsTheOlderCopy(t *testing.T) {
	a, b := stoppedIn(t, "a", 1), stoppedIn(t, "b", 1)
	known := func(s *Stopped, life string, others map[string]string) {
		r := &registry{fs: vfs.OS, path: filepath.Join(s.Dir, livesFile)}
		if err := r.change(func(l *lives) { *l = lives{Life: life, Cluster: "one", Known: true, Begun: true, Others: others} }); err != nil {
			t.Fatal(err)
		}
	}
	life := newLife()
	known(a, life, map[string]string{"b": newLife()}) // before the disk of b was replaced
	known(b, newLife(), map[string]string{"a": life})
	at := func(last raftlog.Index) []raftlog.End { return []raftlog.End{{Term: 3, LogTerm: 3, Last: last}} }
	for _, tt := range []struct {
		a, b raftlog.Index
		want string
	}{
		{5, 9, a.Dir + " is an older copy, from before node b got its present data directory"},
		{9, 5, b.Dir + ": node b has got another data directory since, as that of a says"},
		{9, 9, b.Dir + ": node b has got another data directory since, as that of a says"},
	} {
		if _, err := NewRefounding([]*Stopped{a, b}, [][]raftlog.End{at(tt.a), at(tt.b)}); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("logs to %d and %d: %v, want %q", tt.a, tt.b, err, tt.want)
		}
	}
}

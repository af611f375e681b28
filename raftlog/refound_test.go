package raftlog

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestElectable checks who could still be elected after a loss.
func TestElectable(t *testing.T) {
	replica := func(term Term, last Index, voters ...string) Remains {
		return Remains{End: End{LogTerm: term, Last: last}, Members: Members{Voters: voters}}
	}
	for _, tt := range []struct {
		name string
		left map[string]Remains
		want bool
	}{
		{name: "nothing is left"},
		{name: "one of three", left: map[string]Remains{"a": replica(2, 9, "a", "b", "c")}},
		{name: "two of three", left: map[string]Remains{"a": replica(2, 9, "a", "b", "c"), "b": replica(2, 8, "a", "b", "c")}, want: true},
		{name: "two of four", left: map[string]Remains{"a": replica(2, 9, "a", "b", "c", "d"), "b": replica(2, 8, "a", "b", "c", "d")}},
		{name: "the longest log has no vote, the other two have", left: map[string]Remains{
			"a": replica(2, 8, "a", "b", "c"), "b": replica(2, 8, "a", "b", "c"), "d": replica(2, 9, "a", "b", "c"),
		}, want: true},
		{name: "only those who were removed would agree", left: map[string]Remains{
			"a": replica(2, 8, "a", "b", "c"), "b": replica(2, 9, "b", "c", "d"),
		}},
		{name: "a copy that was left behind, and the only voter", left: map[string]Remains{
			"a": replica(2, 8, "a", "b", "c"), "d": replica(3, 4, "d"),
		}, want: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := Electable(tt.left); got != tt.want {
				t.Errorf("Electable = %v, want %v", got, tt.want)
			}
		})
	}
}

// remains reads what the nodes, which are down, have left.
func (g *growing) remains(revoke bool, names ...string) map[string]Remains {
	g.t.Helper()
	left := map[string]Remains{}
	for _, name := range names {
		r, err := Remaining(g.nodes[name].dir, 7, revoke)
		if err != nil {
			g.t.Fatalf("%s: %v", name, err)
		}
		left[name] = r
	}
	return left
}

// TestRefound loses three of five voters for good. The other two go on with everything that was on the
// longer log, also after an attempt that was taken back.
func TestRefound(t *testing.T) { simtest.Run(t, testRefound) }

func testRefound(t *testing.T) {
	g := newGrowing(t, 5, 5)
	g.publish("a")
	g.agree("a")
	g.kill("n2")
	g.publish("b")
	g.await("n1 to have it", func() bool { return g.nodes["n1"].machine.has("b") })
	for _, name := range []string{"n1", "n3", "n4", "n5"} {
		g.kill(name)
	}
	left := g.remains(false, "n1", "n2")
	if Electable(left) || !Electable(g.remains(false, g.names...)) {
		t.Fatalf("two of five can elect, or all cannot: %+v", left)
	}
	if !left["n1"].Beyond(left["n2"].End) || len(left["n1"].Members.Voters) != 5 {
		t.Fatalf("left is %+v", left)
	}
	stable := g.nodes["n1"].openTestStable(t)
	refound := func(term Term, voters ...string) {
		t.Helper()
		if err := Refound(g.nodes["n1"].dir, stable, 7, "n1", voters, term); err != nil {
			t.Fatal(err)
		}
	}
	refound(100, "n1")
	if alone := g.remains(false, "n1"); !Electable(alone) || alone["n1"].LogTerm != 100 {
		t.Errorf("after Refound n1 is %+v", alone)
	}
	if again := g.remains(true, "n1")["n1"]; !again.Revocable || again.End != left["n1"].End || !slices.Equal(again.Members.Voters, left["n1"].Members.Voters) {
		t.Errorf("without the new entry n1 is %+v, want %+v", again, left["n1"])
	}
	for range 2 { // the second time there is nothing to do
		if err := Revoke(g.nodes["n1"].dir, stable, 7); err != nil {
			t.Fatal(err)
		}
	}
	if got := g.remains(true, "n1")["n1"]; got.Revocable || got.End != left["n1"].End {
		t.Errorf("after Revoke n1 is %+v, want %+v", got, left["n1"])
	}
	refound(200, "n1", "n2")
	if err := stable.Close(); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"n2", "n1"} {
		g.joined[name] = true
		g.open(name)
	}
	g.publish("c")
	if got := fmt.Sprint(g.agree("c")); got != "[a b c]" {
		t.Errorf("the log holds %s", got)
	}
	if _, term := g.lead().group.Leader(); term <= 200 {
		t.Errorf("the leader has term %d", term)
	}
	g.kill("n1")
	g.kill("n2")
	if got := g.remains(true, "n1", "n2"); got["n1"].Revocable || !Electable(got) || len(got["n2"].Members.Voters) != 2 {
		t.Errorf("after the nodes have run they have %+v", got)
	}
}

// TestFound begins a group anew, with a first command.
func TestFound(t *testing.T) { simtest.Run(t, testFound) }

func testFound(t *testing.T) {
	g := makeGrowing(t, t.TempDir(), 1, 2)
	t.Cleanup(g.end)
	n := g.nodes["n1"]
	stable := n.openTestStable(t)
	for range 2 {
		if err := Found(n.dir, stable, 7, "n1", 50, []byte("first")); err != nil {
			t.Fatal(err)
		}
		if err := Found(n.dir, stable, 7, "n1", 51, nil); err == nil {
			t.Error("Found accepts a folder with a log")
		}
		if err := Leave(n.dir, stable, 7); err != nil {
			t.Fatal(err)
		}
	}
	if err := Found(n.dir, stable, 7, "n1", 52, nil); err != nil {
		t.Fatal(err)
	}
	if r := g.remains(true, "n1")["n1"]; !r.Revocable || r.Last != 0 {
		t.Errorf("a group that was founded empty has %+v", r)
	}
	if err := errors.Join(Revoke(n.dir, stable, 7), Found(n.dir, stable, 7, "n1", 53, []byte("first")), stable.Close()); err != nil {
		t.Fatal(err)
	}
	g.joined["n1"] = true
	g.open("n1")
	g.publish("a")
	if got := fmt.Sprint(g.agree("a")); got != "[first a]" {
		t.Errorf("the log holds %s", got)
	}
}

// TestRefoundAfterACrash cuts the power at any moment while the entry is written or taken back. The rest of
// the log must be there, and both can be repeated.
func TestRefoundAfterACrash(t *testing.T) {
	for _, size := range []int{100, 1500} { // with the second the log has several segments
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			disk := crashfs.New()
			cfg := &Config{ID: 7, Node: "a", Dir: "/g", FS: disk, SegmentBytes: 16 << 10, Stable: openTestStable(t, filepath.Join(t.TempDir(), "stable.db"))}
			store := func(log *logStore) error {
				first := configurationAt(1, 1, []string{"a", "b", "c"})
				return errors.Join(log.StoreLog(first), log.StoreLogs(entries(2, 30, 3, size)))
			}
			if err := offline(cfg, store); err != nil {
				t.Fatal(err)
			}
			begun := disk.Ops()
			if err := refound(cfg, []string{"a"}, 9); err != nil {
				t.Fatal(err)
			}
			written := disk.Ops()
			if err := revoke(cfg); err != nil {
				t.Fatal(err)
			}
			crashes, without, with := 0, 0, 0
			for crash := range disk.Crashes(crashfs.Explore{From: begun}) {
				crashes++
				after := *cfg
				after.FS = crash.FS()
				r, err := remaining(after.FS, "/g", 7, true)
				if err != nil || r.Last != 30 || r.LogTerm != 3 || len(r.Members.Voters) != 3 {
					t.Fatalf("%v: %+v, %v", crash, r, err)
				}
				if r.Revocable {
					with++
				} else {
					without++
				}
				if crash.After == written && !r.Revocable {
					t.Fatalf("%v: the entry is lost", crash)
				}
				if err := errors.Join(revoke(&after), refound(&after, []string{"a", "b"}, 12)); err != nil {
					t.Fatalf("%v: repeated: %v", crash, err)
				}
				r, err = remaining(after.FS, "/g", 7, false)
				if err != nil || r.Last != 31 || r.LogTerm != 12 || !slices.Equal(r.Members.Voters, []string{"a", "b"}) {
					t.Fatalf("%v: repeated: %+v, %v", crash, r, err)
				}
			}
			if with == 0 || without == 0 {
				t.Errorf("of %d crashes %d left the entry", crashes, with)
			}
		})
	}
}

// TestRemainingOfASnapshot reads replicas whose log begins after a snapshot, with and without entries.
func TestRemainingOfASnapshot(t *testing.T) {
	conf := raft.Configuration{Servers: []raft.Server{{ID: "a"}, {ID: "d"}}}
	cfg := &Config{ID: 7, Node: "a", Dir: "/g", FS: crashfs.New(), Stable: openTestStable(t, filepath.Join(t.TempDir(), "stable.db"))}
	g := newGroup(*cfg)
	if err := g.openStores(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(
		g.store.StoreLogs(entries(1, 20, 3, 10)), g.snaps.save(&snapshotHead{group: 7, index: 20, term: 3, conf: conf, confIndex: 15}, body("state")),
		g.store.Reset(25, 4), g.snaps.save(&snapshotHead{group: 7, index: 25, term: 4, conf: conf, confIndex: 15}, body("state")), g.store.Close(false),
	); err != nil {
		t.Fatal(err)
	}
	want := Remains{End: End{LogTerm: 4, Last: 25}, Members: Members{Index: 15, Voters: []string{"a", "d"}}}
	check := func(revoke, revocable bool) {
		t.Helper()
		r, err := remaining(cfg.FS, "/g", 7, revoke)
		if err != nil || r.End != want.End || r.Members.Index != want.Members.Index || !slices.Equal(r.Members.Voters, want.Members.Voters) || r.Revocable != revocable {
			t.Errorf("%+v, %v, want %+v", r, err, want)
		}
	}
	check(true, false)
	if err := refound(cfg, []string{"a"}, 8); err != nil {
		t.Fatal(err)
	}
	check(true, true)
	want = Remains{End: End{LogTerm: 8, Last: 26}, Members: Members{Index: 26, Voters: []string{"a"}}}
	check(false, false)
}

// TestOrdinaryChangeIsNotRevocable: a change of the members that a leader has written counts, though it is the
// last entry.
func TestOrdinaryChangeIsNotRevocable(t *testing.T) {
	cfg := &Config{ID: 7, Node: "a", Dir: "/g", FS: crashfs.New(), Stable: openTestStable(t, filepath.Join(t.TempDir(), "stable.db"))}
	err := offline(cfg, func(log *logStore) error {
		return errors.Join(log.StoreLogs(entries(1, 5, 3, 10)), log.StoreLog(configurationAt(6, 3, []string{"a", "b"})))
	})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := remaining(cfg.FS, "/g", 7, true); err != nil || r.Revocable || r.Last != 6 || len(r.Members.Voters) != 2 {
		t.Errorf("%+v, %v", r, err)
	}
}

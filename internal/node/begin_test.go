package node

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

func TestBegin(t *testing.T) {
	voters := []string{"a", "b", "c"}
	blank := func(life string) identityInfo { return identityInfo{Life: life, New: true} }
	// member returns a node of the cluster that these lives of a, b and c founded.
	member := func(life string, founders ...string) identityInfo {
		all := map[string]string{}
		for i, l := range founders {
			all[voters[i]] = l
		}
		return identityInfo{Life: life, Cluster: foundedBy(all), Lives: all}
	}
	founded := foundedBy(map[string]string{"a": "A", "b": "B", "c": "C"})
	before := foundedBy(map[string]string{"a": "A0", "b": "B", "c": "C"})
	const waitsForAll = "waits: a new cluster begins when all of its voters have answered: it waits for "
	for _, tt := range []struct {
		name string
		self string // default a
		told map[string]identityInfo
		want string
	}{
		{name: "alone", want: waitsForAll + "b, c"},
		{name: "one is missing", told: map[string]identityInfo{"b": blank("B")}, want: waitsForAll + "c"},
		{name: "one may still have data", told: map[string]identityInfo{"b": blank("B"), "c": {Life: "C", New: true, Rebuilds: true}}, want: waitsForAll + "c"},
		{name: "all are new", told: map[string]identityInfo{"b": blank("B"), "c": blank("C")}, want: "founds " + founded},
		{name: "another has founded it with this one", told: map[string]identityInfo{"b": member("B", "A", "B", "C")}, want: "founds " + founded},
		{name: "the disk was replaced", told: map[string]identityInfo{"b": member("B", "A0", "B", "C"), "c": member("C", "A0", "B", "C")}, want: "joins " + before},
		{name: "it was, and one is away", told: map[string]identityInfo{"b": member("B", "A0", "B", "C")},
			want: "waits: the data directory is empty while b has data: it waits for c, and is then rebuilt from a majority"},
		{name: "two disks were replaced", told: map[string]identityInfo{"b": member("B", "A0", "B", "C0"), "c": blank("C")}, want: "refused: a, c are empty, b is left"},
		{name: "a cluster of the version before", told: map[string]identityInfo{"b": {}, "c": {}}, want: "joins " + oldCluster(voters, 4)},
		{name: "half of it upgraded", told: map[string]identityInfo{"b": {}, "c": {Life: "C", Cluster: oldCluster(voters, 4)}}, want: "joins " + oldCluster(voters, 4)},
		{name: "who has no vote waits for all", self: "d", told: map[string]identityInfo{"a": blank("A"), "b": blank("B")}, want: waitsForAll + "c"},
		{name: "who has no vote founds nothing", self: "d", told: map[string]identityInfo{"a": blank("A"), "b": blank("B"), "c": blank("C")},
			want: "waits: a new cluster begins with its voters: it waits for them"},
		{name: "who has no vote comes later", self: "d", told: map[string]identityInfo{"b": member("B", "A", "B", "C")}, want: "founds " + founded},
		{name: "who has no vote has begun with them", told: map[string]identityInfo{"b": blank("B"), "c": blank("C"), "d": {Life: "D", Cluster: founded}}, want: "founds " + founded},
		{name: "only who has no vote has data", told: map[string]identityInfo{"b": blank("B"), "c": blank("C"), "d": {Life: "D", Cluster: before}},
			want: "error: the data directories of all voters are empty, but d, which has no vote, has the messages of a cluster"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			self := cmp.Or(tt.self, "a")
			b, err := begin(self, strings.ToUpper(self), voters, 4, tt.told)
			var got string
			lost, isLost := errors.AsType[*LostMajorityError](err)
			switch {
			case isLost:
				got = fmt.Sprintf("refused: %s are empty, %s is left", strings.Join(lost.Emptied, ", "), strings.Join(lost.Left, ", "))
			case err != nil:
				got, _, _ = strings.Cut("error: "+err.Error(), ".")
			case b.waits != "":
				got = "waits: " + b.waits
			case b.founds:
				got = "founds " + b.cluster
			default:
				got = "joins " + b.cluster
			}
			if got != tt.want {
				t.Errorf("begin = %s\nwant    %s", got, tt.want)
			}
		})
	}
}

// TestFoundersAgree checks that all founders compute the same cluster id and the same lives,
// whoever is first.
func TestFoundersAgree(t *testing.T) {
	lives := map[string]string{"a": "A", "b": "B", "c": "C"}
	voters := slices.Sorted(maps.Keys(lives))
	infos := map[string]identityInfo{}
	for _, v := range voters {
		infos[v] = identityInfo{Life: lives[v], New: true}
	}
	for _, v := range voters { // each one founds the cluster, and the next ones see that
		b, err := begin(v, lives[v], voters, 4, without(infos, v))
		if err != nil || !b.founds || b.cluster != foundedBy(lives) || !maps.Equal(b.others, without(lives, v)) {
			t.Errorf("%s: %+v, %v", v, b, err)
		}
		infos[v] = identityInfo{Life: lives[v], Cluster: b.cluster, Lives: lives}
	}
}

func openTestRegistry(t *testing.T, dir string, replicas int) *registry {
	t.Helper()
	r, err := openRegistry(vfs.OS, dir, "a", []string{"a", "b", "c"}, 4, func() int { return replicas })
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRegistry(t *testing.T) {
	dir := t.TempDir()
	r := openTestRegistry(t, dir, 0)
	if l := r.get(); len(l.Life) != 32 || l.Cluster != "" || l.Known || l.Begun {
		t.Errorf("the registry of a new directory is %+v", l)
	}
	b := identityInfo{Life: "B", Cluster: "x"}
	if err := r.admit("b", b); err != nil || len(r.get().Others) > 0 {
		t.Errorf("before the node belongs to a cluster, admit = %v, others are %v", err, r.get().Others)
	}
	if err := r.change(func(l *lives) { l.Cluster, l.Known = "x", true }); err != nil {
		t.Fatal(err)
	}
	admit := func(name, node string, told identityInfo, want string) {
		t.Helper()
		if err := r.admit(node, told); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", name, err, want)
		}
	}
	admit("met for the first time", "b", b, "")
	r = openTestRegistry(t, dir, 0) // a restart keeps the registry
	admit("again", "b", b, "")
	admit("another life", "b", identityInfo{Life: "B2", Cluster: "x"}, "start b once with --rebuild all")
	admit("another life, which is rebuilt", "b", identityInfo{Life: "B2", Cluster: "x", New: true}, "")
	admit("another cluster", "b", identityInfo{Life: "B", Cluster: "y"}, "belongs to another cluster")
	admit("the version before", "b", identityInfo{}, "")
	admit("who has no vote", "d", identityInfo{Life: "D", Cluster: "x"}, "")
	admit("who has no vote, with another disk", "d", identityInfo{Life: "D2", Cluster: "x"}, "")
	if err := r.claimed("b", identityInfo{Life: "B2", Cluster: "x"}); err != nil {
		t.Fatal(err)
	}
	r = openTestRegistry(t, dir, 0)
	admit("the new life", "b", identityInfo{Life: "B2", Cluster: "x"}, "")
	admit("the old one returns", "b", b, "has been replaced by another")
}

// TestNothingCanBeRemembered checks that a full disk neither keeps other nodes out nor ends this
// node.
func TestNothingCanBeRemembered(t *testing.T) {
	dir := t.TempDir()
	n := &Node{lives: openTestRegistry(t, dir, 4), log: slog.New(slog.DiscardHandler), failed: make(chan error, 1)}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	told, err := json.Marshal(identityInfo{Life: "B", Cluster: n.lives.get().Cluster})
	if err == nil {
		err = n.admit("b", told)
	}
	if err != nil {
		t.Errorf("admit = %v", err)
	}
	if n.onClaim("b", told) || len(n.failed) > 0 {
		t.Error("the node confirmed the claim or has failed")
	}
}

func TestRegistryOfTheVersionBefore(t *testing.T) {
	for _, tt := range []struct {
		replicas int
		begun    bool
	}{{4, true}, {3, false}} {
		l := openTestRegistry(t, t.TempDir(), tt.replicas).get()
		if l.Cluster != oldCluster([]string{"a", "b", "c"}, 4) || !l.Known || l.Begun != tt.begun {
			t.Errorf("with %d replicas the registry is %+v", tt.replicas, l)
		}
	}
}

// TestRegistryOfTheVersionBeforeInARebuild upgrades a node whose earlier version was interrupted.
// It had just removed all replicas to rebuild them.
func TestRegistryOfTheVersionBeforeInARebuild(t *testing.T) {
	n := &Node{cfg: Config{FS: vfs.OS, Name: "a", DataDir: t.TempDir(), Members: map[string]string{"a": "a:1", "b": "b:1", "c": "c:1"}, Partitions: 2}}
	n.data = &dataDir{fs: vfs.OS, path: n.cfg.DataDir}
	for id := range n.cfg.Partitions {
		if err := os.MkdirAll(n.data.partition(id), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(n.data.partition(id), "REBUILD"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.openRegistry(); err != nil {
		t.Fatal(err)
	}
	if l := n.lives.get(); l.Cluster != oldCluster(n.cfg.Voters(), 2) || !l.Joins || l.Known {
		t.Errorf("the registry is %+v", l)
	}
}

func TestRegistryIsNotWhatWasWritten(t *testing.T) {
	for content, want := range map[string]string{"{": "is damaged", `{"format":9,"life":"0123456789abcdef0123456789abcdef"}`: "has format 9"} {
		dir := t.TempDir()
		if err := writeDurably(vfs.OS, filepath.Join(dir, livesFile), []byte(content)); err != nil {
			t.Fatal(err)
		}
		if _, err := openRegistry(vfs.OS, dir, "a", []string{"a"}, 4, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", content, err, want)
		}
	}
}

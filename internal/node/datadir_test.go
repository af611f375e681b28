package node

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// TestDataDirOfOtherNonvoters checks that a data directory keeps its nonvoters, like its members.
func TestDataDirOfOtherNonvoters(t *testing.T) {
	members := map[string]string{"n1": "a:1", "n2": "a:2"}
	dir := t.TempDir()
	for _, step := range []struct {
		nonvoters []string
		fault     string
	}{
		{[]string{"n2"}, ""},
		{[]string{"n2"}, ""},
		{nil, "with these nonvoters: n2; the configuration says: none"},
		{[]string{"n1"}, "with these nonvoters: n2; the configuration says: n1"},
	} {
		d, err := openDataDir(dir, identity{Node: "n1", Partitions: 2, Members: members, Nonvoters: step.nonvoters})
		if err == nil {
			d.close()
		}
		if step.fault == "" && err != nil || step.fault != "" && (err == nil || !strings.Contains(err.Error(), step.fault)) {
			t.Errorf("openDataDir with the nonvoters %v = %v, want %q", step.nonvoters, err, step.fault)
		}
	}
}

// TestDataDirIsFreeAtOnce: a child process that is just being started has a copy of every open file.
func TestDataDirIsFreeAtOnce(t *testing.T) {
	path, want := t.TempDir(), identity{Node: "n1", Partitions: 1, Members: map[string]string{"n1": ""}}
	d, err := openDataDir(path, want)
	if err != nil {
		t.Fatal(err)
	}
	child, err := syscall.Dup(int(d.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(child)
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	if d, err = openDataDir(path, want); err != nil {
		t.Fatal(err)
	}
	d.close()
}

// TestFingerprint checks that nodes with different voters have different fingerprints. Such nodes
// do not connect to each other.
func TestFingerprint(t *testing.T) {
	members := map[string]string{"n1": "a:1", "n2": "a:2", "n3": "a:3", "n4": "a:4"}
	print := func(nonvoters ...string) string {
		return (&Node{cfg: Config{Partitions: 16, Members: members, Nonvoters: nonvoters}}).fingerprint()
	}
	if got := print(); got != "16/n1,n2,n3,n4" {
		t.Errorf("with four voters the fingerprint is %s", got)
	}
	if got := print("n4", "n3"); got != "16/n1,n2/n3,n4" || got != print("n3", "n4") || got == print("n3") {
		t.Errorf("with two voters the fingerprint is %s", got)
	}
}

func TestDataDirOfAnotherFormat(t *testing.T) {
	want := identity{Node: "n1", Partitions: 2, Members: map[string]string{"n1": "a:1"}}
	for format, words := range map[int][]string{
		1: {"has format 1", "a version before this one", "cannot convert", "stop all nodes", "not one alone"},
		5: {"has format 5", "reads and writes format 4", "or a later one"},
	} {
		dir := t.TempDir()
		d, err := openDataDir(dir, want)
		if err != nil {
			t.Fatal(err)
		}
		d.close()
		name := filepath.Join(dir, "node.json")
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		other := strings.Replace(string(data), `"format": 2`, fmt.Sprintf(`"format": %d`, format), 1)
		if other == string(data) {
			t.Fatalf("%s does not contain format 2", data)
		}
		if err := os.WriteFile(name, []byte(other), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err = openDataDir(dir, want)
		for _, w := range append(words, dir) {
			if err == nil || !strings.Contains(err.Error(), w) {
				t.Errorf("format %d: openDataDir = %v, want %q in it", format, err, w)
			}
		}
		if now, _ := os.ReadFile(name); string(now) != other {
			t.Errorf("format %d: node.json was changed", format)
		}
	}
}

// TestDataDirUpgrade checks that an upgraded directory still opens, with what it was created for.
func TestDataDirUpgrade(t *testing.T) {
	dir, want := t.TempDir(), identity{Node: "n1", Partitions: 2, Members: map[string]string{"n1": "a:1"}}
	for _, format := range []int{2, 3, 3} {
		d, err := openDataDir(dir, want)
		if err != nil {
			t.Fatal(err)
		}
		data, _ := os.ReadFile(filepath.Join(dir, "node.json"))
		if !strings.Contains(string(data), fmt.Sprintf(`"format": %d`, format)) {
			t.Errorf("want format %d in %s", format, data)
		}
		if err := d.upgrade(guardFormat); err != nil {
			t.Fatal(err)
		}
		d.close()
		s, err := OpenStopped(dir)
		if err != nil || s.Node != "n1" || s.Partitions != 2 {
			t.Fatalf("OpenStopped: %+v, %v", s, err)
		}
		s.Close()
	}
}

// mkdirs records the directories that were created durably.
type mkdirs struct {
	vfs.FS
	made []string
}

func (m *mkdirs) MkdirAll(dir string) error {
	m.made = append(m.made, dir)
	return m.FS.MkdirAll(dir)
}

// TestDataDirIsDurable checks that a new data directory survives a power cut.
func TestDataDirIsDurable(t *testing.T) {
	seen := &mkdirs{FS: vfs.OS}
	vfs.OS = seen
	defer func() { vfs.OS = seen.FS }()
	path := filepath.Join(t.TempDir(), "new", "data")
	d, err := openDataDir(path, identity{Node: "n1", Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	if want := []string{filepath.Join(path, "raft")}; !slices.Equal(seen.made, want) {
		t.Errorf("created durably: %q, want %q", seen.made, want)
	}
}

// A partition's feature level can rise while the cluster switches to dynamic membership. Each of the two upgrades the
// format, and the higher format must win.
func TestConcurrentUpgrades(t *testing.T) {
	for range 200 {
		d := &dataDir{fs: crashfs.New(), inMemory: true, path: "/data"}
		if err := d.open(identity{Node: "n1", Members: map[string]string{"n1": "n1:1"}}); err != nil {
			t.Fatal(err)
		}
		var upgrades sync.WaitGroup
		for _, format := range []int{guardFormat, managedFormat} {
			upgrades.Go(func() {
				if err := d.upgrade(format); err != nil {
					t.Errorf("upgrade(%d) = %v", format, err)
				}
			})
		}
		upgrades.Wait()
		if _, managed := known(d.fs, d.path); !managed {
			t.Fatalf("node.json does not have format %d", managedFormat)
		}
	}
}

package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// managedIn creates the data directory of a member that holds no partition.
func managedIn(t *testing.T, name, life string, s *control.State) *Stopped {
	t.Helper()
	dir := t.TempDir()
	d, err := openDataDir(dir, identity{Node: name, Partitions: s.Partitions})
	if err != nil {
		t.Fatal(err)
	}
	registry := &registry{fs: vfs.OS, path: dir + "/" + livesFile}
	err = errors.Join(d.close(), writeMembers(vfs.OS, dir, s), registry.change(func(l *lives) { *l = lives{Life: life, Cluster: s.Cluster, Known: true, Begun: true} }))
	if err != nil {
		t.Fatal(err)
	}
	stopped, err := OpenStopped(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopped.Close() })
	return stopped
}

// TestManagedRefoundingIsRefused names directories that do not belong together.
func TestManagedRefoundingIsRefused(t *testing.T) {
	life := func(name string) string { return strings.Repeat(name, 32) }
	state := func(version uint64, cluster string, names ...string) *control.State {
		s := &control.State{Version: version, Cluster: cluster, Partitions: 1, Groups: make([]control.Replicas, 1), Members: map[string]control.Member{}, Dead: map[string]string{life("9"): "c"}}
		for _, name := range names {
			s.Members[name] = control.Member{Life: life(name), Peer: name + ":1", State: control.Active, Reader: name == "d"}
		}
		return s
	}
	now := state(7, "one", "a", "b", "c", "d")
	a := managedIn(t, "a", life("a"), now)
	for _, tt := range []struct {
		name string
		left []*Stopped
		want string
	}{
		{"one node twice", []*Stopped{a, managedIn(t, "a", life("a"), now)}, "also belongs to node a"},
		{"another cluster", []*Stopped{a, managedIn(t, "b", life("b"), state(7, "two", "a", "b"))}, "different clusters"},
		{"fixed members", []*Stopped{a, stoppedIn(t, "b", 1)}, "but not by both"},
		{"removed since", []*Stopped{a, managedIn(t, "e", life("e"), state(5, "one", "a", "e"))}, "node e was removed from the cluster"},
		{"a disk that was replaced", []*Stopped{a, managedIn(t, "c", life("9"), state(5, "one", "a", "c"))}, "got another data directory"},
		{"members of one cluster", []*Stopped{managedIn(t, "d", life("d"), now), a}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, err := NewManagedRefounding(tt.left)
			if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) || tt.want == "" && err != nil {
				t.Fatalf("NewManagedRefounding = %v, want %q", err, tt.want)
			}
			if err != nil {
				return
			}
			if err := r.Apply(t.Context()); err != nil {
				t.Fatal(err)
			}
			s, err := readMembers(vfs.OS, a.Dir)
			if err != nil || s.Version <= 7+refoundVersions || len(s.Members) != 2 || s.Dead[life("a")] != "a" || s.Dead[life("b")] != "b" || s.Control.Voters[0] != "a" {
				t.Errorf("the new state is %+v, %v", s, err)
			}
		})
	}
}

package raftlog

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// segmentsOf returns the node's segments, oldest first.
func segmentsOf(t *testing.T, n *node) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(n.dir, logDir, "*.seg"))
	if err != nil || len(names) < 3 {
		t.Fatalf("%s has the segments %q, %v; the test needs three", n.name, names, err)
	}
	slices.Sort(names)
	return names
}

// rot flips a bit in the first record of a segment.
func rot(t *testing.T, name string) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var b [1]byte
	if _, err := f.ReadAt(b[:], 4096+60); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 4
	if _, err := f.WriteAt(b[:], 4096+60); err != nil {
		t.Fatal(err)
	}
}

// TestDamageFoundByTheStart damages a log that raft reads when it starts. Raft panics if it cannot
// read the log. This must become an error of this replica only.
func TestDamageFoundByTheStart(t *testing.T) { simtest.Run(t, testDamageFoundByTheStart) }

func testDamageFoundByTheStart(t *testing.T) {
	c := newSmallCluster(t, 1)
	n := c.leader()
	fill(c, "a", 3*smallSegment)
	c.kill("n1")
	rot(t, segmentsOf(t, n)[1])
	n.machine = &machine{events: c.events}
	stable := n.openTestStable(t)
	group, err := Open(c.config(n, stable))
	if err == nil {
		group.Close()
		t.Fatal("Open succeeded on a damaged log")
	}
	var damage *DamageError
	if !errors.As(err, &damage) || !strings.HasSuffix(damage.Path, ".seg") {
		t.Errorf("Open = %v, want a DamageError of a segment", err)
	}
}

// TestDamageFoundWhileRunning checks that a replica stops when it finds damage in its log. The
// other replicas go on.
func TestDamageFoundWhileRunning(t *testing.T) { simtest.Run(t, testDamageFoundWhileRunning) }

func testDamageFoundWhileRunning(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	c.change = func(cfg *Config) { cfg.SegmentBytes, cfg.RingBytes = smallSegment, 1 }
	t.Cleanup(c.end)
	for _, name := range c.names {
		c.open(name)
	}
	fill(c, "a", 3*smallSegment)
	c.publish("before")
	c.agree("before")
	n := c.leader()
	rot(t, segmentsOf(t, n)[0])
	if _, _, err := n.group.Read(1, 1<<20); err == nil {
		t.Error("Read returned a damaged entry")
	}
	c.await("the fence", func() bool { return n.group.Status().Fenced != "" })
	c.await("another leader", func() bool {
		return slices.ContainsFunc(c.others(n), func(o *node) bool { return o.group.Leading() })
	})
}

// TestDamagedReplicaStaysWhileNeeded: while another replica is away, the damaged one still counts for the
// majority. It hands over what it leads, and is fenced when the other is back and has everything.
func TestDamagedReplicaStaysWhileNeeded(t *testing.T) {
	simtest.Run(t, testDamagedReplicaStaysWhileNeeded)
}

func testDamagedReplicaStaysWhileNeeded(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	c.change = func(cfg *Config) {
		cfg.SegmentBytes, cfg.RingBytes = smallSegment, 1
		cfg.Ask = func(_ context.Context, name string) (PeerState, error) {
			if g := c.nodes[name].live.Load(); g != nil {
				return g.PeerState()
			}
			return PeerState{}, errCut
		}
	}
	t.Cleanup(c.end)
	for _, name := range c.names {
		c.open(name)
	}
	fill(c, "a", 3*smallSegment)
	n := c.handTo("n1")
	c.publish("before")
	c.agree("before")
	c.kill("n3")
	rot(t, segmentsOf(t, n)[0])
	if _, _, err := n.group.Read(1, 1<<20); err == nil {
		t.Error("Read returned a damaged entry")
	}
	c.await("a hand-over", func() bool { return c.nodes["n2"].group.Leading() })
	c.publish("with two of three")
	if st := n.group.Status(); st.Fenced != "" || st.Damaged == "" {
		t.Errorf("the others are no majority without the damaged replica, and its status is fenced %q, damaged %q", st.Fenced, st.Damaged)
	}
	c.open("n3")
	c.await("the fence", func() bool { return n.group.Status().Fenced != "" })
	c.publish("without it")
}

// TestFirstSegmentsLost checks that a log counts as damaged if it begins where no trim can have
// left it.
func TestFirstSegmentsLost(t *testing.T) {
	for _, tt := range []struct {
		name     string
		kept     []Index
		boundary uint64
		lost     bool
	}{
		{"no snapshot", nil, 0, false},
		{"trimmed to the oldest", []Index{10, 20}, 10, false},
		{"trimmed within a segment", []Index{10, 20}, 7, false},
		{"installed, the older not removed yet", []Index{10, 20}, 20, false},
		{"the front is gone", []Index{10, 20}, 15, true},
	} {
		if err := frontLost(tt.kept, "dir", tt.boundary); (err != nil) != tt.lost {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

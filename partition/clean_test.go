package partition

import (
	"slices"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog"
)

// TestSurplus lets a log grow. The number of snapshots stays limited, and the log can still be
// trimmed in steps that are small compared to its size.
func TestSurplus(t *testing.T) {
	c, snapshots := &chunks{}, []raftlog.Index(nil)
	check := func(all int) {
		t.Helper()
		n := len(snapshots)
		if n > maxSnapshots || snapshots[0] != 10 || snapshots[n-1] != c.last() || snapshots[n-newestSnapshots] != c.closed[all-newestSnapshots].to {
			t.Fatalf("of %d snapshots, these are kept: %v", all, snapshots)
		}
		bytes := c.bytesTo(snapshots)
		for i := 1; i < n; i++ {
			if gap := bytes[i] - bytes[i-1]; all > maxSnapshots && gap > bytes[n-1]/6 {
				t.Fatalf("%d bytes of %d are between the snapshot at %d and the previous one of %v, want at most a sixth", gap, bytes[n-1], snapshots[i], snapshots)
			}
		}
	}
	drop := func() {
		gone := c.surplus(snapshots)
		snapshots = slices.DeleteFunc(snapshots, func(at raftlog.Index) bool { return slices.Contains(gone, at) })
	}
	for i := 1; i <= 2000; i++ {
		c.closed = append(c.closed, chunk{to: raftlog.Index(10 * i), bytes: 1000})
		snapshots = append(snapshots, c.last())
		if drop(); i <= maxSnapshots && len(snapshots) != i {
			t.Fatalf("of %d snapshots, %d are kept, but retention needs each of them", i, len(snapshots))
		}
		if i >= newestSnapshots {
			check(i)
		}
	}
	// A directory from a version that kept all snapshots.
	snapshots = nil
	for _, ch := range c.closed {
		snapshots = append(snapshots, ch.to)
	}
	drop()
	check(2000)
}

// TestThin checks a replica without most of its snapshots. It starts, reads everything, and trims
// its log to the newest snapshot that the floor has passed.
func TestThin(t *testing.T) { simtest.Run(t, testThin) }

func testThin(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 100})
	pub, told := r.session(t, "anna")
	const all = maxSnapshots + 10
	var at []raftlog.Index
	for c := Counter(1); c <= all; c++ {
		send(t, pub, told, c, "lobby")
		at = append(at, r.checkpoint(t))
	}
	until(t, "some snapshots are removed", func() bool { return len(r.group.Snapshots()) == maxSnapshots })
	r.reopen(t)
	if got := r.readAll(t, "lobby", 1, 100); len(got) != all {
		t.Fatalf("the lobby has %d messages, want %d", len(got), all)
	}
	kept := r.group.Snapshots()
	gone := slices.IndexFunc(at, func(index raftlog.Index) bool { return !slices.Contains(kept, index) })
	r.trim(t, at[gone])
	until(t, "the log is trimmed", func() bool { return r.group.Snapshots()[0] == at[gone-1] })
	if first, _ := r.Head("lobby"); first != Seq(gone+2) {
		t.Errorf("the room begins at seq %d, want %d", first, gone+2)
	}
}

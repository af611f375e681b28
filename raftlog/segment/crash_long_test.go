//go:build long

package segment_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
)

// TestLongEverySyncIsNeeded leaves out the syncs of one purpose after another. For each line of code
// that syncs, a crash must then do harm, at least for one of its callers. This proves that the
// tests above find missing syncs, and that the log syncs no more than it must.
func TestLongEverySyncIsNeeded(t *testing.T) {
	t.Parallel()
	all, err := recordings()
	if err != nil {
		t.Fatal(err)
	}
	purposes := map[string]map[*run][]crashfs.Sync{}
	lines := map[string]string{}
	for _, r := range all {
		for _, s := range r.disk.Syncs() {
			if s.After < r.from {
				continue
			}
			kind := s.Kind()
			if purposes[kind] == nil {
				purposes[kind] = map[*run][]crashfs.Sync{}
			}
			purposes[kind][r] = append(purposes[kind][r], s)
			lines[kind], _, _ = strings.Cut(kind, " < ")
		}
	}
	harmed := map[string]bool{}
	for _, kind := range slices.Sorted(maps.Keys(purposes)) {
		var harm error
		tried := 0
		for _, r := range all {
			if syncs := purposes[kind][r]; len(syncs) > 0 && harm == nil {
				harm = r.crashes(without(syncs), func(*run, string) { tried++ })
			}
		}
		harmed[lines[kind]] = harmed[lines[kind]] || harm != nil
		if harm == nil {
			t.Logf("%d crashes without the sync of %s did no harm", tried, kind)
		} else {
			t.Logf("harm after %d crashes without the sync of %s: %.300v", tried, kind, harm)
		}
	}
	for _, line := range slices.Sorted(maps.Keys(harmed)) {
		if !harmed[line] {
			t.Errorf("the sync of %s is not needed: without it no crash does harm", line)
		}
	}
}

// without explores crashes as if these syncs had not been called.
func without(syncs []crashfs.Sync) crashfs.Explore {
	left := map[int]bool{}
	for _, s := range syncs {
		left[s.N] = true
	}
	return crashfs.Explore{
		From:   syncs[0].After,
		Ignore: func(s crashfs.Sync) bool { return left[s.N] },
	}
}

// TestLongCrashAgain cuts the power while the log recovers from a crash or a kill, and while it is used
// afterwards.
func TestLongCrashAgain(t *testing.T) {
	t.Parallel()
	all, err := recordings()
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range all[len(crashScripts):] {
		if err := r.crashes(crashfs.Explore{Exhaustive: 3, Samples: 2 * thorough}, func(*run, string) {}); err != nil {
			t.Fatalf("after a recovery with the operations\n%s\n%v", strings.Join(r.disk.Trace()[r.from:], "\n"), err)
		}
	}
}

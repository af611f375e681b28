//go:build long

package simulator

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
)

func TestLongSimulator(t *testing.T) {
	binary, err := Build(t.Context(), t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	run := func(t *testing.T, seed uint64, trace bool) (dir string, r *Result) {
		dir = t.TempDir()
		r, err := binary.Run(t.Context(), Options{Seed: seed, Dir: dir, Trace: trace})
		if err != nil {
			t.Fatalf("no verdict: %v\nTo repeat it, run: make simulate SEED=%d", err, seed)
		}
		if r.Verdict.Outcome != check.Valid {
			t.Fatalf("%v\nTo repeat it, run: make simulate SEED=%d", r, seed)
		}
		return dir, r
	}
	t.Run("the first seeds are valid and use every fault", func(t *testing.T) {
		t.Parallel()
		const minSeeds, maxSeeds = 6, 40
		var unused []string
		for _, f := range allFaults {
			unused = append(unused, f.name)
		}
		for seed := uint64(1); seed <= minSeeds || len(unused) > 0; seed++ {
			if seed > maxSeeds {
				t.Fatalf("these faults never took effect: %v", unused)
			}
			_, r := run(t, seed, false)
			t.Logf("seed %d: %v", seed, r)
			unused = slices.DeleteFunc(unused, func(name string) bool { return r.Faults[name] > 0 })
		}
	})
	t.Run("a seed repeats exactly", func(t *testing.T) {
		t.Parallel()
		const seed = 5
		first, traced := run(t, seed, true)
		second, _ := run(t, seed, true)
		for _, name := range []string{PacketsFile, HistoryFile, LogFile} {
			compareLines(t, filepath.Join(first, name), filepath.Join(second, name))
		}
		if _, untraced := run(t, seed, false); untraced.Checksum != traced.Checksum {
			t.Errorf("tracing changes the run:\n%v\n%v", traced, untraced)
		}
	})
}

// heapAddress matches the pointers that hashicorp/raft prints in one of its debug messages.
var heapAddress = regexp.MustCompile(`=0x[0-9a-f]{8,}`)

func compareLines(t *testing.T, a, b string) {
	t.Helper()
	var lines [2][][]byte
	for i, path := range []string{a, b} {
		text, err := os.ReadFile(path)
		if lines[i] = bytes.Split(heapAddress.ReplaceAll(text, nil), []byte("\n")); err != nil || len(lines[i]) < 100 {
			t.Fatalf("%s has %d lines: %v", path, len(lines[i]), err)
		}
	}
	for i := range min(len(lines[0]), len(lines[1])) { // If one file is shorter, its last line, which is empty, differs.
		if !bytes.Equal(lines[0][i], lines[1][i]) {
			t.Errorf("%s differs between two runs at line %d:\n%s\n%s", filepath.Base(a), i+1, lines[0][i], lines[1][i])
			return
		}
	}
}

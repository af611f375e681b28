//go:build long

package simulator

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
)

// fixedSeeds include static and dynamic membership, three and five nodes, and retention.
var fixedSeeds = []uint64{1, 2, 3, 4, 5, 6}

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
	for _, seed := range fixedSeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			_, r := run(t, seed, false)
			t.Log(r)
		})
	}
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

func compareLines(t *testing.T, a, b string) {
	t.Helper()
	var lines [2][][]byte
	for i, path := range []string{a, b} {
		text, err := os.ReadFile(path)
		if lines[i] = bytes.Split(text, []byte("\n")); err != nil || len(lines[i]) < 100 {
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

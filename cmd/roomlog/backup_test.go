package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestBackupCommands backs up a cluster twice, loses it, and restores it with the commands of its operator.
func TestBackupCommands(t *testing.T) { simtest.Run(t, testBackupCommands) }

func testBackupCommands(t *testing.T) {
	c := startCluster(t, 3, 2)
	to := filepath.Join(t.TempDir(), "backup")
	backup := func(code int, words string, args ...string) {
		t.Helper()
		got := c.run(t, append([]string{"backup"}, args...)...)
		if got.code != code || !strings.Contains(got.stdout+got.stderr, words) {
			t.Errorf("backup %q: %+v, want exit code %d and %q", args, got, code, words)
		}
	}
	p := c.Client("p")
	for _, payload := range []string{"one", "two"} {
		if _, err := p.Publish(t.Context(), "lobby", []byte(payload)); err != nil {
			t.Fatal(err)
		}
		backup(0, "PARTITION  FROM  LAST  NEW  STATE\n0          n", "--to", to)
		for id, room := range []string{"b", "a"} { // Each partition begins a term without a message.
			c.HandOver(id, c.Names()[(slices.Index(c.Names(), c.Leader(room))+1)%3])
		}
	}
	backup(2, "--to is missing")
	backup(2, "use a number of bytes", "--to", to, "--rate", "fast")
	backup(2, "is not a backup: name an empty folder", "--to", c.dirs["n1"])
	p.Close()
	for _, name := range c.Names() {
		c.Kill(name)
		if err := os.RemoveAll(c.dirs[name]); err != nil {
			t.Fatal(err)
		}
	}

	// A backup without a partition, and a damaged one.
	part, bad := filepath.Join(t.TempDir(), "part"), filepath.Join(t.TempDir(), "bad")
	for _, dir := range []string{part, bad} {
		if err := os.CopyFS(dir, os.DirFS(to)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(part, "raft", "p0001")); err != nil {
		t.Fatal(err)
	}
	segments, _ := filepath.Glob(filepath.Join(bad, "raft", "p0000", "log", "*.seg"))
	f, err := os.OpenFile(segments[0], os.O_RDWR, 0)
	if err == nil {
		_, err = f.WriteAt([]byte("x"), 4096+40)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}

	restore := []string{"restore", to, "--node", "n1", "--data", c.dirs["n1"], "--peer", c.PeerAddr("n1")}
	for _, tt := range []struct {
		code  int
		words string
		args  []string
	}{
		{0, "no fault found", []string{"verify", to}},
		{1, "is a backup: \"roomlog restore\" makes a cluster of it", []string{"recover", "apply", to, "--out", c.dirs["n2"]}},
		{1, "is a backup: \"roomlog restore\" makes a cluster of it", []string{"recover", "plan", to}},
		{2, "no node's data directory", []string{"restore", t.TempDir(), "--data", c.dirs["n1"]}},
		{2, "the new data directory is missing", []string{"restore", to}},
		{1, bad + " is damaged: ", []string{"restore", bad, "--data", c.dirs["n1"]}},
		{1, " lacks partitions 1, ", []string{"restore", part, "--data", c.dirs["n1"]}},
		{0, "start it with its data directory", []string{"restore", part, "--data", c.dirs["n3"], "--empty-partitions"}},
		{0, "n1: start it with its data directory " + c.dirs["n1"] + "\n", restore},
		{1, "has data already", restore},
		{1, "is not a backup", []string{"restore", c.dirs["n1"], "--data", c.dirs["n2"]}},
	} {
		if got := run(t, nil, tt.args...); got.code != tt.code || !strings.Contains(got.stdout+got.stderr, tt.words) {
			t.Errorf("%q: %+v, want exit code %d and %q", tt.args, got, tt.code, tt.words)
		}
	}
	if err := os.RemoveAll(c.dirs["n3"]); err != nil {
		t.Fatal(err)
	}
	for _, name := range c.Names() {
		c.Run(name)
	}
	c.WaitReady()
	if r, err := c.Client("").Publish(t.Context(), "lobby", []byte("three")); err != nil || r.Seq != 3 {
		t.Errorf("the next message is %+v, %v", r, err)
	}
	backup(2, "is a backup of another cluster", "--to", to)
	backup(0, "PARTITION", "--to", filepath.Join(t.TempDir(), "next"), "--rate", "64KiB")
}

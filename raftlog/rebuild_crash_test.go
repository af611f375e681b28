package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// TestRebuildAfterACrash crashes a replica at each step of a rebuild. Afterwards the replica is
// unchanged, or it is rebuilt.
func TestRebuildAfterACrash(t *testing.T) { simtest.Run(t, testRebuildAfterACrash) }

func testRebuildAfterACrash(t *testing.T) {
	r := newRebuilds(t)
	r.heartbeat = 50 * time.Millisecond
	for step := 0; ; step++ {
		acked := fmt.Sprintf("acked before %d", step)
		r.publish(acked)
		r.stop("n2")
		crash := &crashFS{FS: crashfs.NoSync, left: step}
		failed := r.rebuildUntil("n2", crash)
		if !failed {
			if step < 10 {
				t.Errorf("the rebuild took only %d steps", step)
			}
			break
		}
		n2 := r.nodes["n2"]
		names, err := os.ReadDir(filepath.Join(n2.dir, logDir))
		if held, _ := n2.openTestStable(t).group(7).exists(); marked(n2).Phase == "" && (err != nil || len(names) == 0 || !held) {
			t.Fatalf("a crash at step %d left no marker, but only a part of the replica", step)
		}
		r.start("n2")
		r.awaitRebuilt(n2)
		r.await("the entry at n2, "+acked, func() bool { return n2.machine.has(acked) })
	}
	r.publish("after")
	r.agree("after")
	r.sameLogs()
}

// rebuildUntil rebuilds a node until the rebuild is done or the file system fails. A failure ends
// the node's process.
func (r *rebuilds) rebuildUntil(name string, crash *crashFS) (failed bool) {
	n := r.nodes[name]
	r.change[name] = func(cfg *Config) { cfg.Rebuild, cfg.FS = true, crash }
	defer delete(r.change, name)
	n.machine = &machine{events: r.events}
	r.net.set(func() { r.net.up[name] = true })
	stable, err := n.openStable()
	if err != nil {
		r.t.Fatalf("%v", err)
	}
	n.stable = stable
	if n.group, err = Open(r.config(n, stable)); err != nil {
		n.group = nil
		if !errors.Is(err, errCrash) {
			r.t.Fatalf("%v", err)
		}
		r.net.set(func() { r.net.up[name] = false })
		if err := stable.Close(); err != nil {
			r.t.Errorf("%v", err)
		}
		return true
	}
	r.await("a crash or the end", func() bool { return len(r.fatals()) > 0 || !n.group.Status().Rebuilding })
	crash.mend() // so that open files can be closed
	for _, err := range r.fatals() {
		failed = true
		if !errors.Is(err, errCrash) {
			r.t.Errorf("Fatal was called: %v", err)
		}
	}
	if failed {
		r.stop(name)
		r.forgive()
	}
	return failed
}

var errCrash = errors.New("crash")

// crashFS fails for good after a number of steps. A step is a change in a directory.
type crashFS struct {
	vfs.FS
	mu   sync.Mutex
	left int
	dead bool
}

func (c *crashFS) step() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left--; c.left < 0 || c.dead {
		c.dead = true
		return errCrash
	}
	return nil
}

func (c *crashFS) mend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left, c.dead = 1<<30, false
}

func (c *crashFS) Create(name string) (vfs.File, error) {
	if strings.Contains(name, rebuildFile) {
		if err := c.step(); err != nil {
			return nil, err
		}
	}
	return c.FS.Create(name)
}

func (c *crashFS) Rename(from, to string) error {
	return c.stepped(func() error { return c.FS.Rename(from, to) })
}

func (c *crashFS) Remove(name string) error {
	if _, err := os.Stat(name); err != nil {
		return c.FS.Remove(name)
	}
	return c.stepped(func() error { return c.FS.Remove(name) })
}

func (c *crashFS) SyncDir(dir string) error {
	return c.stepped(func() error { return c.FS.SyncDir(dir) })
}

func (c *crashFS) stepped(f func() error) error {
	if err := c.step(); err != nil {
		return err
	}
	return f()
}

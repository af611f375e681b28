//go:build real

package raftlog

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// hangingFS hangs while it removes a file of the log.
type hangingFS struct {
	vfs.FS
	gate *gate
}

func (f hangingFS) Remove(name string) error {
	if filepath.Base(filepath.Dir(name)) == logDir {
		f.gate.pass()
	}
	return f.FS.Remove(name)
}

func (f hangingFS) Rename(from, to string) error {
	if filepath.Base(filepath.Dir(from)) == logDir {
		f.gate.pass()
	}
	return f.FS.Rename(from, to)
}

// TestRealLeaderWhoseTrimHangsIsReplaced: a disk that hangs while the log is trimmed holds up the next write, too.
// That write waits for the log's mutex, which would stop virtual time.
func TestRealLeaderWhoseTrimHangsIsReplaced(t *testing.T) {
	t.Parallel()
	c := makeCluster(t, t.TempDir(), 3)
	hangs := map[string]*gate{}
	c.change = func(cfg *Config) {
		cfg.SegmentBytes = smallSegment
		cfg.FS = hangingFS{crashfs.NoSync, hangs[cfg.Node]}
	}
	t.Cleanup(c.end)
	for _, name := range c.names {
		hangs[name] = &gate{}
		c.open(name)
	}
	leader := c.handTo("n1")
	for range 8 {
		c.publish(strings.Repeat(".", smallSegment/2))
	}
	applied := leader.group.Applied()
	if err := leader.group.SaveSnapshot(applied, leader.machine.write(applied)); err != nil {
		t.Fatal(err)
	}
	hangs["n1"].shut()
	trimmed := make(chan error, 1)
	go func() { trimmed <- leader.group.Trim(applied) }()
	c.await("the trim to hang", hangs["n1"].holds)
	leader.group.Propose([]byte("x"))
	c.await("another node to lead", func() bool {
		return slices.ContainsFunc(c.others(leader), func(n *node) bool { return n.group.Leading() })
	})
	hangs["n1"].open()
	if err := <-trimmed; err != nil {
		t.Error(err)
	}
	c.forgive() // its process may have been told to end
	c.publish("after")
	c.agree("after")
}

package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestOSOutlastsAShortage lets the process open no file for a second. Every call that opens one must wait for that to
// pass. The limit is the whole process's, so the test is not parallel.
func TestOSOutlastsAShortage(t *testing.T) {
	dir := t.TempDir()
	old := filepath.Join(dir, "old")
	var limit syscall.Rlimit
	if err := errors.Join(os.WriteFile(old, nil, 0o600), syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit)); err != nil {
		t.Fatal(err)
	}
	permit := func(files uint64) {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: limit.Max}); err != nil {
			t.Error(err)
		}
	}
	closed := func(f File, err error) error {
		if err != nil {
			return err
		}
		return f.Close()
	}
	for name, call := range map[string]func() error{
		"Create":   func() error { return closed(OS.Create(filepath.Join(dir, "new"))) },
		"Open":     func() error { return closed(OS.Open(old)) },
		"List":     func() error { _, err := OS.List(dir); return err },
		"SyncDir":  func() error { return OS.SyncDir(dir) },
		"MkdirAll": func() error { return OS.MkdirAll(filepath.Join(dir, "folder")) }, // it opens the parent to sync it
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			permit(0)
			defer permit(limit.Cur)
			defer time.AfterFunc(time.Second, func() { permit(limit.Cur) }).Stop()
			if err := call(); err != nil || time.Since(began) < time.Second {
				t.Errorf("%s = %v after %v, want nil after a second", name, err, time.Since(began))
			}
		})
	}
}

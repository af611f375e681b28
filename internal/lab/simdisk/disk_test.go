package simdisk

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func write(f vfs.File, text string) error {
	_, err := f.WriteAt([]byte(text), 0)
	return err
}

// create returns a file whose name and content are durable.
func create(t *testing.T, d *Disk, name, text string) vfs.File {
	t.Helper()
	fsys := d.Mount()
	must(t, fsys.MkdirAll(filepath.Dir(name)))
	f, err := fsys.Create(name)
	must(t, err)
	must(t, write(f, text), f.Sync(), fsys.SyncDir(filepath.Dir(name)))
	return f
}

func read(t *testing.T, d *Disk, name string) string {
	t.Helper()
	data, err := vfs.ReadFile(d.Mount(), name, 100)
	must(t, err)
	return string(data)
}

// A kill keeps what was written, a later power cut may still lose it, and the killed process changes nothing.
func TestKillAndPowerCut(t *testing.T) {
	found := map[string]int{}
	for seed := range uint64(40) {
		d := New()
		f := create(t, d, "/a", "synced")
		must(t, write(f, "cached"))
		d.Kill()
		must(t, write(f, "zombie"), f.Sync())
		if got := read(t, d, "/a"); got != "cached" {
			t.Fatalf("after a kill the file holds %q, want cached", got)
		}
		d.PowerCut(rand.New(rand.NewPCG(seed, 0)))
		found[read(t, d, "/a")]++
	}
	if len(found) != 2 || found["synced"] == 0 || found["cached"] == 0 {
		t.Errorf("power cuts left %v, want both synced and cached, and nothing else", found)
	}
}

func TestFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New()
		f, stable := create(t, d, "/log", "1234"), create(t, d, "/stable.db", "1234")

		d.SetSyncTime(time.Second)
		began := time.Now()
		must(t, f.Sync())
		if took := time.Since(began); took < time.Second || took >= 2*time.Second {
			t.Errorf("a sync took %v, want 1s to 2s", took)
		}

		d.SetFree(0)
		if err := write(f, "12345"); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("extending a file on a full disk = %v, want ENOSPC", err)
		}
		must(t, write(f, "4321"), write(stable, "12345"))

		d.SetSyncError(true)
		if err := f.Sync(); !errors.Is(err, syscall.EIO) {
			t.Errorf("Sync = %v, want EIO", err)
		}
		must(t, stable.Sync())
	})
}

func TestExportAndWipe(t *testing.T) {
	d, dir := New(), filepath.Join(t.TempDir(), "copy")
	create(t, d, "/data/raft/log", "entries")
	must(t, d.Export("/data", dir))
	if got, err := os.ReadFile(filepath.Join(dir, "raft", "log")); string(got) != "entries" {
		t.Errorf("the copy holds %q, %v", got, err)
	}
	d.Wipe()
	if names, err := d.Mount().List("/"); len(names) > 0 || err != nil {
		t.Errorf("a wiped disk holds %v, %v", names, err)
	}
}

package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// backup makes a backup of a node's replica, and returns how many bytes were sent.
func (c *cluster) backup(d BackupDir, from string) (have Backed, sent int) {
	c.t.Helper()
	have, err := d.Held()
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	var way bytes.Buffer
	if err := c.nodes[from].group.Backup(context.Background(), have, &way); err != nil {
		c.t.Fatalf("%v", err)
	}
	sent = way.Len()
	if have.Last == 0 {
		_, err := d.Receive(bytes.NewReader(way.Bytes()[:sent-1]), nil)
		if part, _ := d.IsPart(); err == nil || !part {
			c.t.Errorf("without its end a first copy counts as whole: %v", err)
		}
	}
	// A way that ends early leaves a whole backup with a part of it.
	if _, err := d.Receive(bytes.NewReader(way.Bytes()[:sent/2]), nil); err == nil {
		c.t.Errorf("half of what was sent is taken for all")
	}
	if have, err = d.Held(); err != nil {
		c.t.Fatalf("%v", err)
	}
	way.Reset()
	if err := c.nodes[from].group.Backup(context.Background(), have, &way); err != nil {
		c.t.Fatalf("%v", err)
	}
	if have, err = d.Receive(&way, nil); err != nil {
		c.t.Fatalf("%v", err)
	}
	if _, err := Verify(Verification{Dir: d.Dir, ID: 7}); err != nil {
		c.t.Errorf("%v", err)
	}
	if part, err := d.IsPart(); part || err != nil {
		c.t.Errorf("a whole copy counts as a part: %v, %v", part, err)
	}
	return have, sent
}

// keepsOld checks that a backup whose next entries are gone keeps what it has if it cannot be marked as a part.
func (c *cluster) keepsOld(d BackupDir, from string) {
	c.t.Helper()
	obstacle := filepath.Join(d.part(), "file")
	before, err := d.Held()
	var way bytes.Buffer
	if err = errors.Join(err, os.MkdirAll(obstacle, 0o700), c.nodes[from].group.Backup(context.Background(), before, &way)); err != nil {
		c.t.Fatalf("%v", err)
	}
	if _, err := d.Receive(&way, nil); err == nil {
		c.t.Errorf("the backup begins anew although it cannot say so")
	}
	if after, err := d.Held(); after != before || err != nil {
		c.t.Errorf("the backup had %+v, and has %+v, %v", before, after, err)
	}
	if err := os.RemoveAll(d.part()); err != nil {
		c.t.Fatalf("%v", err)
	}
}

// TestBackup makes a backup again and again, while the log grows and is trimmed, and founds the group anew from it.
func TestBackup(t *testing.T) { simtest.Run(t, testBackup) }

func testBackup(t *testing.T) {
	c := newSmallCluster(t, 3)
	d := BackupDir{Dir: filepath.Join(t.TempDir(), "backup"), Group: 7, segmentBytes: smallSegment}
	c.publish("a")
	c.agree(fill(c, "b", smallSegment))
	first, all := c.backup(d, "n1")
	c.publish("c")
	c.agree("c")
	second, more := c.backup(d, "n2") // any replica will do
	if second.Last <= first.Last || more > all/4 {
		t.Errorf("%+v was made from %+v with %d bytes, the first with %d", second, first, more, all)
	}

	// The log is trimmed, and the backup follows.
	fill(c, "d", 3*smallSegment)
	floor := c.saveAll()
	fill(c, "e", smallSegment)
	c.backup(d, "n1")
	c.trimAll(floor)
	newest := c.saveAll()
	if have, _ := c.backup(d, "n1"); have.Oldest != floor || have.Newest != newest {
		t.Errorf("the backup has the snapshots %d and %d, want %d and %d", have.Oldest, have.Newest, floor, newest)
	}
	if v, err := Verify(Verification{Dir: d.Dir, ID: 7}); err != nil || v.Log.BoundaryIndex == 0 {
		t.Errorf("the backup was not trimmed: %+v, %v", v, err)
	}
	if spares, _ := filepath.Glob(filepath.Join(d.Dir, "log", "*.free")); spares != nil {
		t.Errorf("trimmed messages are still in %q", spares)
	}

	// What it needs next is gone.
	fill(c, "f", 3*smallSegment)
	floor = c.saveAll()
	c.trimAll(floor)
	c.publish("g")
	c.agree("g")
	c.keepsOld(d, "n3")
	have, _ := c.backup(d, "n3")
	if have.Oldest != floor || have.Last != c.nodes["n3"].group.Status().Applied {
		t.Errorf("the backup is %+v", have)
	}
	ahead := have
	ahead.Last += 100
	other := have
	other.Term++
	relived := have // the same term, from older copies of the disks
	relived.Sum++
	for _, foreign := range []Backed{ahead, other, relived} {
		if err := c.nodes["n1"].group.Backup(t.Context(), foreign, new(bytes.Buffer)); !errors.Is(err, ErrOtherPast) {
			t.Errorf("a backup of another cluster is continued: %v", err)
		}
	}

	want := fmt.Sprint(c.agree("g"))
	for _, name := range c.names {
		c.kill(name)
	}
	c.nodes["n1"].dir = d.Dir
	stable := c.nodes["n1"].openTestStable(t)
	if err := d.Settle(stable); err != nil {
		t.Fatal(err)
	}
	if err := Refound(d.Dir, stable, 7, "n1", []string{"n1"}, have.Term+1); err != nil {
		t.Fatal(err)
	}
	if err := stable.Close(); err != nil {
		t.Fatal(err)
	}
	c.change = func(cfg *Config) { cfg.Voters = nil }
	c.open("n1")
	if got := fmt.Sprint(c.agree("g")); got != want {
		t.Errorf("restored is %s, want %s", got, want)
	}
	c.publish("h")
}

// TestBackupWhileSnapshotsGo: a copy may take hours, and the snapshots that there were at its beginning be gone.
func TestBackupWhileSnapshotsGo(t *testing.T) { simtest.Run(t, testBackupWhileSnapshotsGo) }

func testBackupWhileSnapshotsGo(t *testing.T) {
	c := newSmallCluster(t, 1)
	c.publish("a")
	older := c.saveAll()
	c.publish("b")
	newest := c.saveAll()
	drop := sync.OnceValue(func() error {
		c.publish("c")
		c.saveAll()
		return c.nodes["n1"].group.DropSnapshots([]Index{newest})
	})
	var way bytes.Buffer
	during := writerFunc(func(b []byte) (int, error) {
		if err := drop(); err != nil {
			return 0, err
		}
		return way.Write(b)
	})
	if err := c.nodes["n1"].group.Backup(t.Context(), Backed{}, during); err != nil {
		t.Fatal(err)
	}
	d := BackupDir{Dir: filepath.Join(t.TempDir(), "backup"), Group: 7, segmentBytes: smallSegment}
	if have, err := d.Receive(&way, nil); err != nil || have.Newest != older {
		t.Errorf("the backup is %+v, %v, want the snapshot at %d", have, err, older)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

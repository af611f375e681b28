//go:build linux && real

package clustertest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/faultfs"
)

// powerCutDisks promise only what POSIX promises: an fsync of a file makes its data durable, and
// only an fsync of the directory makes its name durable.
var powerCutDisks = faultfs.Options{}

// wait sleeps for a random time, so that the next step happens at any moment.
func (d *onDisks) wait(most time.Duration) { <-time.After(time.Duration(d.rng.Int64N(int64(most)))) }

// chance returns the chance with which unsynced data survives.
func (d *onDisks) chance() float64 { return []float64{0, 0.5, 0.9}[d.rng.IntN(3)] }

// smallFiles makes segments roll, checkpoints happen and old messages expire all the time.
var smallFiles = map[string]string{"segment-bytes": "1MiB", "retention-bytes": "4MiB", "log-level": "info"}

// moment is a kind of storage operation that a power cut interrupts.
type moment struct {
	name   string
	ops    faultfs.Op
	folder string // of a partition
}

const allChanges = faultfs.Writes | faultfs.Syncs | faultfs.DirSyncs | faultfs.Names

var moments = []moment{
	{"any", 0, ""},
	{"a segment comes or goes", faultfs.Names | faultfs.DirSyncs, "/log"},
	{"a snapshot is written or removed", allChanges, "/snapshots"},
	{"entries are written", faultfs.Writes | faultfs.Syncs, "/log"},
	{"an index of rooms is written or removed", allChanges, "/rooms"},
}

// arm makes one of the next operations of this kind hang on a random disk. So nothing that depends
// on the operation has happened when the power is cut.
func (d *onDisks) arm(m moment) *faultfs.Injected {
	var skip atomic.Int64
	skip.Store(d.rng.Int64N(8))
	return d.disks[d.rng.IntN(len(d.disks))].Inject(faultfs.Fault{
		Ops: m.ops, Times: 1, Stall: faultfs.UntilOff,
		Match: func(path string) bool {
			return strings.Contains(path+"/", m.folder+"/") && skip.Add(-1) < 0
		},
	})
}

// cutAt cuts the power at the moment. It waits for the moment for at most most; 0 means without
// limit.
func (d *onDisks) cutAt(m moment, most time.Duration) {
	d.tb.Helper()
	if m.ops == 0 {
		d.wait(max(most, 300*time.Millisecond))
	} else {
		armed, began := d.arm(m), time.Now()
		d.until(m.name, func() bool { return armed.Count() > 0 || most > 0 && time.Since(began) > most })
		d.wait(10 * time.Millisecond) // other operations continue
	}
	d.powerCut(d.chance())
}

// turnover records which segment files the nodes have used.
type turnover struct {
	segments, recycled map[string]bool // by node and path
}

// look adds the files that are on the disks now. No process may run.
func (d *onDisks) look(t *turnover) {
	d.tb.Helper()
	for i, node := range d.Layout().Nodes {
		names, err := filepath.Glob(filepath.Join(d.disks[i].Dir(), "raft/p*/log/*.seg"))
		d.must(err)
		for _, name := range names {
			head, err := os.ReadFile(name)
			d.must(err)
			id := node.Name + strings.TrimPrefix(name, d.disks[i].Dir())
			if t.segments[id] = true; len(head) > 6 && head[6]&1 != 0 {
				t.recycled[id] = true
			}
		}
	}
}

// printed counts the lines of all nodes that contain text.
func (d *onDisks) printed(text string) (n int) {
	d.tb.Helper()
	for _, node := range d.Layout().Nodes {
		n += strings.Count(d.logText(node.Name), text)
	}
	return n
}

// TestRealPowerCut repeatedly cuts the power of all three nodes under load. Meanwhile
// segments roll, are dropped and recycled, checkpoints are written, and rooms are trimmed.
// Afterwards every acked message must be there once, with its acked seq, unless it was trimmed.
// Publishes in flight must be acked in the end. A round takes 3 s; ROOMLOG_POWERCUT_ROUNDS sets the
// number of rounds.
func TestRealPowerCut(t *testing.T) {
	t.Parallel()
	d := startOnDisks(t, 2, powerCutDisks, smallFiles)
	var pubs []*Publisher
	for i := range 3 {
		pub := d.Publisher(fmt.Sprintf("p%d", i+1))
		pub.Size = 4 << 10
		pubs = append(pubs, pub)
	}
	rounds := envInt(t, "ROOMLOG_POWERCUT_ROUNDS", 3)
	files := turnover{map[string]bool{}, map[string]bool{}}
	for round, order := 0, d.rng.Perm(len(moments)); round < rounds; round++ {
		d.powerCutRound(pubs, moments[order[round%len(order)]], &files)
		if _, err := d.check(); err != nil {
			t.Fatalf("after %d power cuts: %v", round+1, err)
		}
		d.CheckReplicas()
	}
	d.checkTurnover(rounds, &files)
}

// powerCutRound publishes until each partition has filled a chunk or more. Then it cuts the power,
// and waits until the cluster has recovered.
func (d *onDisks) powerCutRound(pubs []*Publisher, m moment, files *turnover) {
	d.tb.Helper()
	checkpoints := d.printed("checkpoint written")
	for _, pub := range pubs {
		pub.Stream(time.Millisecond, d.rooms...)
	}
	for _, pub := range pubs {
		d.Flows(pub, 50)
	}
	d.until("some checkpoints", func() bool { return d.printed("checkpoint written") >= checkpoints+4 })
	d.cutAt(m, 0)
	d.look(files)
	d.must(d.StartAll())
	if d.rng.IntN(3) == 0 { // cut it again while the nodes start
		d.cutAt(moments[d.rng.IntN(len(moments))], 300*time.Millisecond)
		d.must(d.StartAll())
	}
	for _, pub := range pubs { // not while all nodes are down: a full client would wait for them
		pub.Halt()
	}
	d.Ready()
	for _, pub := range pubs {
		d.must(pub.Wait())
	}
}

// checkTurnover fails the test if too few files were written or recycled for the test to prove
// anything.
func (d *onDisks) checkTurnover(rounds int, files *turnover) {
	d.tb.Helper()
	checkpoints, trims := d.printed("checkpoint written"), d.printed("log trimmed")
	d.tb.Logf("%d rounds: %d checkpoints, %d trims, %d segments seen, %d of them recycled, %d snapshots restored",
		rounds, checkpoints, trims, len(files.segments), len(files.recycled), d.printed("restored from snapshot"))
	switch {
	case checkpoints < 4*rounds || len(files.segments) < 4*rounds:
		d.tb.Error("too few checkpoints and segments")
	case rounds >= 10 && (trims < rounds || len(files.recycled) < rounds):
		d.tb.Error("too few trims and recycled segments")
	}
	for i, disk := range d.disks {
		if s := disk.Stats(); s.Syncs == 0 || s.Writes == 0 {
			d.tb.Errorf("disk %d was not used: %+v", i+1, s)
		}
	}
}

// TestRealPowerCutControl repeats the test above with disks that lie about fsync. Here
// acked messages must be lost, or a node must find its data damaged. Otherwise the test above
// proves nothing.
func TestRealPowerCutControl(t *testing.T) {
	t.Parallel()
	d := startOnDisks(t, 2, powerCutDisks, smallFiles)
	for round := range 3 {
		pub := d.Publisher(fmt.Sprintf("control-%d", round+1))
		pub.Stream(time.Millisecond, d.rooms...)
		d.Flows(pub, 50)
		for _, disk := range d.disks {
			disk.SetLying(true)
		}
		d.Flows(pub, 50)
		d.powerCut(0)
		pub.Client.Close() // a retry of its publishes would hide the loss
		pub.Halt()
		d.must(d.StartAll())
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		err := d.WaitReady(ctx)
		cancel()
		switch {
		case ctx.Err() == context.DeadlineExceeded:
			t.Fatal(err)
		case err != nil:
			t.Logf("a node found the damage: %v", err)
			return
		}
		lost, err := d.check()
		if lost > 0 {
			t.Logf("acked messages were lost: %v", err)
			return
		}
		if err != nil {
			t.Fatalf("no acked message was lost, but %v", err)
		}
	}
	t.Error("the disks lied about fsync, but the test found no loss and no damage")
}

//go:build linux && real

package clustertest

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/faultfs"
	"github.com/roomlog/roomlog/internal/lab/rig"
)

// onDisks is a cluster of processes. Each process has its data on its own file system, which can
// lose power.
type onDisks struct {
	*Processes
	disks []*faultfs.FS // in the order of the nodes
	rooms []string
	rng   *rand.Rand

	mu    sync.Mutex
	exits map[string]devcluster.Exit // of each node's last process that has ended
}

// startOnDisks runs three processes on disks with faults. Both end with the test. If the test fails
// and ROOMLOG_DISKS_KEEP names a directory, the contents of the disks and the nodes' logs are
// copied there. ROOMLOG_DISKS_SEED repeats the random choices of rng, but not their timing.
func startOnDisks(t *testing.T, partitions int, opts faultfs.Options, settings map[string]string) *onDisks {
	t.Helper()
	seed := uint64(envInt(t, "ROOMLOG_DISKS_SEED", rand.Int()))
	t.Logf("ROOMLOG_DISKS_SEED=%d", seed)
	d := &onDisks{
		rooms: []string{"lobby", "match/1", "match/2", "café"}, rng: rand.New(rand.NewPCG(seed, 0)),
		exits: map[string]devcluster.Exit{},
	}
	d.Processes = layOut(t, rig.Options{
		Layout: devcluster.Options{Nodes: 3, Partitions: partitions, Settings: settings},
		Binary: Binary(t), OnExit: d.exited, Disks: &opts,
	})
	for _, n := range d.Names() {
		d.disks = append(d.disks, d.Disks[n])
	}
	t.Cleanup(d.keep) // before the disks are removed
	d.must(d.StartAll())
	d.Ready()
	return d
}

func (d *onDisks) exited(e devcluster.Exit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exits[e.Node] = e
}

// exit returns how the last ended process of a node ended.
func (d *onDisks) exit(node string) devcluster.Exit {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.exits[node]
}

// node returns a node of the layout.
func (d *onDisks) node(name string) devcluster.Node {
	n, _ := d.Layout().Node(name)
	return n
}

// logText returns everything that a node has printed so far, over all its restarts.
func (d *onDisks) logText(node string) string {
	d.tb.Helper()
	text, err := os.ReadFile(d.node(node).Log)
	d.must(err)
	return string(text)
}

// keep copies the disks of a failed test, if asked to.
func (d *onDisks) keep() {
	dir := os.Getenv("ROOMLOG_DISKS_KEEP")
	if !d.tb.Failed() || dir == "" {
		return
	}
	d.Stop(d.Names()...)
	for i, n := range d.Layout().Nodes {
		err := os.CopyFS(filepath.Join(dir, n.Name, "data"), os.DirFS(d.disks[i].Dir()))
		text, logErr := os.ReadFile(n.Log)
		if err := errors.Join(err, logErr, os.WriteFile(filepath.Join(dir, n.Name, "log"), text, 0o600)); err != nil {
			d.tb.Errorf("keep %s: %v", n.Name, err)
		}
	}
}

// powerCut cuts the power of all disks at the same instant, kills the processes and restores the
// disks. On each disk, a different part of the unsynced data survives.
func (d *onDisks) powerCut(chance float64) {
	d.tb.Helper()
	faultfs.Cut(d.disks...)
	d.Stop(d.Names()...)
	for _, disk := range d.disks {
		s := faultfs.Survivors{Seed: d.rng.Uint64(), Chance: chance, Sector: []int64{512, 4096}[d.rng.IntN(2)]}
		d.must(disk.Restore(s))
	}
}

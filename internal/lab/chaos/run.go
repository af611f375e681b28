package chaos

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
)

// Options configure a run. Binary, History and Duration are required.
type Options struct {
	Binary   string        // the roomlog binary
	History  string        // file to write; gzipped if it ends in .gz
	Dir      string        // where the nodes' directories are created; "" is the system's default
	Seed     uint64        // of all random choices
	Duration time.Duration // approximate time with faults; start and end take about 10 s more
	Nodes    int           // 3 unless given
	Nemeses  []string      // names; none, or Mix: all, sometimes two at once

	Partitions int     // 4 unless given
	Rooms      int     // 8 unless given
	Rate       float64 // messages a second, 200 unless given

	Forget bool // a power cut loses all unsynced data, not just a part

	Settings map[string]string // of the nodes; they override the defaults of a run
	Version  string            // of the binary, for the history
	Logs     string            // directory for the output of the nodes; "": none

	// Progress, if not nil, is called with the current step and its progress, 0 to 1.
	Progress func(what string, done float64)
}

// Limits of a run.
const (
	MinDuration = 2 * time.Second
	MaxDuration = 24 * time.Hour
	MaxNodes    = 7

	minRate, maxRate = 1, 100_000
	maxPartitions    = 256
	maxMessages      = 20_000_000 // the checker keeps all of them in memory
)

// Check sets the defaults of the options. It returns an error if an option is wrong.
func (o *Options) Check() error {
	o.Nodes = orDefault(o.Nodes, 3)
	o.Partitions = orDefault(o.Partitions, 4)
	o.Rooms = orDefault(o.Rooms, 8)
	o.Rate = orDefault(o.Rate, 200)
	if o.Progress == nil {
		o.Progress = func(string, float64) {}
	}
	switch {
	case o.Duration < MinDuration || o.Duration > MaxDuration:
		return fmt.Errorf("duration %v: give %v to %v", o.Duration, MinDuration, MaxDuration)
	case o.Nodes < 3 || o.Nodes > MaxNodes || o.Nodes%2 == 0:
		return fmt.Errorf("%d nodes: give 3, 5 or 7", o.Nodes)
	case !(o.Rate >= minRate && o.Rate <= maxRate):
		return fmt.Errorf("rate %v: give %d to %d", o.Rate, minRate, maxRate)
	case o.Rate*o.Duration.Seconds() > maxMessages:
		return fmt.Errorf("rate %v for %v: too many messages, the maximum is %d", o.Rate, o.Duration, maxMessages)
	case o.Partitions < 1 || o.Partitions > maxPartitions:
		return fmt.Errorf("%d partitions: give 1 to %d", o.Partitions, maxPartitions)
	}
	_, err := find(o.Nemeses)
	return err
}

func orDefault[T comparable](v, def T) T {
	var zero T
	if v == zero {
		return def
	}
	return v
}

// settings make segments roll, checkpoints happen and old messages expire within a run.
var settings = map[string]string{"segment-bytes": "1MiB", "retention-bytes": "8MiB", "log-level": "info"}

// A longer run ends with a quiet time, in which nodes have no reason to elect a leader.
const (
	quietAfter = 30 * time.Second
	quiet      = check.ElectionGrace + 5*time.Second
)

// run is one run.
type run struct {
	opts    Options
	cluster *cluster
	rec     *workload.Recorder
	load    *workload.Load
	strikes []strike
	done    float64     // share of the strikes that are over
	ends    atomic.Bool // a current fault may make nodes end by themselves
	changes *membership // nil if the members are fixed
}

// Run starts a cluster, injects faults, and records what its clients see. Package check gives the
// verdict on this history. If the cluster does not serve again after a fault, the history records
// that, too. An error means that there is no history because the machine lacks something.
func Run(ctx context.Context, opts Options) error {
	if err := opts.Check(); err != nil {
		return err
	}
	nemeses, err := find(opts.Nemeses)
	if err != nil {
		return err
	}
	w, err := history.Create(opts.History)
	if err != nil {
		return err
	}
	r := &run{opts: opts, rec: workload.NewRecorder(w), strikes: plan(opts.Seed, opts.Duration, nemeses, mixed(opts.Nemeses))}
	r.changes = newMembership(r.strikes, opts.Nodes)
	r.header(w)
	return errors.Join(r.live(ctx), w.Close())
}

// mixed reports whether nemeses may strike at the same time.
func mixed(names []string) bool { return len(names) == 0 || slices.Contains(names, Mix) }

// header writes the description of the run, and the floors that the history must reach to prove
// anything.
func (r *run) header(w *history.Writer) {
	o := r.opts
	names := make([]string, o.Nodes)
	for i := range names {
		names[i] = fmt.Sprintf("n%d", i+1)
	}
	least := int64(math.Ceil(o.Rate * o.Duration.Seconds() / 4))
	nodes := int64(o.Nodes)
	if r.changes != nil {
		nodes = min(nodes, 3) // so many copies are left at least
	}
	w.Write(history.Op{Process: history.Nemesis, Type: history.Info, F: history.FRun, Value: &history.Run{
		Name: "chaos", Seed: o.Seed, Version: o.Version, Machine: machine(), Began: w.Began().Format(time.RFC3339Nano),
		Nodes: names, Partitions: o.Partitions, Nemeses: named(r.strikes), Duration: o.Duration.Seconds(), Moves: r.changes != nil,
		Floors: history.Floors{Ops: map[history.F]int64{
			history.FPublish: least, history.FPoll: least, history.FHead: int64(o.Duration.Seconds()),
			history.FReady: int64(len(r.strikes)), history.FFinal: nodes * int64(o.Rooms),
			history.FReplica: nodes * int64(o.Partitions), history.FVerify: nodes - 1, // written last: if they are missing, the run was interrupted
		}},
	}})
}

// machine describes this machine.
func machine() string {
	return fmt.Sprintf("%d processors (%s, %s)", runtime.NumCPU(), runtime.GOOS, runtime.GOARCH)
}

// live runs a cluster from start to end.
func (r *run) live(ctx context.Context) (err error) {
	all := maps.Clone(settings)
	maps.Copy(all, r.opts.Settings)
	r.opts.Progress("starting the cluster", 0)
	r.cluster, err = startCluster(ctx, r.opts, r.changes, all, func(e devcluster.Exit) {
		recordExit(r.rec, e, r.ends.Load() || r.changes.mayEnd(e.Node))
	})
	defer func() {
		if errors.Is(err, errStuck) { // the verdict reports it, and the end of the run shows the consequences
			err = nil
		}
		err = errors.Join(err, r.cluster.keepLogs(r.opts.Logs), r.cluster.close())
	}()
	if errors.Is(err, errStuck) {
		r.rec.Ready([]string{"start"}, err)
	}
	if err != nil {
		return err
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	watched, unwatch := context.WithCancel(ctx)
	defer unwatch()
	watching.Go(func() { r.observe(watched) })
	watching.Go(func() { r.watchMachine(watched) })

	err = r.startLoad(ctx)
	defer r.load.Close()
	if err != nil {
		return err
	}
	err = r.follow(ctx)
	if err == nil {
		err = r.settle(ctx)
	}
	if err == nil && r.opts.Duration >= quietAfter {
		r.opts.Progress("nothing", 1)
		err = wait(ctx, quiet)
	}
	if err == nil {
		r.opts.Progress("reading everything", 1)
		err = r.finish(ctx)
	}
	unwatch() // stopping the nodes causes elections
	watching.Wait()
	if err == nil {
		err = r.compare(ctx)
	}
	return err
}

// keepLogs copies the output of the nodes to a directory, if one is given.
func (c *cluster) keepLogs(dir string) error {
	if dir == "" || c.Cluster == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var errs []error
	for _, n := range c.Layout().Nodes {
		printed, err := os.ReadFile(n.Log)
		if errors.Is(err, fs.ErrNotExist) { // it was never started
			continue
		}
		errs = append(errs, err, os.WriteFile(filepath.Join(dir, n.Name+".log"), printed, 0o644))
	}
	return errors.Join(errs...)
}

package simulator

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/internal/verify"
)

// The files that a run writes into its directory.
const (
	HistoryFile = "history.jsonl"
	LogFile     = "cluster.log" // the logs of all nodes, and the faults
	PacketsFile = "packets.txt" // only with Options.Trace
	DisksDir    = "disks"       // the data directories at the end
	OutputFile  = "output.txt"  // the output of a process that crashed or hung
	resultFile  = "result.json"
)

// startTime is the virtual time at which every run begins.
var startTime = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// Options describe one run. Only Seed affects what happens in it.
type Options struct {
	Seed  uint64
	Dir   string // receives the files of the run; it is emptied first
	Trace bool   // write debug logs and a line for every packet
}

// Result is the outcome of a run.
type Result struct {
	Scenario string
	Duration time.Duration  // of virtual time
	Faults   map[string]int // how often each fault was injected
	Packets  int
	Checksum uint32 // of the times, ports and contents of all packets
	Verdict  *check.Result

	CPU time.Duration // used by the process
}

// Simulate runs a seed and writes its history. It must be called in a bubble at startTime, under the runtime of package
// simruntime. Binary.Run arranges that.
func Simulate(ctx context.Context, o Options) (_ *Result, err error) {
	logs, err := os.Create(filepath.Join(o.Dir, LogFile)) // unbuffered, so that it is complete after a panic
	if err != nil {
		return nil, err
	}
	defer logs.Close()
	w, err := history.Create(filepath.Join(o.Dir, HistoryFile))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	network, level := simnet.New(o.Seed), slog.LevelInfo
	if o.Trace {
		packets, err := os.Create(filepath.Join(o.Dir, PacketsFile))
		if err != nil {
			return nil, err
		}
		defer packets.Close()
		buffered := bufio.NewWriter(packets)
		defer buffered.Flush()
		network.Trace, level = buffered, slog.LevelDebug
	}
	c, err := newCluster(newScenario(stream(o.Seed, 1)), network, workload.NewRecorder(w), stream(o.Seed, 2))
	if err != nil {
		return nil, err
	}
	c.logs, c.logLevel = logs, level
	s := &simulation{cluster: c, seed: o.Seed, injected: map[string]int{}, log: newLogger(logs, level, "simulator")}
	s.log.Info("start", "seed", o.Seed, "scenario", s.scenario)
	w.Write(history.Op{Process: history.Nemesis, Type: history.Info, F: history.FRun, Value: s.header()})

	stopped, err := s.run(ctx)
	result := &Result{Scenario: s.scenario.String(), Duration: time.Since(startTime), Faults: s.injected}
	result.Packets, result.Checksum = network.Sum()
	for _, name := range c.members() {
		err = errors.Join(err, c.machines[name].disk.Export(dataDir, filepath.Join(o.Dir, DisksDir, name)))
	}
	if stopped && err == nil {
		s.compareDisks(ctx, filepath.Join(o.Dir, DisksDir))
	}
	return result, err
}

// header describes the run, including the minimum operation counts that it must reach to be meaningful.
func (s *simulation) header() *history.Run {
	return &history.Run{
		Name: "simulate", Seed: s.seed, Nodes: s.names[:s.nodes], Partitions: s.partitions, Duration: faultTime.Seconds(),
		Untrimmed: s.retention.Bytes == 0 && len(s.retention.Policies) == 0, Moves: s.dynamic,
		Floors: history.Floors{Ops: map[history.F]int64{
			history.FPublish: 500, history.FPoll: 500, history.FHead: 20, history.FFinal: 9, history.FReplica: 3, history.FVerify: 2,
		}},
	}
}

// compareDisks verifies the data directories of the stopped nodes, and compares them with each other byte by byte.
func (s *simulation) compareDisks(ctx context.Context, dir string) {
	members := s.members()
	for i, name := range members[1:] {
		previous := members[i]
		here, there, comparison, err := verify.RunAgainst(ctx, verify.Options{
			Dir: filepath.Join(dir, name), Against: filepath.Join(dir, previous),
			Logs: true, // The terms and votes are not in bolt's format.
		})
		switch {
		case err != nil:
		case here.Fault != nil:
			err = here.Fault
		case there.Fault != nil:
			err = there.Fault
		case comparison.Difference != nil:
			err = comparison.Difference
		}
		if err != nil {
			err = fmt.Errorf("verify: %w", err)
		}
		s.rec.Compared(name, previous, err)
	}
}

// Command simulate runs the simulator with as many seeds in parallel as there are CPUs. "make simulate" calls it, and
// docs/TESTING.md explains its output.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/simulator"
)

func main() {
	var c campaign
	seed := flag.String("seed", "", "the first `seed` (default random)")
	duration := flag.String("for", "", "keep starting seeds for this `duration` (default one seed if -seed is given, otherwise 1m)")
	flag.StringVar(&c.out, "out", "out/simulate", "the `directory` for the files of a single seed and of failing seeds")
	flag.Parse()
	if err := c.parse(*seed, *duration); err != nil {
		fmt.Fprintln(os.Stderr, "simulate:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := c.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "simulate:", err)
		os.Exit(1)
	}
}

// campaign is a series of runs with consecutive seeds.
type campaign struct {
	duration time.Duration // if zero, a single seed runs with a trace, and its files are kept
	out      string

	mu           sync.Mutex // guards the fields below, and the output
	next         uint64
	seeds        int
	failed       []uint64
	faults       int
	virtual, cpu time.Duration
}

// parse sets the first seed and the duration. Either argument may be empty.
func (c *campaign) parse(seed, duration string) (err error) {
	if seed == "" {
		c.next, duration = rand.Uint64N(1e12), cmp.Or(duration, "1m")
	} else if c.next, err = strconv.ParseUint(seed, 10, 64); err != nil {
		return fmt.Errorf("invalid seed %q: use a non-negative integer, such as 7", seed)
	}
	if duration == "" {
		return nil
	}
	if c.duration, err = time.ParseDuration(duration); err != nil || c.duration <= 0 {
		return fmt.Errorf("invalid duration %q: use a positive number with a unit, such as 90s, 10m or 2h", duration)
	}
	return nil
}

func (c *campaign) run(ctx context.Context) error {
	fmt.Println("Compiling the simulator. This takes a few minutes the first time.")
	build, err := os.MkdirTemp("", "roomlog-simulator-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(build)
	binary, err := simulator.Build(ctx, build, nil)
	if err != nil {
		return err
	}
	if c.duration == 0 {
		c.runNext(ctx, binary)
	}
	var workers sync.WaitGroup
	end := time.Now().Add(c.duration)
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for ctx.Err() == nil && time.Now().Before(end) {
				c.runNext(ctx, binary)
			}
		})
	}
	workers.Wait()
	if c.seeds > 1 && c.cpu > 0 {
		fmt.Printf("%d seeds, %d faults, %.0f cluster minutes. Per CPU minute: %.0f faults, %.1f cluster minutes.\n",
			c.seeds, c.faults, c.virtual.Minutes(), float64(c.faults)/c.cpu.Minutes(), c.virtual.Minutes()/c.cpu.Minutes())
	}
	if len(c.failed) > 0 {
		return fmt.Errorf("%d of %d seeds failed: %v", len(c.failed), c.seeds, c.failed)
	}
	return ctx.Err()
}

func (c *campaign) runNext(ctx context.Context, binary simulator.Binary) {
	c.mu.Lock()
	seed := c.next
	c.next++
	c.mu.Unlock()
	o := simulator.Options{Seed: seed, Dir: filepath.Join(c.out, fmt.Sprint(seed)), Trace: c.duration == 0}
	result, err := binary.Run(ctx, o)
	if ctx.Err() != nil {
		os.RemoveAll(o.Dir)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.seeds++
	if err != nil {
		fmt.Printf("seed %d: no verdict: %v\n", seed, err)
	} else {
		fmt.Printf("seed %d: %v\n", seed, result)
		c.faults, c.virtual, c.cpu = c.faults+result.FaultCount(), c.virtual+result.Duration, c.cpu+result.CPU
	}
	switch {
	case err != nil || result.Verdict.Outcome != check.Valid:
		c.failed = append(c.failed, seed)
		fmt.Printf("  The files of this run are in %s. To repeat it, run:\n    make simulate SEED=%d\n", o.Dir, seed)
	case o.Trace:
		fmt.Printf("  The files of this run are in %s.\n", o.Dir)
	default:
		os.RemoveAll(o.Dir)
	}
}

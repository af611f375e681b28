package simulator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

const (
	faultTime       = 2 * time.Minute // no round begins after this
	recoveryTimeout = time.Minute     // how long the cluster may take to recover after a round of faults
	pollInterval    = 200 * time.Millisecond
	minWebMessages  = 25
)

// simulation is one run. Its methods run in a bubble.
type simulation struct {
	*cluster
	seed     uint64
	log      *slog.Logger
	clients  workload.Cluster
	injected map[string]int // fault counts by name; guarded by cluster.mu
}

// stream returns an independent source of random numbers.
func stream(seed, n uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1000+n)) }

// newLogger returns a logger whose times count from the start of the run, like those of the history.
func newLogger(w io.Writer, level slog.Leveler, source string) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
			return slog.String(a.Key, fmt.Sprintf("%.6f", a.Value.Time().Sub(startTime).Seconds()))
		}
		return a
	}})).With("host", source)
}

// run runs the cluster from start to end. If the cluster gets stuck, run records that and returns early.
func (s *simulation) run(ctx context.Context) (stopped bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.kill(s.names...)
	rng := stream(s.seed, 0)
	s.start(s.members()...)
	if !s.await("the start", s.checkReady) {
		return false, nil
	}
	if s.dynamic {
		if err := s.enableMembership(ctx, pick(rng, 3*time.Second, time.Hour)); err != nil {
			return false, fmt.Errorf("enable dynamic membership: %w", err)
		}
		if !s.await("cluster init", s.checkHealthy) {
			return false, nil
		}
	}
	if s.clients, err = s.forClients(); err != nil {
		return false, err
	}
	load, err := workload.Start(ctx, s.clients, s.rec, workload.Config{
		Seed: s.seed, Rooms: 3, Publishers: 2, Readers: 1, Seekers: 1, WebClients: 1,
		Rate: 16, WebEvery: 250 * time.Millisecond, HeadEvery: 500 * time.Millisecond, SeekEvery: 500 * time.Millisecond,
	})
	if err != nil {
		load.Close()
		return false, fmt.Errorf("start the clients: %w", err)
	}
	defer load.Close()
	observing, stopObserving := context.WithCancel(ctx)
	defer stopObserving()
	for _, name := range s.names {
		go s.observe(observing, name)
	}
	for end := time.Now().Add(faultTime); time.Now().Before(end); {
		time.Sleep(upTo(rng, pick(rng, time.Second, time.Second, 10*time.Second)))
		if !s.round(ctx, rng) {
			return false, nil
		}
	}
	if ok, err := s.finish(ctx, load); !ok {
		return false, err
	}
	stopObserving() // Stopping the nodes causes elections.
	for _, name := range s.names {
		s.stop(name)
	}
	return true, nil
}

// round injects overlapping faults for a while, and reports whether the cluster recovers afterward.
func (s *simulation) round(ctx context.Context, rng *rand.Rand) bool {
	end, pause := time.Now().Add(time.Second+upTo(rng, 15*time.Second)), pick(rng, 100*time.Millisecond, time.Second, 3*time.Second)
	var lanes sync.WaitGroup
	for _, l := range []lane{processLane, networkLane, diskLane} {
		rng, faults := stream(rng.Uint64(), 0), s.faultsOf(l)
		lanes.Go(func() {
			if first := s.faultsOf(dataLossLane, membershipLane); l == processLane && len(first) > 0 && (s.dynamic || rng.IntN(3) == 0) {
				s.inject(ctx, pick(rng, first...), rng)
			}
			if len(faults) == 0 || rng.IntN(3) == 0 {
				return
			}
			for time.Sleep(upTo(rng, pause)); time.Now().Before(end); time.Sleep(time.Millisecond + upTo(rng, pause)) {
				s.inject(ctx, pick(rng, faults...), rng)
			}
		})
	}
	lanes.Wait()
	// Recovery counts as a fault in the history, because it explains elections.
	s.rec.Nemesis("recovery", history.Fault{Phase: history.Start})
	defer s.rec.Nemesis("recovery", history.Fault{Phase: history.Stop, Count: 1})
	return s.await("a round of faults", s.checkHealthy)
}

func (s *simulation) countFault(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.injected[name]++
}

func (s *simulation) faultsOf(lanes ...lane) []fault {
	return slices.DeleteFunc(slices.Clone(s.faults), func(f fault) bool { return !slices.Contains(lanes, f.lane) })
}

// await waits up to recoveryTimeout for a check to pass, and records the outcome.
func (s *simulation) await(after string, check func() error) (ok bool) {
	err := check()
	for end := time.Now().Add(recoveryTimeout); err != nil && time.Now().Before(end); err = check() {
		time.Sleep(pollInterval)
	}
	s.log.Info("waited for the cluster", "after", after, "err", err)
	s.rec.Ready([]string{after}, err)
	s.recovered()
	return err == nil
}

// checkReady returns an error unless every member is running and ready.
func (c *cluster) checkReady() error {
	var errs []error
	for _, name := range c.members() {
		if n := c.node(name); n == nil {
			errs = append(errs, fmt.Errorf("%s is not up", name))
		} else if err := n.Ready(); err != nil {
			errs = append(errs, fmt.Errorf("%s is not ready: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// checkHealthy returns an error unless the cluster has recovered completely, and can afford to lose a disk.
func (c *cluster) checkHealthy() error {
	if !c.dynamic {
		return c.checkReady()
	}
	return errors.Join(c.checkReady(), c.checkPlacement())
}

// replicas returns the replicas of a node, or none if it is down.
func (c *cluster) replicas(name string) []admin.PartitionStatus {
	if n := c.node(name); n != nil {
		return n.Partitions()
	}
	return nil
}

// observe records a node's view of the leaders until ctx ends.
func (s *simulation) observe(ctx context.Context, name string) {
	for ; ctx.Err() == nil; time.Sleep(2 * pollInterval) {
		for _, r := range s.replicas(name) {
			if r.Leader == name {
				s.rec.Leader(name, r)
			}
		}
	}
}

// checkCaughtUp returns an error unless all replicas of each partition have applied the same entries.
func (c *cluster) checkCaughtUp() error {
	applied := map[int]uint64{}
	for _, name := range c.members() {
		for _, r := range c.replicas(name) {
			if other, ok := applied[r.Partition]; ok && other != r.Applied {
				return fmt.Errorf("partition %d: %s has applied index %d, but another node has applied index %d", r.Partition, name, r.Applied, other)
			}
			applied[r.Partition] = r.Applied
		}
	}
	return c.checkReady()
}

// finish leaves the cluster undisturbed long enough to reveal spurious elections, and then records what every node holds.
func (s *simulation) finish(ctx context.Context, load *workload.Load) (ok bool, err error) {
	if s.dynamic { // Otherwise the cluster could transfer leaderships to balance them, which looks like an election.
		if err := s.change(ctx, admin.Change{Do: admin.ChangeSet, Paused: new(true)}); err != nil {
			return false, fmt.Errorf("pause moves: %w", err)
		}
	}
	time.Sleep(check.ElectionGrace + 2*time.Second)
	load.StopPublishing()
	if acked, read := load.WebMessages(); acked < minWebMessages || read < minWebMessages { // The history does not tell clients apart.
		return false, fmt.Errorf("web clients published %d messages and read %d, which is too few to prove anything", acked, read)
	}
	if !s.await("the last publish", s.checkCaughtUp) {
		return false, nil
	}
	heads, err := load.Heads(ctx)
	if err != nil {
		return false, err
	}
	holds := func(name, room string) bool {
		partition := wire.PartitionOf(room, s.partitions)
		return slices.ContainsFunc(s.replicas(name), func(r admin.PartitionStatus) bool { return r.Partition == partition })
	}
	if err := load.Finish(ctx, heads, holds, recoveryTimeout); err != nil || !s.await("the final reads", s.checkCaughtUp) {
		return false, err
	}
	for _, name := range s.members() {
		for _, r := range s.replicas(name) {
			s.rec.Replica(name, r)
		}
	}
	return true, nil
}

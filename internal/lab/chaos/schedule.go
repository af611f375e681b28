package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/history"
)

// A fault lasts between shortHold and longHold. Before it, the load runs undisturbed for a while.
// After it, the cluster should need about the time recovers until it serves again.
const (
	shortHold = time.Second
	longHold  = 4 * time.Second
	shortCalm = 500 * time.Millisecond
	longCalm  = 2 * time.Second
	recovers  = 1500 * time.Millisecond
)

// strike is one episode of a plan. After a calm time, its nemeses strike at the same time.
type strike struct {
	calm, hold time.Duration
	nemeses    []Nemesis
	seed       uint64
}

// lasts returns about how long the strike takes.
func (s *strike) lasts() time.Duration { return s.calm + s.hold + recovers }

// plan chooses at random what happens in a run of about the given duration. The result depends only
// on its arguments.
//
// If a seed has found a bug, later versions must produce the same plan for it. So the laterFaults
// are drawn separately and strike between the others, which get the whole duration as if the
// laterFaults did not exist.
func plan(seed uint64, duration time.Duration, nemeses []Nemesis, mix bool) (strikes []strike) {
	first := slices.DeleteFunc(slices.Clone(nemeses), isLater)
	if len(first) == 0 {
		first = nemeses
	}
	var between []*drawer
	for i, n := range laterFaults {
		if slices.ContainsFunc(nemeses, n.same) && !slices.ContainsFunc(first, n.same) {
			between = append(between, &drawer{nemeses: []Nemesis{n}, rng: stream(seed, 3+i)})
		}
	}
	main := &drawer{nemeses: first, mix: mix, rng: stream(seed, 1)}
	for left := duration; left > 0; {
		s := main.strike()
		left -= s.lasts()
		strikes = append(strikes, s)
		for _, later := range between {
			if later.behind(main) {
				strikes = append(strikes, later.strike())
			}
		}
	}
	return strikes
}

func isLater(n Nemesis) bool { return slices.ContainsFunc(laterFaults, n.same) }

// named returns the names of the nemeses in a plan.
func named(strikes []strike) (names []string) {
	for _, s := range strikes {
		for _, n := range s.nemeses {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// drawer picks nemeses in rounds. In each round it picks every nemesis once.
type drawer struct {
	nemeses []Nemesis
	mix     bool // sometimes two at once
	rng     *rand.Rand
	left    []Nemesis // of this round
	taken   int       // in all rounds
}

func (d *drawer) strike() strike {
	return strike{calm: d.between(shortCalm, longCalm), hold: d.between(shortHold, longHold), nemeses: d.draw(), seed: d.rng.Uint64()}
}

// behind reports whether d is half a nemesis or more behind other in its round.
func (d *drawer) behind(other *drawer) bool {
	return (2*d.taken+1)*len(other.nemeses) < 2*other.taken*len(d.nemeses)
}

// draw returns what strikes next: one nemesis, or two of different kinds.
func (d *drawer) draw() []Nemesis {
	first := d.take(0)
	if !d.mix || d.rng.IntN(3) > 0 {
		return []Nemesis{first}
	}
	i := slices.IndexFunc(d.left, func(n Nemesis) bool {
		return n.kind != first.kind && !(onNodes(n.kind) && onNodes(first.kind))
	})
	if i < 0 {
		return []Nemesis{first}
	}
	return []Nemesis{first, d.take(i)}
}

// onNodes reports whether nemeses of a kind stop, end or start processes, or need running ones.
func onNodes(k kind) bool { return k == onProcesses || k == onDisks || k == onClocks }

// take removes number i of the remaining nemeses of this round.
func (d *drawer) take(i int) Nemesis {
	if len(d.left) == 0 {
		d.left = slices.Clone(d.nemeses)
		d.rng.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
	}
	n := d.left[i]
	d.left = slices.Delete(d.left, i, i+1)
	d.taken++
	return n
}

func (d *drawer) between(least, most time.Duration) time.Duration {
	return least + time.Duration(d.rng.Int64N(int64(most-least)))
}

// follow runs the plan. After each strike the whole cluster must serve again.
func (r *run) follow(ctx context.Context) error {
	for i, s := range r.strikes {
		r.done = float64(i) / float64(len(r.strikes))
		if err := wait(ctx, s.calm); err != nil {
			return err
		}
		if err := r.strike(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// strike repeats nemeses that had no effect: on a busy machine they may have missed their moment.
func (r *run) strike(ctx context.Context, s strike) error {
	for try := 1; ; try++ {
		missed, err := r.attempt(ctx, s)
		if err != nil || len(missed) == 0 || try == 3 {
			return err
		}
		s.nemeses = missed
	}
}

func (r *run) attempt(ctx context.Context, s strike) (missed []Nemesis, err error) {
	r.ends.Store(slices.ContainsFunc(s.nemeses, func(n Nemesis) bool { return n.ends }))
	defer r.ends.Store(false)
	var running sync.WaitGroup
	errs, took := make([]error, len(s.nemeses)), make([]int, len(s.nemeses))
	for i, n := range s.nemeses {
		e := &episode{cluster: r.cluster, run: r, rng: rand.New(rand.NewPCG(s.seed, uint64(i))), hold: s.hold}
		running.Go(func() { took[i], errs[i] = r.strikeOne(ctx, n, e, len(s.nemeses) > 1) })
	}
	running.Wait()
	for i, n := range s.nemeses {
		if took[i] == 0 {
			missed = append(missed, n)
		}
	}
	err = firstOf(errs...)
	if err == nil {
		err = r.cluster.ready(ctx)
	}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err == nil || errors.Is(err, errStuck):
		r.rec.Ready(named([]strike{s}), err)
	}
	return missed, err
}

// errStuck means that nodes do not serve again although the fault has ended. The verdict reports
// it.
var errStuck = errors.New("the cluster is stuck")

// stuck adds errStuck to an error from waiting for nodes.
func stuck(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errStuck, err)
}

// strikeOne runs one nemesis. A majority is only guaranteed if fewer than half of the nodes are
// affected and there is no other fault.
func (r *run) strikeOne(ctx context.Context, n Nemesis, e *episode, beside bool) (took int, err error) {
	var hit [][]string
	e.began = func(targets ...string) {
		hit = append(hit, targets)
		lost := beside || 2*len(targets) > len(r.cluster.names)
		r.rec.Nemesis(n.Name, history.Fault{Phase: history.Start, Nodes: targets, QuorumLost: lost})
		r.opts.Progress(fmt.Sprintf("%s %v", n.Name, targets), r.done)
	}
	took, err = n.strike(ctx, e)
	if len(hit) == 0 { // no node was affected
		e.began()
	}
	for i, targets := range hit {
		stop := history.Fault{Phase: history.Stop, Nodes: targets}
		if i == 0 {
			stop.Count, stop.Detail = int64(took), e.cost
		}
		r.rec.Nemesis(n.Name, stop)
	}
	if err != nil {
		return took, fmt.Errorf("%s: %w", n.Name, err)
	}
	return took, nil
}

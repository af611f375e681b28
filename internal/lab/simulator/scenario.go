package simulator

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/roomlog/roomlog/internal/node"
)

// scenario is the part of a run that its seed decides in advance. Each scenario leaves out some faults, because a bug
// that needs one kind of fault can be hidden by another.
type scenario struct {
	nodes, spares int  // spares can join a cluster with dynamic membership
	dynamic       bool // whether membership is dynamic
	partitions    int
	segmentBytes  int64
	retention     node.Retention
	syncTime      time.Duration
	faults        []fault
}

func newScenario(rng *rand.Rand) scenario {
	s := scenario{
		nodes:        pick(rng, 3, 3, 3, 5),
		dynamic:      rng.IntN(3) == 0,
		partitions:   pick(rng, 1, 2, 2, 3),
		segmentBytes: pick[int64](rng, 32<<10, 128<<10, 1<<20),
		syncTime:     pick(rng, 100*time.Microsecond, time.Millisecond, 5*time.Millisecond),
	}
	if s.dynamic {
		s.spares = 2
	}
	if rng.IntN(3) > 0 {
		s.retention.Bytes = s.segmentBytes * pick[int64](rng, 1, 4)
	}
	if rng.IntN(3) == 0 { // A policy makes every partition write a checkpoint each second.
		s.retention.Policies = []node.Policy{{Prefix: "room/1", Age: 8 * time.Second}}
	}
	s.faults = slices.DeleteFunc(slices.Clone(allFaults), func(f fault) bool {
		if f.lane == membershipLane {
			return !s.dynamic
		}
		return rng.IntN(4) == 0
	})
	return s
}

func (s scenario) String() string {
	membership := "static"
	if s.dynamic {
		membership = "dynamic"
	}
	return fmt.Sprintf("nodes=%d membership=%s partitions=%d segment=%dKiB retention=%dKiB policies=%d sync=%v",
		s.nodes, membership, s.partitions, s.segmentBytes>>10, s.retention.Bytes>>10, len(s.retention.Policies), s.syncTime)
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func shuffled(rng *rand.Rand, names []string) []string {
	names = slices.Clone(names)
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

func upTo(rng *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(d) + 1))
}

//go:build long

package control

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// TestLongHundredNodes kills nodes among a hundred, up to three at once, and lets half of them return.
func TestLongHundredNodes(t *testing.T) {
	t.Parallel()
	s := bigCluster(t, 100)
	rnd := rand.New(rand.NewPCG(7, 7))
	start, rounds, dead := time.Now(), 0, 0
	for range 4 {
		for range 1 + rnd.IntN(3) { // up to three die at once
			names := s.state.names()
			s.kill(names[rnd.IntN(len(names))])
			dead++
		}
		for range simGrace + rnd.IntN(30) {
			s.round()
			rounds++
		}
		for _, name := range s.state.names() {
			if !s.health.Up[name] && rnd.IntN(2) == 0 {
				s.start(name)
			}
		}
	}
	for name := range s.state.Members {
		s.start(name)
	}
	for s.round() {
		rounds++
	}
	s.checkReached()
	t.Logf("%d deaths among 100 nodes: %d replicas moved in %d rounds, which took %v", dead, s.moves, rounds, time.Since(start))
}

func TestLongHundredthNode(t *testing.T) {
	t.Parallel()
	s := bigCluster(t, 99)
	s.join("n100", "r0")
	start := time.Now()
	moves := movesBetween(s.state, s.state.afterPlan(s.health))
	took := time.Since(start)
	s.settle()
	s.checkReached()
	t.Logf("the 100th node gets %d of %d replicas; %d replicas moved; the plan took %v", s.loads()["n100"], 3*4096, s.moves, took)
	if s.loads()["n100"] != 122 || len(moves) != 122 || s.moves != 122 {
		t.Errorf("the 100th node has %d replicas, %d were planned to move and %d moved, want 122", s.loads()["n100"], len(moves), s.moves)
	}
}

// TestLongOneNodeMayAlwaysDie goes on where TestOneNodeMayAlwaysDie ends.
func TestLongOneNodeMayAlwaysDie(t *testing.T) {
	t.Parallel()
	for seed := uint64(fewSeeds); seed < 200; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { t.Parallel(); randomLife(t, seed) })
	}
}

// TestLongPlace goes on where TestPlace ends.
func TestLongPlace(t *testing.T) {
	t.Parallel()
	placeRandomStates(t, fewStates, 2000)
}

package control

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

const fewSeeds = 30 // TestLongOneNodeMayAlwaysDie plays more

// Whatever operators do, and whenever a node dies: with at most one node away, every partition
// has a majority. Steps are checked one by one in sim.take.
func TestOneNodeMayAlwaysDie(t *testing.T) {
	for seed := range uint64(fewSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { randomLife(t, seed) })
	}
}

func randomLife(t *testing.T, seed uint64) {
	rnd := rand.New(rand.NewPCG(seed, 0))
	racks := []string{"a", "b", "c", "d"}[:1+rnd.IntN(4)]
	s := newSim(t, 1+rnd.IntN(12), nodes(1, 3+rnd.IntN(6), racks...))
	s.rand = rnd
	s.policy(3)
	s.settle()
	away, next := "", len(s.state.Members)+1
	for range 60 {
		names := s.state.names()
		name := names[rnd.IntN(len(names))]
		switch event := rnd.IntN(12); {
		case event < 3 && away == "" && s.whole():
			away = name
			s.kill(away)
			if event == 0 {
				s.wipe(away)
			}
		case event < 5 && away != "":
			if _, known := s.state.Members[away]; !known {
				away = "" // it was given up, and is forgotten
			} else if s.state.Members[away].Life != "" {
				s.start(away)
				away = ""
			} else {
				s.join(away, racks[0])
				away = ""
			}
		case event == 5 && next < 16:
			s.join(fmt.Sprint("n", next), racks[rnd.IntN(len(racks))])
			next++
		case event == 6:
			_ = s.operator(Command{Do: DoLeave, Node: name})
		case event == 7 && away != "":
			if s.operator(Command{Do: DoReplace, Node: away}) == nil {
				s.wipe(away)
			}
		case event == 8 && away != "":
			_ = s.operator(Command{Do: DoLost, Node: away})
		case event == 9:
			p := s.state.Policy
			p.Copies = 3 + 2*rnd.IntN(2)
			_ = s.operator(Command{Do: DoPolicy, Policy: &p})
		case event == 10:
			p := rnd.IntN(s.state.Partitions)
			wanted := s.state.Groups[p].Wanted
			_ = s.operator(Command{Do: DoMove, Partition: p, From: wanted[rnd.IntN(len(wanted))], To: name})
		}
		for range rnd.IntN(8) {
			s.round()
			for _, g := range s.groups[:s.state.Partitions] {
				if s.slack(g) < 0 {
					t.Fatalf("partition %d has no majority, and only %q is away: voters %q, copied %v", g.id, away, g.voters, g.copied)
				}
			}
		}
	}
	if m, known := s.state.Members[away]; known && m.Life != "" {
		s.start(away)
	} else if known {
		s.join(away, racks[0])
	}
	s.settle()
	s.checkReached()
}

// whole reports whether every partition would survive a death.
func (s *sim) whole() bool {
	return !slices.ContainsFunc(s.groups, func(g *simGroup) bool { return s.slack(g) < 1 })
}

// randomState returns a cluster in which anything may be broken.
func randomState(rnd *rand.Rand) (*State, Health) {
	s := &State{Version: 1, Members: map[string]Member{}, Policy: Policy{Copies: 1 + 2*rnd.IntN(3)}}
	h := Health{Up: map[string]bool{}, Full: map[string]bool{}}
	count := 1 + rnd.IntN(12)
	for i := range count {
		name := fmt.Sprint("n", i)
		m := Member{Life: name, Rack: fmt.Sprint("r", rnd.IntN(1+rnd.IntN(6))), State: Active, Reader: i >= 10}
		if rnd.IntN(6) == 0 {
			m.State = []string{Leaving, Lost}[rnd.IntN(2)]
		}
		s.Members[name] = m
		h.Up[name], h.Full[name] = rnd.IntN(10) > 0, rnd.IntN(10) == 0
	}
	s.Partitions = 1 + rnd.IntN(60)
	for range s.Partitions {
		var wanted []string
		for range 1 + rnd.IntN(5) {
			wanted = append(wanted, fmt.Sprint("n", rnd.IntN(min(count, 10))))
		}
		g := settled(Replicas{Voters: wanted})
		if rnd.IntN(4) == 0 { // nothing was reached yet
			g.Voters = []string{"n0"}
		}
		s.Groups = append(s.Groups, g)
	}
	s.Control = settled(Replicas{Voters: []string{"n0"}})
	return s, h
}

const fewStates = 400 // TestLongPlace checks more

func TestPlace(t *testing.T) { placeRandomStates(t, 0, fewStates) }

// placeRandomStates checks that the plan for a random state is deterministic, valid and complete.
func placeRandomStates(t *testing.T, fromSeed, toSeed uint64) {
	for seed := fromSeed; seed < toSeed; seed++ {
		s, h := randomState(rand.New(rand.NewPCG(seed, 1)))
		plan := Place(s, h)
		if len(plan.Wanted) == 0 {
			continue
		}
		for range 3 { // maps have another order each time
			copied := *s
			copied.Members = maps.Collect(maps.All(s.Members))
			if again := Place(&copied, h); !maps.EqualFunc(plan.Wanted, again.Wanted, slices.Equal) {
				t.Fatalf("seed %d: two plans for one state: %v and %v", seed, plan.Wanted, again.Wanted)
			}
		}
		next := *s
		if _, err := next.plan(Command{Plan: &plan}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for i := range next.Groups {
			checkWanted(t, seed, &next, i)
		}
		if again := Place(&next, h); len(again.Wanted) > 0 {
			t.Fatalf("seed %d: one plan was not enough: then %v", seed, again.Wanted)
		}
	}
}

func checkWanted(t *testing.T, seed uint64, s *State, partition int) {
	t.Helper()
	wanted := s.Groups[partition].Wanted
	if !slices.Equal(wanted, sorted(wanted)) {
		t.Fatalf("seed %d: partition %d is twice on a node, or not sorted: %q", seed, partition, wanted)
	}
	if len(wanted) > s.Policy.Copies {
		t.Fatalf("seed %d: partition %d has too many copies: %q", seed, partition, wanted)
	}
}

// A move that mends nothing is not planned.
func TestPlaceMovesLittle(t *testing.T) {
	s := newSim(t, 256, nodes(1, 9, "a", "b", "c"))
	s.policy(3)
	s.settle()
	for _, tt := range []struct {
		name   string
		change func(*State, Health)
		most   int
	}{
		{"nothing", func(*State, Health) {}, 0},
		{"a full disk", func(_ *State, h Health) { h.Full["n1"] = true }, 0},
		{"a node that is only down", func(_ *State, h Health) { h.Up["n1"] = false }, 0},
		{"a lost node", func(s *State, _ Health) { s.set("n1", Member{Life: "x", Rack: "b", State: Lost}) }, 86},
		{"a lost node and a broken network", func(s *State, h Health) {
			s.set("n1", Member{Life: "x", Rack: "b", State: Lost})
			h.Up["n2"], h.Up["n3"], h.Up["n4"] = false, false, false
		}, 0},
		{"a new node", func(s *State, h Health) {
			s.set("n10", Member{Life: "x", Rack: "b", State: Active})
			h.Up["n10"] = true
		}, 64},
	} {
		t.Run(tt.name, func(t *testing.T) {
			state, h := *s.state, Health{Up: maps.Clone(s.health.Up), Full: map[string]bool{}}
			tt.change(&state, h)
			if moves := movesBetween(&state, state.afterPlan(h)); len(moves) != tt.most {
				t.Errorf("%d replicas move, want %d", len(moves), tt.most)
			}
		})
	}
}

func TestPlaceChooses(t *testing.T) {
	for _, tt := range []struct {
		name                       string
		wanted, nonvoters, missing string
		down, full, lost, leaving  string
		copies                     int
		want                       string
	}{
		{name: "who has a copy already: n4", wanted: "n1 n2 n3", nonvoters: "n4", lost: "n3", copies: 3, want: "n1 n2 n4"},
		{name: "who has a copy already: n5", wanted: "n1 n2 n3", nonvoters: "n5", lost: "n3", copies: 3, want: "n1 n2 n5"},
		{name: "who is up", wanted: "n1 n2 n3", down: "n4", lost: "n3", copies: 3, want: "n1 n2 n5"},
		{name: "who has room", wanted: "n1 n2 n3", full: "n5", lost: "n3", copies: 3, want: "n1 n2 n4"},
		{name: "fewer copies: not who is down", wanted: "n1 n2 n3 n4 n5", down: "n5", copies: 3, want: "n1 n2 n3"},
		{name: "fewer copies: not who has yet to copy it", wanted: "n1 n2 n3 n4 n5", missing: "n3", copies: 3, want: "n1 n2 n5"},
		{name: "too few stay: better one that leaves than one that is lost", wanted: "n1 n2 n3", lost: "n2", leaving: "n3 n5", copies: 3, want: "n1 n3 n4"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := *founded(t, 5, 1)
			h := upAll(&s)
			s.Policy.Copies = tt.copies
			s.Groups = []Replicas{{Wanted: words(tt.wanted), Voters: missing(words(tt.wanted), words(tt.missing)), Nonvoters: words(tt.nonvoters)}}
			for _, name := range words(tt.lost) {
				s.set(name, Member{Life: name, State: Lost})
				h.Up[name] = false
			}
			for _, name := range words(tt.leaving) {
				s.set(name, Member{Life: name, State: Leaving})
			}
			for _, name := range words(tt.down) {
				h.Up[name] = false
			}
			for _, name := range words(tt.full) {
				h.Full[name] = true
			}
			if got := Place(&s, h).Wanted[0]; !slices.Equal(got, words(tt.want)) {
				t.Errorf("wanted are %q, want %q", got, tt.want)
			}
		})
	}
}

func bigCluster(t testing.TB, count int) *sim {
	racks := make([]string, 10)
	for i := range racks {
		racks[i] = fmt.Sprint("r", i)
	}
	s := newSim(t, 4096, nodes(1, 3, racks...))
	s.policy(3)
	for name, rack := range nodes(4, count, racks...) {
		s.join(name, rack)
	}
	s.plan()
	for _, g := range s.groups { // as if it had always been so
		g.voters, g.copied = slices.Clone(s.state.Group(g.id).Wanted), map[string]int{}
		g.leader, g.conf = g.voters[0], 2
		if g.id == ControlGroup {
			g.nonvoters = missing(s.state.names(), g.voters)
		}
		for _, n := range append(slices.Clone(g.voters), g.nonvoters...) {
			g.copied[n] = 100
		}
	}
	s.settle()
	s.checkReached()
	s.moves = 0
	return s
}

func BenchmarkPlace(b *testing.B) {
	s := bigCluster(b, 99)
	b.Run("rest", func(b *testing.B) {
		for b.Loop() {
			Place(s.state, s.health)
		}
	})
	s.join("n100", "r0")
	b.Run("join", func(b *testing.B) {
		for b.Loop() {
			Place(s.state, s.health)
		}
	})
	first := newSim(b, 4096, nodes(1, 3, "r1", "r2", "r3"))
	first.policy(3)
	for name, rack := range nodes(4, 100, "r1", "r2", "r2", "r3", "r3", "r3") {
		first.join(name, rack)
	}
	b.Run("all=unequal", func(b *testing.B) {
		for b.Loop() {
			Place(first.state, first.health)
		}
	})
}

package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestRandomMembers changes the members of a group while its nodes are killed, cut off and refused
// space, and entries are published. Each acknowledged entry is applied exactly once, a refused one
// never. All nodes that ever apply an entry apply the same one, and no term has two leaders.
func TestRandomMembers(t *testing.T) { randomMembers(t, 12) }

func randomMembers(t *testing.T, histories int) {
	t.Parallel()
	var all tally
	eachHistory(t, histories, func(t *testing.T) { runMembers(t, &all) })
	if all.acked < 3*histories || all.changes == 0 {
		t.Errorf("too little has happened in %d histories: %+v", histories, all)
	}
}

// tally counts what has happened in all histories.
type tally struct{ acked, changes, refusals int }

// memberFaults names the changes more than once because some of them are refused.
var memberFaults = []string{
	"add", "add", "add", "promote", "promote", "promote", "promote", "remove", "remove", "remove",
	"isolate", "separate", "heal", "heal", "kill", "open", "open", "restart", "transfer", "full", "room", "compact",
}

// memberHistory checks what several nodes do.
type memberHistory struct {
	*growing
	history
	full    map[string]*atomic.Bool
	refused atomic.Int32 // how often a log was refused space

	mu      sync.Mutex
	leaders map[Term]string
	applied map[Index]string
}

func (h *memberHistory) configure(cfg *Config) {
	node, changed := cfg.Node, cfg.LeaderChanged
	cfg.SegmentBytes = smallSegment
	cfg.Space = func(int64) error {
		if h.full[node].Load() {
			h.refused.Add(1)
			return errFull
		}
		return nil
	}
	cfg.LeaderChanged = func(leader string, term Term) {
		h.mu.Lock()
		if old := h.leaders[term]; leader != "" && old != "" && old != leader {
			h.growing.t.Errorf("term %d has two leaders, %s and %s", term, old, leader)
		} else if leader != "" {
			h.leaders[term] = leader
		}
		h.mu.Unlock()
		changed(leader, term)
	}
}

func (h *memberHistory) same(e Entry) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	is := fmt.Sprintf("%d %.30s", e.Term, e.Data)
	if was, known := h.applied[e.Index]; known && was != is {
		return fmt.Errorf("entry %d is %q, but another node has applied %q", e.Index, is, was)
	}
	h.applied[e.Index] = is
	return nil
}

// runMembers runs one history.
func runMembers(t *testing.T, all *tally) {
	t.Log("a history begins")
	g := makeGrowing(t, t.TempDir(), 3, 5)
	h := &memberHistory{growing: g, history: history{answers: map[string]error{}}, full: map[string]*atomic.Bool{}, leaders: map[Term]string{}, applied: map[Index]string{}}
	for _, name := range g.names {
		h.full[name] = &atomic.Bool{}
	}
	g.heartbeat = 100 * time.Millisecond
	g.more, g.check = h.configure, h.same
	defer g.end()
	g.found()
	for i := range 6 + rand.IntN(9) {
		step, who := memberFaults[rand.IntN(len(memberFaults))], rand.IntN(len(g.names))
		t.Log(step, g.names[who])
		if h.run(step, who) {
			all.changes++
		}
		h.burst(g.cluster, fmt.Sprintf("%d-%s%s", i, step, strings.Repeat(".", smallSegment/6)))
	}

	g.heal()
	for _, name := range g.names {
		h.full[name].Store(false)
		if _, err := os.Stat(g.nodes[name].dir); err == nil && g.nodes[name].group == nil {
			g.open(name)
		}
	}
	last := ""
	for try, err := 0, ErrUnknown; err != nil; try++ {
		if !errors.Is(err, ErrUnknown) || try > 50 {
			t.Fatalf("the healed cluster accepts no proposal: %v", err)
		}
		last = fmt.Sprintf("last %d", try)
		_, err = g.publishWithin(patience, last)
	}
	h.waits.Wait()
	members := g.lead().group.Members()
	for _, name := range g.names {
		if !members.has(name) {
			g.kill(name)
		} else if g.nodes[name].group == nil {
			t.Errorf("%s is a member and has no files", name)
		}
	}
	count := map[string]int{}
	for _, data := range g.agree(last) {
		count[data]++
	}
	for data, err := range h.answers {
		if err == nil {
			all.acked++
		}
		if n := count[data]; err == nil && n != 1 || n > 1 || n > 0 && !errors.Is(err, ErrUnknown) && err != nil {
			t.Errorf("%.30s was answered %v, and applied %d times", data, err, n)
		}
	}
	all.refusals += int(h.refused.Load())
}

// run makes one step and reports whether it has changed the members.
func (h *memberHistory) run(step string, who int) (changed bool) {
	g, name := h.growing, h.growing.names[who]
	n := g.nodes[name]
	switch step {
	case "isolate":
		g.isolate(name)
	case "separate":
		g.separate(name, g.names[(who+1)%len(g.names)])
	case "heal":
		g.heal()
	case "kill":
		g.kill(name)
	case "open":
		if _, err := os.Stat(n.dir); err == nil && n.group == nil {
			g.open(name)
		}
	case "restart":
		if n.group != nil {
			n.group.restart()
		}
	case "full", "room":
		h.full[name].Store(step == "full")
	case "compact":
		if n.group != nil {
			at := n.group.Applied() // it may be too early for either
			_ = n.group.SaveSnapshot(at, n.machine.write(at))
			_ = n.group.Trim(at)
		}
	default:
		return h.ask(step, who)
	}
	return false
}

// ask asks the leader, if there is one soon, for a change that may be refused.
func (h *memberHistory) ask(step string, who int) bool {
	g := h.growing
	ctx, cancel := context.WithTimeout(context.Background(), 10*g.heartbeat)
	defer cancel()
	var leader *node
	if !g.events.until(10*g.heartbeat, func() bool {
		i := slices.IndexFunc(g.alive(), func(n *node) bool { return n.group.Leading() && n.group.Confirm(ctx) == nil })
		if i >= 0 {
			leader = g.alive()[i]
		}
		return i >= 0
	}) {
		return false
	}
	now := leader.group.Members()
	if step == "transfer" {
		_ = leader.group.Transfer(ctx, "")
		return false
	}
	could := slices.DeleteFunc(slices.Clone(g.names), func(name string) bool {
		return name == leader.name || now.has(name) == (step == "add") || step == "promote" && slices.Contains(now.Voters, name)
	})
	if len(could) == 0 {
		return false
	}
	name := could[who%len(could)]
	switch step {
	case "add":
		g.leave(name)
		end, err := leader.group.Invite(ctx, name)
		if err != nil {
			return false
		}
		g.offline(name, func(stable *StableStore) error { return Join(g.nodes[name].dir, stable, 7, leader.name, end) })
		g.joined[name] = true
		g.open(name)
	case "promote":
		g.events.until(5*g.heartbeat, func() bool { return leader.group.Level(name) })
	}
	_, err := leader.group.Change(ctx, Step(step), name, now.Index)
	return err == nil
}

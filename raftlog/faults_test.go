package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestRandomFaults checks that all machines apply the same entries in the same order, whatever
// happens to the nodes. Each acknowledged entry is applied exactly once, a refused one never, and
// any other at most once. No entry is applied before a majority has stored it.
func TestRandomFaults(t *testing.T) { randomFaults(t, 12) }

func randomFaults(t *testing.T, histories int) {
	t.Parallel()
	acked := 0
	eachHistory(t, histories, func(t *testing.T) { acked += runHistory(t) })
	if acked < 3*histories {
		t.Errorf("only %d entries were acknowledged in %d histories", acked, histories)
	}
}

// eachHistory calls run n times in a row, each time in a new bubble. A history has no seed, because the order in which
// goroutines run would differ anyway. It logs its steps instead.
func eachHistory(t *testing.T, n int, run func(*testing.T)) {
	for i := 0; i < n && !t.Failed(); i++ {
		simtest.RunSerial(t, run)
	}
}

var faults = []string{"isolate", "separate", "heal", "kill", "open", "restart", "transfer"}

// runHistory runs one history and returns how many entries were acknowledged. Half of the steps
// first wait until there is a leader, if there can be one, and until the proposals are answered.
func runHistory(t *testing.T) (acked int) {
	nodes := 3 + 2*rand.IntN(2)
	t.Logf("a history with %d nodes", nodes)
	c := makeCluster(t, t.TempDir(), nodes)
	c.change = func(cfg *Config) { // Writes take time, so that faults happen during them.
		cfg.Slow = func() { time.Sleep(rand.N(2 * time.Millisecond)) }
	}
	c.heartbeat = 100 * time.Millisecond
	c.carry = newShuffle(8).carry
	c.check = func(e Entry) error {
		if n := c.witness.copies(e); n <= nodes/2 {
			return fmt.Errorf("entry %d of term %d was applied, but only %d of %d nodes have it", e.Index, e.Term, n, nodes)
		}
		return nil
	}
	defer c.end()
	for _, name := range c.names {
		c.open(name)
	}
	c.leader()
	h := &history{answers: map[string]error{}}
	for i := range 3 + rand.IntN(5) {
		step, who, settle := faults[rand.IntN(len(faults))], rand.IntN(nodes), rand.IntN(2) == 0
		name := c.names[who]
		n := c.nodes[name]
		t.Logf("%s %s, settled: %v", step, name, settle)
		if settle {
			c.events.until(4*c.heartbeat, func() bool { return slices.ContainsFunc(c.alive(), func(n *node) bool { return n.group.Leading() }) })
			h.burst(c, fmt.Sprintf("%d=%s", i, step))
			c.events.until(2*c.heartbeat, h.settled)
		}
		h.burst(c, fmt.Sprintf("%d-%s", i, step)) // some entries are in flight during the step
		time.Sleep(rand.N(4 * time.Millisecond))
		switch step {
		case "isolate":
			c.isolate(name)
		case "separate":
			c.separate(name, c.names[(who+1)%nodes])
		case "heal":
			c.heal()
		case "kill":
			c.kill(name)
		case "open":
			if n.group == nil {
				c.open(name)
			}
		case "restart":
			if n.group != nil {
				n.group.restart()
			}
		case "transfer":
			if n.group != nil {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				_ = n.group.Transfer(ctx, "")
				cancel()
			}
		}
		h.burst(c, fmt.Sprintf("%d+%s", i, step))
	}

	c.heal()
	for _, name := range c.names {
		if c.nodes[name].group == nil {
			c.open(name)
		}
	}
	last := ""
	for try, err := 0, ErrUnknown; err != nil; try++ { // elections may go on for a while
		if !errors.Is(err, ErrUnknown) || try > 50 {
			t.Fatalf("the healed cluster accepts no proposal: %v", err)
		}
		last = fmt.Sprintf("last %d", try)
		_, err = c.publishWithin(patience, last)
	}
	h.waits.Wait()
	count := map[string]int{}
	for _, data := range c.agree(last) {
		count[data]++
	}
	c.sameLogs()
	for data, err := range h.answers {
		if err == nil {
			acked++
		}
		switch n := count[data]; {
		case err == nil && n != 1:
			t.Errorf("%s was acknowledged, but applied %d times", data, n)
		case errors.Is(err, ErrUnknown) && n > 1:
			t.Errorf("%s was applied %d times", data, n)
		case err != nil && !errors.Is(err, ErrUnknown) && n > 0:
			t.Errorf("%s was refused (%v), but applied %d times", data, err, n)
		}
	}
	return acked
}

// history records the answers to proposals.
type history struct {
	waits sync.WaitGroup

	mu       sync.Mutex
	proposed int
	answers  map[string]error
}

func (h *history) settled() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.answers) == h.proposed
}

// burst proposes a few entries to every live node.
func (h *history) burst(c *cluster, name string) {
	for _, n := range c.alive() {
		for i := range 4 {
			data := fmt.Sprintf("%s-%s-%d", name, n.name, i)
			p := n.group.Propose([]byte(data))
			h.mu.Lock()
			h.proposed++
			h.mu.Unlock()
			h.waits.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				defer cancel()
				_, err := p.Wait(ctx)
				h.mu.Lock()
				defer h.mu.Unlock()
				h.answers[data] = err
			})
		}
	}
}

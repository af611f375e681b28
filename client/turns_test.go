package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/client/internal/backoff"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestTurns checks that a turn passes on when its handshake is done, or after a while. So a silent
// server does not keep other handshakes waiting.
func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := make(turns, 2)
		var done [2]func()
		for i := range done {
			var err error
			if done[i], err = all.take(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		third, err := all.take(t.Context())
		if waited := time.Since(began); err != nil || waited != turnLasts {
			t.Errorf("the third of two turns came after %v, %v; want %v", waited, err, turnLasts)
		}
		done[0]() // its turn has already expired and must not be released twice
		done[1]()
		if len(all) != 1 {
			t.Errorf("%d turns are in use, want 1", len(all))
		}
		third()
		third()
		if len(all) != 0 {
			t.Errorf("%d turns are in use, want none", len(all))
		}
	})
}

func TestTurnOfOneWhoLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := make(turns, 1)
		done, err := all.take(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer done()
		ctx, cancel := context.WithTimeout(t.Context(), turnLasts/2)
		defer cancel()
		if _, err := all.take(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v, want context.DeadlineExceeded", err)
		}
	})
}

// TestDialServerThatIsFull checks that Dial retries a server that has too many handshakes, with
// growing pauses.
func TestDialServerThatIsFull(t *testing.T) { simtest.Run(t, testDialServerThatIsFull) }

func testDialServerThatIsFull(t *testing.T) {
	f := startFake(t, 1, 1)
	f.nodes[0].full.set(3)
	f.dial(t)
	pauses := f.nodes[0].full.pauses()
	if len(pauses) != 3 {
		t.Fatalf("pauses %v, want 3", pauses)
	}
	for i, p := range pauses {
		least, most := backoff.Crowded.Range(i + 1)
		checkDuration(t, fmt.Sprint("pause ", i+1), p, least, most)
	}
}

// TestSubscribeWhenNodesAreFull checks a subscription whose node has died. It tries the other
// nodes, and retries full ones with pauses.
func TestSubscribeWhenNodesAreFull(t *testing.T) { simtest.Run(t, testSubscribeWhenNodesAreFull) }

func testSubscribeWhenNodesAreFull(t *testing.T) {
	f := startFake(t, 3, 1)
	f.append("lobby", "one")
	c := f.dial(t)
	home := c.router.home.node
	var full []*fullness
	for _, n := range f.nodes {
		if n.name != home {
			n.full.set(3)
			full = append(full, &n.full)
		}
	}
	for m, err := range c.Subscribe(within(t), "lobby") {
		if err != nil {
			t.Fatal(err)
		}
		if m.Seq == 2 {
			break
		}
		for _, n := range f.nodes {
			if n.name == home {
				n.kill()
			}
		}
		f.append("lobby", "two")
	}
	asked := 0
	for _, n := range full {
		n.mu.Lock()
		asked += len(n.asked)
		n.mu.Unlock()
		for i, p := range n.pauses() {
			// The subscription may be in a pause of its own when that of the node ends.
			least, most := backoff.Crowded.Range(i + 1)
			checkDuration(t, fmt.Sprint("pause ", i+1), p, least, most+backoff.Retry.Longest)
		}
	}
	if asked < 5 || asked > 7 {
		t.Errorf("two nodes that each refuse 3 handshakes were asked %d times, want 5 to 7", asked)
	}
}

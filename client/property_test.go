package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestAnyFaults checks what must hold whatever goes wrong. An acked message is in the log once,
// with its number. A message whose publish failed without ErrOutcomeUnknown is not in the log. Each
// room is in the order of the calls. The faults are drawn in advance, one for each publish that
// reaches a server, so that a run can be repeated.
func TestAnyFaults(t *testing.T) {
	t.Parallel()
	faults := []act{
		{refuse: &wire.Refused{Code: wire.CodeOverloaded, RetryAfter: 1}},
		{refuse: &wire.Refused{Code: wire.CodeUnavailable}},
		{refuse: &wire.Refused{Code: wire.CodeNotLeader}},
		{refuse: &wire.Refused{Code: wire.CodeDenied}},
		{refuse: &wire.Refused{Code: wire.CodeUnknownOutcome, Maybe: true}},
		{refuse: &wire.Refused{Code: wire.CodeUnknownOutcome, Maybe: true}, apply: true},
		{refuse: &wire.Refused{Code: wire.CodeSessionExpired}},
		{kill: true},
		{kill: true, apply: true},
	}
	rapid.Check(t, func(rt *rapid.T) {
		script := rapid.SliceOfN(rapid.IntRange(-12, len(faults)+2), 0, 60).Draw(rt, "script")
		cancelled := rapid.SliceOfNDistinct(rapid.IntRange(0, 59), 0, 4, rapid.ID).Draw(rt, "cancelled")
		pause := time.Duration(rapid.Int64Range(0, int64(roundTrip)).Draw(rt, "pause"))
		onPublish := func(n *fakeNode, id wire.SessionID, p wire.Publish) act {
			if len(script) == 0 {
				return act{}
			}
			do := script[0]
			script = script[1:]
			switch {
			case do < 0:
				return act{}
			case do == len(faults): // the leader moves, and clients get no new map
				part := n.f.parts[wire.PartitionOf(p.Room, 2)]
				part.leader = 1 - part.leader
				part.term++
				return act{}
			case do == len(faults)+1:
				// The leader moves, perhaps back, and all clients get the new map.
				part := n.f.parts[wire.PartitionOf(p.Room, 2)]
				part.leader = 1 - part.leader
				part.term++
				n.f.tellLocked()
				return act{}
			case do > len(faults): // all sessions are forgotten, and the connection breaks
				for _, p := range n.f.parts {
					clear(p.sessions)
				}
				return act{kill: true}
			}
			a := faults[do]
			// The server must not refuse a publish that it has already appended.
			if a.refuse != nil && !a.refuse.Maybe {
				if s := n.f.parts[wire.PartitionOf(p.Room, 2)].sessions[id]; s != nil && p.Counter <= s.last {
					return act{}
				}
			}
			if a.refuse != nil && a.refuse.Code == wire.CodeSessionExpired {
				delete(n.f.parts[wire.PartitionOf(p.Room, 2)].sessions, id)
			}
			return a
		}
		var err error
		simtest.RunSerial(t, func(t *testing.T) {
			f := startFake(t, 2, 2, func(f *fake) { f.lastWords, f.onPublish = true, onPublish })
			err = run(f, cancelled, pause)
		})
		if err != nil {
			rt.Fatal(err) // outside the bubble, so that rapid can shrink the script
		}
	})
}

// run publishes 60 messages to three rooms, with a pause after each, and returns what is wrong with
// the outcomes.
func run(f *fake, cancelled []int, pause time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // each of 60 faults may cause a pause
	defer cancel()
	c, err := Dial(ctx, f.addrs(), f.options()...)
	if err != nil {
		return err
	}
	defer c.Close()
	rooms := []string{"lobby", "hall", "yard"}
	var all []*Pending
	for i := range 60 {
		mine, end := context.WithCancel(ctx)
		defer end()
		p, err := c.PublishAsync(mine, rooms[i%3], fmt.Appendf(nil, "m%d", i))
		if err != nil {
			return err
		}
		all = append(all, p)
		for _, n := range cancelled {
			if n == i {
				end()
			}
		}
		time.Sleep(pause)
	}
	c.Flush(ctx)
	if ctx.Err() != nil {
		return errors.New("some publishes got no answer")
	}
	seqs := make(map[string]uint64)
	for _, room := range rooms {
		last := -1
		for i, m := range f.room(room) {
			var nr int
			fmt.Sscanf(m.payload, "m%d", &nr)
			if seqs[m.payload] != 0 || nr <= last {
				return fmt.Errorf("room %q: %s at %d, after m%d", room, m.payload, i+1, last)
			}
			seqs[m.payload], last = uint64(i+1), nr
		}
	}
	for i, p := range all {
		r, err := p.Wait(ctx)
		have := seqs[fmt.Sprintf("m%d", i)]
		switch {
		case err == nil && have != r.Seq:
			return fmt.Errorf("m%d was acked with seq %d, but has seq %d in the log", i, r.Seq, have)
		case err != nil && !errors.Is(err, ErrOutcomeUnknown) && have != 0:
			return fmt.Errorf("m%d failed with %v, but has seq %d in the log", i, err, have)
		}
	}
	return nil
}

// TestConcurrentPublishers publishes from many goroutines while leaders move. Each goroutine's
// messages must stay in order.
func TestConcurrentPublishers(t *testing.T) { simtest.Run(t, testConcurrentPublishers) }

func testConcurrentPublishers(t *testing.T) {
	f := startFake(t, 3, 4)
	c := f.dial(t)
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			room := fmt.Sprintf("room %d", g)
			for i := range 50 {
				if g == 0 && i%10 == 5 {
					f.lead(i%4, i%3, i%20 == 5)
				}
				r, err := c.Publish(within(t), room, fmt.Appendf(nil, "m%d", i+1))
				if err != nil || r.Seq != uint64(i+1) {
					t.Errorf("%s: publish %d: %+v, %v", room, i+1, r, err)
				}
			}
		})
	}
	all.Wait()
	if err := c.Flush(within(t)); err != nil {
		t.Error(err)
	}
}

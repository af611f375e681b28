package client

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

func TestRead(t *testing.T) {
	start := func(t *testing.T) *Client {
		f := startFake(t, 2, 2)
		f.append("lobby", "a", "b", "c", "d") // a second apart
		f.append("trimmed", "a", "b", "c", "d")
		f.trim("trimmed", 3)
		f.append("emptied", "a", "b")
		f.trim("emptied", 3)
		return f.dial(t)
	}
	second := time.Unix(0, fakeEpoch+2e9)
	for _, tt := range []struct {
		name, room string
		opts       []SubscribeOption
		want       string
	}{
		{name: "everything", room: "lobby", want: "[1:a 2:b 3:c 4:d]"},
		{name: "an unused room", room: "new", want: "[]"},
		{name: "after a message", room: "lobby", opts: []SubscribeOption{After(2)}, want: "[3:c 4:d]"},
		{name: "after the last one", room: "lobby", opts: []SubscribeOption{After(4)}, want: "[]"},
		{name: "from now", room: "lobby", opts: []SubscribeOption{FromNow()}, want: "[]"},
		{name: "until a message", room: "lobby", opts: []SubscribeOption{After(1), Until(3)}, want: "[2:b 3:c]"},
		{name: "until before the first one", room: "lobby", opts: []SubscribeOption{Until(0)}, want: "[]"},
		{name: "the other way round", room: "lobby", opts: []SubscribeOption{Until(3), After(1)}, want: "[2:b 3:c]"},
		{name: "until one to come", room: "lobby", opts: []SubscribeOption{After(3), Until(30)}, want: "[4:d]"},
		{name: "until one before the start", room: "lobby", opts: []SubscribeOption{After(3), Until(2)}, want: "[]"},
		{name: "between two times", room: "lobby", opts: []SubscribeOption{FromTime(second), UntilTime(second.Add(2 * time.Second))}, want: "[2:b 3:c]"},
		{name: "between times to come", room: "lobby", opts: []SubscribeOption{FromTime(second.Add(time.Hour)), UntilTime(second.Add(2 * time.Hour))}, want: "[]"},
		{name: "trimmed", room: "trimmed", opts: []SubscribeOption{After(0)}, want: "[1-2 3:c 4:d]"},
		{name: "the trimmed part", room: "trimmed", opts: []SubscribeOption{After(0), Until(1)}, want: "[1-1]"},
		{name: "all trimmed", room: "emptied", want: "[]"},
		{name: "all trimmed, after a message", room: "emptied", opts: []SubscribeOption{After(1)}, want: "[2-2]"},
	} {
		simtest.Subtest(t, tt.name, func(t *testing.T) {
			c := start(t)
			got := []string{}
			for m, err := range c.Read(within(t), tt.room, tt.opts...) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, show(m))
			}
			if fmt.Sprint(got) != tt.want {
				t.Errorf("got %v, want %s", got, tt.want)
			}
		})
	}
	simtest.Subtest(t, "beyond the head", func(t *testing.T) {
		c := start(t)
		for _, seq := range []uint64{5, math.MaxUint64} {
			beyond := new(BeyondHeadError)
			for _, err := range c.Read(within(t), "lobby", After(seq)) {
				if !errors.As(err, &beyond) {
					t.Errorf("after %d: %v, want a BeyondHeadError", seq, err)
				}
			}
			if beyond.Head != 4 {
				t.Errorf("after %d: %+v", seq, beyond)
			}
		}
	})
}

// TestUntilTimeAtARedactedMessage: the subscription ends before it, although its time does not come with the gap.
func TestUntilTimeAtARedactedMessage(t *testing.T) { simtest.Run(t, testUntilTimeAtARedactedMessage) }

func testUntilTimeAtARedactedMessage(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	f.append("lobby", "a", "b", "c") // a second apart
	if err := c.Redact(within(t), "lobby", 3); err != nil {
		t.Fatal(err)
	}
	got := []string{}
	for m, err := range c.Subscribe(within(t), "lobby", UntilTime(time.Unix(0, fakeEpoch+3e9))) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, show(m))
	}
	if fmt.Sprint(got) != "[1:a 2:b]" {
		t.Errorf("got %v", got)
	}
}

// TestSubscribeUntil checks that a subscription ends by itself, also with a message that has yet to come.
func TestSubscribeUntil(t *testing.T) { simtest.Run(t, testSubscribeUntil) }

func testSubscribeUntil(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	f.append("lobby", "a", "b")
	got := []string{}
	for m, err := range c.Subscribe(within(t), "lobby", Until(3), OnReady(func(next uint64) { got = append(got, fmt.Sprint("ready for ", next)) })) {
		if err != nil {
			t.Fatal(err)
		}
		if got = append(got, show(m)); m.Seq == 2 {
			f.append("lobby", "c", "d")
		}
	}
	if want := "[ready for 1 1:a 2:b 3:c]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

// TestOnReady: whoever publishes when a subscription from now on is ready is heard.
func TestOnReady(t *testing.T) { simtest.Run(t, testOnReady) }

func testOnReady(t *testing.T) {
	f := startFake(t, 2, 1)
	c := f.dial(t)
	f.append("lobby", "a")
	ready := 0
	for m, err := range c.Subscribe(within(t), "lobby", FromNow(), OnReady(func(next uint64) {
		if ready++; next != 2 {
			t.Errorf("ready for %d, want 2", next)
		}
		go f.append("lobby", "b")
	})) {
		if err != nil || show(m) != "2:b" {
			t.Errorf("got %s, %v", show(m), err)
		}
		break
	}
	if ready != 1 {
		t.Errorf("ready %d times", ready)
	}
}

// TestSubscribeBatches checks that messages come together, in order, and none twice, also if a server fails between them.
func TestSubscribeBatches(t *testing.T) { simtest.Run(t, testSubscribeBatches) }

func testSubscribeBatches(t *testing.T) {
	f := startFake(t, 2, 1)
	c := f.dial(t)
	f.append("lobby", "a", "b", "c")
	f.trim("lobby", 2)
	got, largest := []string{}, 0
	for batch, err := range c.SubscribeBatches(within(t), "lobby", After(0), Until(5)) {
		if err != nil {
			t.Fatal(err)
		}
		largest = max(largest, len(batch))
		for _, m := range batch {
			if got = append(got, show(m)); m.Seq == 3 {
				f.nodes[0].breakConns(0)
				f.nodes[1].breakConns(0)
				f.append("lobby", "d", "e", "f")
			}
		}
	}
	if want := "[1-1 2:b 3:c 4:d 5:e]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
	if largest < 2 {
		t.Errorf("the largest batch had %d messages", largest)
	}
	for batch, err := range c.SubscribeBatches(within(t), "lobby") {
		if err != nil || len(batch) == 0 {
			t.Errorf("%v, %v", batch, err)
		}
		break // ends the subscription
	}
}

// TestReadOfWhatIsGone: nothing is wanted of what the room still has.
func TestReadOfWhatIsGone(t *testing.T) { simtest.Run(t, testReadOfWhatIsGone) }

func testReadOfWhatIsGone(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	f.append("lobby", "a", "b", "c", "d", "e")
	f.trim("lobby", 4)
	for m, err := range c.Read(t.Context(), "lobby", Until(2)) {
		t.Errorf("Read until 2 yields %+v, %v", m, err)
	}
	for m, err := range c.Subscribe(t.Context(), "lobby", Until(2)) {
		t.Errorf("Subscribe until 2 yields %+v, %v", m, err)
	}
	f.mu.Lock()
	f.onSubscribe = func(*fakeNode, wire.Subscribe) []wire.Frame {
		f.trim("lobby", 6) // after the Read has asked what there is
		return nil
	}
	f.mu.Unlock()
	for m, err := range c.Read(t.Context(), "lobby") {
		t.Errorf("Read of a room that has just been deleted yields %+v, %v", m, err)
	}
}

package partition

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/raftlog"
)

// TestChosen checks that of each range of so many seqs one is followed, however a room's messages are
// divided into blocks.
func TestChosen(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		room, every := rapid.String().Draw(t, "room"), rapid.Uint64Range(1, 50).Draw(t, "every")
		seen := map[uint64]int{}
		last := Seq(20 * every)
		for first := Seq(1); first <= last; {
			end := first + Seq(rapid.IntRange(0, 60).Draw(t, "more"))
			for seq := chosen(room, first, every); seq <= end; seq = chosen(room, seq+1, every) {
				if seq < first {
					t.Fatalf("from %d on %d is chosen", first, seq)
				}
				seen[uint64(seq)/every]++
			}
			first = end + 1
		}
		for part := uint64(1); part < 20; part++ {
			if seen[part] != 1 {
				t.Fatalf("of the messages from %d on %d are chosen, want one of %d", part*every, seen[part], every)
			}
		}
	})
}

// TestChosenDiffer checks that rooms do not all have their messages at the same places.
func TestChosenDiffer(t *testing.T) {
	places := map[Seq]bool{}
	for i := range 100 {
		places[chosen(fmt.Sprint("room-", i), 1000, 1000)-1000] = true
		places[chosen("lobby", Seq(1000*(i+1)), 1000)%1000] = true
	}
	if len(places) < 150 {
		t.Errorf("200 messages are at %d places of a thousand", len(places))
	}
}

// traced opens a replica that follows all messages, and returns where it tells about them.
func traced(t *testing.T, cfg Config) (*replica, chan Trip) {
	trips := make(chan Trip, 1000)
	cfg.Tracer = &Tracer{Tell: func(trip Trip) { trips <- trip }}
	cfg.Tracer.Follow(1)
	return openReplica(t, cfg), trips
}

func stagesOf(spans []drift.Span) string {
	var names []string
	for _, s := range spans {
		names = append(names, s.Stage.String())
	}
	return strings.Join(names, " ")
}

// TestTraceOfAPublish checks what is told about a message on the node that it was published to.
func TestTraceOfAPublish(t *testing.T) { simtest.Run(t, testTraceOfAPublish) }

func testTraceOfAPublish(t *testing.T) {
	r, trips := traced(t, Config{})
	before := time.Now()
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	trip := receive(t, trips)
	after := time.Now()
	if trip.Partition != 3 || trip.Room != "lobby" || trip.Seq != 1 || trip.Index == 0 || trip.Size != len("m1") || trip.Time != r.messageTime(t, "lobby", 1) {
		t.Errorf("%+v", trip.Trace)
	}
	if got := stagesOf(trip.Spans); got != "receive propose append commit apply" || !trip.Published || trip.Write != 0 {
		t.Errorf("stages %s of %+v", got, trip)
	}
	at := before
	for i, s := range trip.Spans {
		if s.Began.Before(at) || s.Ended.Before(s.Began) || i > 0 && !s.Began.Equal(at) {
			t.Errorf("%v is from %v to %v, and the stage before ended at %v", s.Stage, s.Began, s.Ended, at)
		}
		at = s.Ended
	}
	if at.After(after) {
		t.Errorf("the last stage ends %v later than now", at.Sub(after))
	}
	select {
	case more := <-trips:
		t.Errorf("one publish is told twice: %+v", more)
	default:
	}
}

// TestTraceOfWrites checks that a message in many connections does not make as many spans.
func TestTraceOfWrites(t *testing.T) { simtest.Run(t, testTraceOfWrites) }

func testTraceOfWrites(t *testing.T) {
	r, trips := traced(t, Config{})
	w := r.Watch("lobby", cursorAt(1, ""))
	defer w.Leave()
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	applied := receive(t, trips).Spans[4].Ended
	blocks := r.Newest("lobby", 1, 1)
	if w.Delivered(time.Now(), []Block{blocks[0].behind(2)}); len(trips) > 0 {
		t.Errorf("a connection that had the message already is told: %+v", <-trips)
	}
	for range 100 {
		w.Delivered(time.Now(), blocks)
	}
	for _, number := range []int{1, 2, 3, 4, 5, 6, 7, 8, 16, 32, 64} {
		trip := receive(t, trips)
		if trip.Write != number || trip.Seq != 1 || stagesOf(trip.Spans) != "write" || trip.Spans[0].Began.Before(applied) {
			t.Errorf("%+v, want write %d after %v", trip, number, applied)
		}
	}
	if len(trips) > 0 {
		t.Errorf("write %d is told, too", (<-trips).Write)
	}
}

// TestTraceOfACopy checks what a replica tells about an entry that another node has proposed. Its spans
// have the leader's time.
func TestTraceOfACopy(t *testing.T) { simtest.Run(t, testTraceOfACopy) }

func testTraceOfACopy(t *testing.T) {
	const ahead = time.Hour
	r, trips := traced(t, Config{Ahead: func(string) time.Duration { return ahead }})
	r.cancel() // no other goroutine looks
	r.tasks.Wait()
	r.lookAtDrift(time.Now())
	m := NewMachine()
	m.Apply(1, encodeOpen(1, time.Hour, sessionIDs("anna")))
	now := time.Now()
	taken, applied := now.Add(-9*time.Second), now.Add(-time.Second)
	entry := func(age time.Duration) (raftlog.Entry, Outcome) {
		all := []sent{
			{session: "anna", counter: 9, room: "lobby", payload: "refused"},
			{session: "anna", counter: 1, room: "lobby", payload: "four"},
			{session: "anna", counter: 2, room: "lobby", payload: "eleven"},
		}
		out, err := m.Apply(2, packed(now.Add(ahead-age).UnixNano(), all...))
		if err != nil || len(out.Blocks) != 1 {
			t.Fatalf("%+v, %v", out, err)
		}
		times := raftlog.Times{Taken: taken, Append: 2 * time.Second, Held: time.Second, Commit: 3 * time.Second}
		out.passage = drift.Passage{Times: times, Applied: new(drift.Applied)}
		r.drift.End(out.passage.Applied, applied)
		return raftlog.Entry{Index: 2, Times: times}, out
	}

	e, out := entry(10 * time.Second)
	if out.traced = r.follow(&e, out.Blocks, 1); !out.traced || out.Blocks[0].sizeOf(2) != len("eleven") {
		t.Fatalf("the entry is not followed: %+v", out)
	}
	r.tracer.copied(&out)
	r.tracer.published(drift.Departure{}, &out) // it was not
	trip := receive(t, trips)
	if trip.Published || trip.Size != len("four") || stagesOf(trip.Spans) != "append apply" || len(trips) > 0 {
		t.Errorf("%+v and %d more", trip, len(trips))
	}
	for i, want := range []time.Time{taken, taken.Add(2 * time.Second), taken.Add(6 * time.Second), applied} {
		got := []time.Time{trip.Spans[i/2].Began, trip.Spans[i/2].Ended}[i%2]
		if off := got.Sub(want.Add(ahead)); off.Abs() > ms {
			t.Errorf("time %d of %+v is off by %v", i, trip.Spans, off)
		}
	}

	if e.Times.Taken = (time.Time{}); r.follow(&e, out.Blocks, 1) {
		t.Error("an entry from before the start is followed")
	}
	m = NewMachine()
	m.Apply(1, encodeOpen(1, time.Hour, sessionIDs("anna")))
	if e, out = entry(2 * maxTraceAge); r.follow(&e, out.Blocks, 1) || slices.ContainsFunc(out.Blocks, func(b Block) bool { return b.trace != nil }) {
		t.Error("a replica that catches up tells about old messages")
	}
}

// TestNothingIsTraced checks that a Tracer that is off is not told anything.
func TestNothingIsTraced(t *testing.T) { simtest.Run(t, testNothingIsTraced) }

func testNothingIsTraced(t *testing.T) {
	r, trips := traced(t, Config{})
	r.tracer.Follow(0)
	w := r.Watch("lobby", cursorAt(1, ""))
	defer w.Leave()
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	w.Delivered(time.Now(), r.Newest("lobby", 1, 1))
	if len(trips) > 0 {
		t.Errorf("told about %+v", <-trips)
	}
}

// BenchmarkApplyTraced applies entries of 64 messages from 8 sessions to 8 rooms, with tracing off, as it is by
// default, and of each message.
func BenchmarkApplyTraced(b *testing.B) {
	for _, every := range []uint64{0, 1000, 1} {
		b.Run(fmt.Sprint("every=", every), func(b *testing.B) {
			p := fakePartition(1)
			p.opened, p.tracer = make(chan struct{}), &Tracer{Tell: func(Trip) {}}
			p.tracer.Follow(every)
			p.mu.machine, p.mu.tail, p.mu.audience = NewMachine(), newTail(DefaultTailBytes), newAudience()
			benchmarkApplier(b, &applier{p: p})
		})
	}
}

func benchmarkApplier(b *testing.B, a *applier) {
	names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	a.Apply([]raftlog.Entry{{Index: 1, Data: encodeOpen(time.Now().UnixNano(), time.Hour, sessionIDs(names...))}})
	var all []sent
	for i := range 64 {
		all = append(all, sent{session: names[i%8], counter: 1, room: "room-" + names[i%8], name: names[i%8], payload: strings.Repeat("x", 128)})
	}
	messages := messagesOf(all)
	var p packer
	index, applied := raftlog.Index(1), 0
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		for i := range messages {
			messages[i].counter, messages[i].floor = Counter(applied/8+i/8+1), Counter(applied/8+1)
		}
		data, _ := p.pack(time.Now().UnixNano(), messages)
		index++
		entries := []raftlog.Entry{{Index: index, Data: data, Times: raftlog.Times{Taken: time.Now()}}}
		b.StartTimer()
		if out, ok := a.Apply(entries)[0].(Outcome); !ok || len(out.Blocks) != 8 {
			b.Fatalf("%+v", out)
		}
		applied += 64
	}
}

package partition

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestGuards publishes with IDs and conditions from several sessions.
func TestGuards(t *testing.T) { simtest.Run(t, testGuards) }

func testGuards(t *testing.T) {
	r := openReplica(t, Config{Level: func() Level { return TopLevel }})
	room, name := []byte("match"), []byte("Ben")
	goal := Guard{ID: NewIDKey(name, room, []byte("goal-1"))}
	for i, step := range []struct {
		payload string
		guard   Guard
		want    Answer
	}{
		{"1:0", goal, Answer{Seq: 1}},
		{"1:0", goal, Answer{Seq: 1, Duplicate: true}},
		{"2:0", goal, Answer{Seq: 1, Declined: IDTaken}},
		{"2:0", Guard{Next: 1}, Answer{Seq: 1, Declined: NotLast}},
		{"2:0", Guard{Next: 2}, Answer{Seq: 2}},
		{"1:0", goal, Answer{Seq: 1, Duplicate: true}},
	} {
		pub, told := r.session(t, string(rune('a'+i)))
		for _, duplicate := range []bool{false, true} { // the second time is a retry
			pub.PublishGuarded(1, 1, name, room, []byte(step.payload), step.guard)
			got, ok := told.next(t).([]Answer)
			want := step.want
			want.Counter, want.Count = 1, 1
			want.Duplicate = want.Duplicate || duplicate && want.Declined == 0
			if ok && len(got) == 1 {
				want.Time = got[0].Time
			}
			if !ok || len(got) != 1 || got[0] != want || (want.Time == 0) != (want.Declined > 0) {
				t.Fatalf("step %d, retry %v: got %+v, want %+v", i, duplicate, got, want)
			}
		}
		pub.Publish(2, 2, name, []byte("other"), nil) // the session goes on, whatever became of the first
		if got, ok := told.next(t).([]Answer); !ok || got[0].Seq != Seq(i)+1 {
			t.Fatalf("step %d: then got %+v", i, got)
		}
	}
}

// TestGuardsNeedAllMembers: while a member may run a version that cannot apply guards, none is
// written to the log, and publishes without one pass.
func TestGuardsNeedAllMembers(t *testing.T) { simtest.Run(t, testGuardsNeedAllMembers) }

func testGuardsNeedAllMembers(t *testing.T) {
	var known atomic.Uint64
	known.Store(uint64(levelGuards) - 1)
	r := openReplica(t, Config{Level: func() Level { return Level(known.Load()) }})
	guarded := func() any {
		pub, told := r.session(t, "anna")
		pub.PublishGuarded(1, 1, nil, []byte("lobby"), nil, Guard{Next: 1})
		return told.next(t)
	}
	if got, ok := guarded().(Refusal); !ok || !errors.Is(got.Err, ErrNoGuards) || got.Maybe || got.Counter != 1 {
		t.Fatalf("got %+v, want a refusal", got)
	}
	pub, told := r.session(t, "ben")
	send(t, pub, told, 1, "other")
	known.Store(uint64(levelGuards))
	if got, ok := guarded().([]Answer); !ok || got[0].Seq != 1 {
		t.Fatalf("got %+v, want seq 1", got)
	}
	if r.Status().Level != levelGuards { // the entry has raised it
		t.Errorf("level %d, want %d", r.Status().Level, levelGuards)
	}
}

// TestIDsExpire checks that an ID is known for IDLife and forgotten after it.
func TestIDsExpire(t *testing.T) {
	l := newLedger()
	now := int64(time.Hour)
	publish := func() Answer {
		l.add(encodeOpen(now, time.Hour, sessionIDs(time.Duration(now).String())))
		out, err := l.add(packed(now, sent{session: time.Duration(now).String(), counter: 1, name: "Ben", room: "match", payload: "goal", id: "1"}))
		if err != nil || len(out.Answers) != 1 {
			t.Fatalf("%+v, %v", out, err)
		}
		return out.Answers[0]
	}
	publish()
	for range int(IDLife / time.Second) {
		now += int64(time.Second)
		l.add(encodeTick(now, time.Hour))
	}
	if a := publish(); !a.Duplicate || a.Seq != 1 {
		t.Errorf("after %v: %+v, want the first message", IDLife, a)
	}
	now += int64(time.Second)
	if a := publish(); a.Duplicate || a.Seq != 2 {
		t.Errorf("later: %+v, want a new message", a)
	}
	l.checked(t)
}

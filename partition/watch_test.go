package partition

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition/drift"
)

// testCursor is a Cursor at a fixed position.
type testCursor struct {
	next atomic.Uint64
	name string
}

func cursorAt(next Seq, name string) *testCursor {
	c := &testCursor{name: name}
	c.next.Store(uint64(next))
	return c
}

func (c *testCursor) Next() Seq    { return Seq(c.next.Load()) }
func (c *testCursor) Name() string { return c.name }
func (c *testCursor) Wake()        {}

// TestLag checks that the lag of a cursor is that of the first message that it lacks, whether that
// is in the tail, among the newest places, or in a closed chunk.
func TestLag(t *testing.T) { simtest.Run(t, testLag) }

func testLag(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1000})
	pub, told := r.session(t, "anna")
	c := Counter(1)
	publish := func(n int, room string) {
		for range n {
			send(t, pub, told, c, room)
			c++
			time.Sleep(ms) // so that the messages differ in age
		}
	}
	publish(20, "lobby")
	r.checkpoint(t)
	until(t, "the chunk is settled", func() bool { return !r.writing() })
	publish(20, "lobby")
	r.mu.RLock()
	lobby := r.mu.machine.rooms["lobby"]
	inTail, hot, spans := r.mu.tail.rooms["lobby"][0].First, lobby.hot[0].first, lobby.spans
	r.mu.RUnlock()
	if len(spans) != 1 || hot != 21 || inTail <= hot+1 {
		t.Fatalf("the lobby has %d spans, places from seq %d, and a tail from seq %d; want 1 span, places from 21, and a later tail", len(spans), hot, inTail)
	}
	now := time.Now().Add(time.Hour)
	for _, tt := range []struct {
		name   string
		next   Seq
		behind uint64
		exact  bool // the age is exact; otherwise it may be that of an earlier message
	}{
		{"has everything", 41, 0, true},
		{"lacks the last", 40, 1, true},
		{"at the start of the tail", inTail, uint64(41 - inTail), true},
		{"before the tail", inTail - 1, uint64(42 - inTail), false},
		{"at the first place", hot, 20, true},
		{"in the closed chunk", hot - 1, 21, false},
		{"at the start of the room", 1, 40, true},
	} {
		w := r.Watch("lobby", cursorAt(tt.next, "anna's"))
		var lags []lag
		r.eachLag(now, func(l lag) { lags = append(lags, l) })
		w.Leave()
		if tt.behind == 0 {
			if len(lags) != 0 {
				t.Errorf("%s: %+v", tt.name, lags)
			}
			continue
		}
		age := time.Duration(now.UnixNano() - r.messageTime(t, "lobby", tt.next))
		if len(lags) != 1 || lags[0].next != tt.next || lags[0].behind != tt.behind || lags[0].age < age || tt.exact && lags[0].age != age {
			t.Fatalf("%s: %+v, want a lag of %d messages and %v", tt.name, lags, tt.behind, age)
		}
		if waited := lags[0].readable; waited != lags[0].age { // A single replica applies a message at once.
			t.Errorf("%s: the message has been readable for %v, want %v", tt.name, waited, lags[0].age)
		}
	}
}

// TestLagOfTrimmed checks that trimmed messages do not count as lag.
func TestLagOfTrimmed(t *testing.T) { simtest.Run(t, testLagOfTrimmed) }

func testLagOfTrimmed(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby", "lobby")
	floor := r.checkpoint(t)
	until(t, "the chunk is settled", func() bool { return !r.writing() })
	r.trim(t, floor)
	w := r.Watch("lobby", cursorAt(1, ""))
	defer w.Leave()
	if _, _, cursors := r.Drift(10); len(cursors) != 0 {
		t.Errorf("a trimmed message counts as lag: %+v", cursors)
	}
	send(t, pub, told, 3, "lobby")
	if _, _, cursors := r.Drift(10); len(cursors) != 1 || cursors[0].Next != 3 || cursors[0].Behind != 1 {
		t.Errorf("%+v, want one cursor that lacks seq 3", cursors)
	}
}

// TestDriftOfMany checks that with more rooms and cursors than fit in a page, all are counted, the
// worst are reported, and those that leave are removed.
func TestDriftOfMany(t *testing.T) { simtest.Run(t, testDriftOfMany) }

func testDriftOfMany(t *testing.T) {
	r := openReplica(t, Config{Objective: time.Hour})
	pub, told := r.session(t, "anna")
	const rooms = viewPage + 50
	var names []string
	for i := range rooms {
		names = append(names, fmt.Sprintf("room-%03d", i))
	}
	send(t, pub, told, 1, names...)
	var watches []*Watch
	for _, name := range names {
		watches = append(watches, r.Watch(name, cursorAt(2, "")))
	}
	for i := range 2*viewPage + 7 {
		watches = append(watches, r.Watch("room-007", cursorAt(1, fmt.Sprintf("client-%03d", i))))
	}
	const backlog = 5 * ms
	time.Sleep(backlog)
	watches[40].Delivered(time.Now(), []Block{{First: 2, Last: 2, Time: time.Now().Add(-time.Minute).UnixNano()}})
	watches[50].Delivered(time.Now(), []Block{{First: 2, Last: 2, Time: time.Now().Add(-time.Second).UnixNano()}})

	st, worst, cursors := r.Drift(3)
	if st.Subscribers != len(watches) || st.Backlog != backlog || st.Partition != 3 || !st.Leading || st.Leader != "n1" || !st.InObjective {
		t.Errorf("%+v", st)
	}
	if len(worst) != 3 || worst[0].Room != "room-040" || worst[1].Room != "room-050" || worst[2].Room != "room-007" {
		t.Fatalf("the worst rooms are %+v", worst)
	}
	if worst[2].Subscribers != 2*viewPage+8 || worst[2].Backlog != backlog || worst[0].Backlog != 0 {
		t.Errorf("%+v", worst)
	}
	if len(cursors) != 3 || cursors[0].Client != "client-000" || cursors[2].Client != "client-002" || cursors[0].Behind != 1 || cursors[0].Room != "room-007" {
		t.Errorf("the slowest cursors are %+v", cursors)
	}
	if _, _, cursors := r.Drift(1000); len(cursors) != 2*viewPage+7 {
		t.Errorf("%d cursors lag behind, want all those of room-007 at seq 1", len(cursors))
	}

	for i, w := range watches {
		if i%2 == 0 {
			w.Leave()
		}
	}
	if st, _, _ := r.Drift(3); st.Subscribers != len(watches)/2 {
		t.Errorf("%d subscribers are left, want %d", st.Subscribers, len(watches)/2)
	}
	for i, w := range watches {
		if i%2 == 1 {
			w.Leave()
		}
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.mu.audience.rooms) != 0 || len(r.mu.audience.byName) != 0 {
		t.Errorf("%d rooms in the list and %d in the map are left, want none", len(r.mu.audience.rooms), len(r.mu.audience.byName))
	}
}

// TestLeavesWhileLooked checks that Drift is safe while cursors come and go.
func TestLeavesWhileLooked(t *testing.T) { simtest.Run(t, testLeavesWhileLooked) }

func testLeavesWhileLooked(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	var coming sync.WaitGroup
	for i := range 4 {
		coming.Go(func() {
			for n := range 200 {
				w := r.Watch(fmt.Sprint("room-", (i+n)%3), cursorAt(1, ""))
				other := r.Watch("lobby", cursorAt(1, ""))
				w.Leave()
				other.Leave()
			}
		})
	}
	for range 50 {
		r.Drift(2)
	}
	coming.Wait()
	if st, rooms, cursors := r.Drift(2); st.Subscribers != 0 || len(rooms) != 0 || len(cursors) != 0 {
		t.Errorf("%+v, %v, %v", st, rooms, cursors)
	}
}

// TestCountLag checks how a connection that takes nothing counts: each message once, and the oldest
// one at every look. A connection that lags only for a moment does not count, and neither does one
// that reads older messages.
func TestCountLag(t *testing.T) { simtest.Run(t, testCountLag) }

func testCountLag(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	r.cancel() // no other goroutine looks
	r.tasks.Wait()
	c := Counter(2)
	publish := func(n int) {
		t.Helper()
		for range n {
			one := packed(time.Now().UnixNano(), sent{session: "anna", counter: c, floor: c, room: "lobby", payload: "m"})
			if _, err := r.group.Propose(one).Wait(deadline(t)); err != nil {
				t.Fatal(err)
			}
			c++
		}
	}
	publish(4)
	history, stuck := r.Watch("lobby", cursorAt(1, "")), r.Watch("lobby", cursorAt(6, ""))
	defer history.Leave()
	defer stuck.Leave()
	now := time.Now()
	look := func(by time.Duration) (counted uint64) {
		now = now.Add(by)
		before, _, _ := r.StageTimes(drift.Write)
		r.eachLag(now, func(l lag) { l.count(now) })
		after, _, _ := r.StageTimes(drift.Write)
		return after - before
	}
	for i, tt := range []struct {
		publish int
		after   time.Duration
		want    uint64
	}{
		{3, 0, 0},               // 6, 7 and 8 have just arrived
		{0, time.Minute, 3},     // 6 is the oldest; 7 and 8 are no longer new
		{4, time.Second, 1},     // only 6
		{2, time.Second, 1 + 4}, // 9 to 12 are no longer new
		{0, time.Second, 1 + 2}, // 13 and 14
		{0, time.Second, 1},
	} {
		publish(tt.publish)
		if got := look(tt.after); got != tt.want {
			t.Errorf("look %d counts %d messages, want %d", i, got, tt.want)
		}
	}
	stuck.cursor.(*testCursor).next.Store(15)
	if got := look(time.Second); got != 0 {
		t.Errorf("after everything was delivered, %d messages are counted, want none", got)
	}
}

// TestLagCounts checks that the p99 of a subscriber that takes nothing grows with its lag, even if
// thousands of messages arrive per second.
func TestLagCounts(t *testing.T) { simtest.Run(t, testLagCounts) }

func testLagCounts(t *testing.T) {
	r := openReplica(t, Config{})
	r.cancel() // no other goroutine looks
	r.tasks.Wait()
	w := r.Watch("lobby", &testCursor{})
	defer w.Leave()
	now := time.Now()
	l := lag{Watch: w, next: 1}
	for second := range 10 {
		now = now.Add(driftLook)
		l.last += 2000
		l.age = time.Duration(second+1) * driftLook
		l.readable = l.age
		l.count(now)
	}
	if p99 := r.driftStatus(now).P99; p99 < 8*time.Second {
		t.Errorf("a subscriber that lacks all messages of 10 s has a p99 of %v, want at least 8 s", p99)
	}
}

func BenchmarkDelivered(b *testing.B) {
	p := fakePartition(1)
	p.mu.machine, p.mu.audience = NewMachine(), newAudience()
	w := p.Watch("lobby", cursorAt(1, ""))
	now := time.Now()
	blocks := []Block{{First: 1, Last: 3, Time: now.UnixNano(), applied: new(drift.Applied)}}
	b.ReportAllocs()
	for b.Loop() {
		w.Delivered(now, blocks)
	}
}

// TestDriftByTheLeadersClock checks drift and lag when the leader's clock, which sets the time of
// messages, is fast or slow compared to the clock of this node.
func TestDriftByTheLeadersClock(t *testing.T) { simtest.Run(t, testDriftByTheLeadersClock) }

func testDriftByTheLeadersClock(t *testing.T) {
	for _, ahead := range []time.Duration{time.Minute, -time.Minute} {
		r := openReplica(t, Config{Ahead: func(node string) time.Duration { return map[string]time.Duration{"n1": ahead}[node] }})
		pub, told := r.session(t, "anna")
		send(t, pub, told, 1, "lobby")
		r.cancel() // no other goroutine looks
		r.tasks.Wait()
		r.lookAtDrift(time.Now())
		w := r.Watch("lobby", cursorAt(1, ""))
		now := time.Now()
		published := now.Add(ahead - time.Second).UnixNano() // a second ago on the leader's clock
		w.Delivered(now, []Block{{First: 2, Last: 2, Time: published}})
		if st := r.Room("lobby"); st.Drift < 900*ms || st.Drift > 1200*ms {
			t.Errorf("the leader's clock is ahead by %v: the drift is %v", ahead, st.Drift)
		}
		var got lag
		at := time.Unix(0, r.messageTime(t, "lobby", 1)).Add(5*time.Second - ahead)
		r.eachLag(at, func(l lag) { got = l })
		if got.age != 5*time.Second {
			t.Errorf("the leader's clock is ahead by %v: the lag is %v", ahead, got.age)
		}
		w.Leave()
	}
}

package partition

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog"
)

// wokenCursor counts how often it is woken.
type wokenCursor struct {
	testCursor
	times atomic.Int32
	woken chan struct{}
}

func newWokenCursor() *wokenCursor { return &wokenCursor{woken: make(chan struct{}, 1000)} }

func (c *wokenCursor) Wake() {
	c.times.Add(1)
	c.woken <- struct{}{}
}

// TestWait checks that a waiting cursor is woken once: by Apply if there are few, by the waker if
// there are many. A cursor that has something to read does not wait.
func TestWait(t *testing.T) { simtest.Run(t, testWait) }

func testWait(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	counter := Counter(1)
	for _, n := range []int{1, fewCursors, fewCursors + 1, 300} {
		cursors, watches := make([]*wokenCursor, n), make([]*Watch, n)
		_, last := r.Head("lobby")
		for i := range cursors {
			cursors[i] = newWokenCursor()
			watches[i] = r.Watch("lobby", cursors[i])
			if watches[i].Wait(last) {
				t.Fatal("a cursor waits for a message that is already there")
			}
			if watches[i].Head() != last || !watches[i].Wait(last+1) || !watches[i].Wait(last+1) {
				t.Fatal("a cursor does not wait for the next message")
			}
		}
		quiet := cursors[n/2]
		watches[n/2].Leave()
		send(t, pub, told, counter+1, "other", "lobby")
		counter += 2
		for i, c := range cursors {
			if c != quiet {
				receive(t, c.woken)
				watches[i].Leave()
			}
		}
		for i, c := range cursors {
			if times := c.times.Load(); c != quiet && times != 1 || c == quiet && times != 0 {
				t.Errorf("cursor %d of %d was woken %d times", i, n, times)
			}
		}
		if watches[0].Wait(1); len(watches[0].room.waiting) > 0 {
			t.Error("a cursor that has left is waiting")
		}
	}
}

// TestWaitStale checks that no cursor waits in a replica without a leader, and that waiting cursors
// are woken when the leader is lost.
func TestWaitStale(t *testing.T) { simtest.Run(t, testWaitStale) }

func testWaitStale(t *testing.T) {
	r := openReplica(t, Config{})
	c := newWokenCursor()
	w := r.Watch("lobby", c)
	defer w.Leave()
	if !w.Wait(1) {
		t.Fatal("the cursor does not wait for the first message")
	}
	r.setStale(true)
	receive(t, c.woken)
	if !w.Wait(1) || r.Stale() {
		t.Error("a cursor does not wait although the replica has a leader again")
	}
	p := r.Partition
	r.close(t)
	p.checkStale()
	if !p.Stale() || w.Wait(1) {
		t.Error("a cursor waits in a stale replica")
	}
}

// TestWaitAgainstApply checks that no wake-up is lost, however Wait and Apply coincide.
func TestWaitAgainstApply(t *testing.T) { simtest.Run(t, testWaitAgainstApply) }

func testWaitAgainstApply(t *testing.T) {
	r := openReplica(t, Config{Group: raftlog.Config{RingBytes: 1 << 20}})
	const messages, cursors = 200, 20
	arrived := make(chan struct{}, cursors)
	var running sync.WaitGroup
	for i := range cursors {
		running.Go(func() {
			c := newWokenCursor()
			w := r.Watch("lobby", c)
			defer w.Leave()
			for next := Seq(1); next <= messages; next++ {
				for w.Wait(next) {
					select {
					case <-c.woken:
					case <-time.After(time.Minute):
						t.Errorf("cursor %d was not woken for seq %d", i, next)
						return
					}
				}
				if len(r.Newest("lobby", next, 1)) == 0 {
					t.Errorf("seq %d cannot be read", next)
				}
				arrived <- struct{}{}
			}
		})
	}
	pub, told := r.session(t, "anna")
	for i := range messages {
		send(t, pub, told, Counter(i+1), "lobby")
		for range cursors { // the next message would wake a cursor that missed this one
			receive(t, arrived)
		}
	}
	running.Wait()
}

// TestRetire checks that a replica which leaves its node sends its readers away, waits for them, and
// says so to those that come too late.
func TestRetire(t *testing.T) { simtest.Run(t, testRetire) }

func testRetire(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1, Group: raftlog.Config{RingBytes: 1}})
	pub, events := r.session(t, "a")
	send(t, pub, events, 1, "lobby")
	send(t, pub, events, 2, "lobby") // the tail keeps only the newest block
	c := newWokenCursor()
	w := r.Watch("lobby", c)
	if !w.Wait(3) {
		t.Fatal("a cursor that has everything does not wait")
	}
	retired := make(chan struct{})
	go func() {
		r.Retire(t.Context())
		close(retired)
	}()
	receive(t, c.woken)
	if w.Wait(3) {
		t.Error("a cursor waits in a replica that leaves")
	}
	select {
	case <-retired:
		t.Error("Retire did not wait for a reader")
	default:
	}
	w.Leave()
	receive(t, retired)
	if !r.Stale() {
		t.Error("the replica takes new readers")
	}
	p := r.Partition
	r.close(t)
	if _, err := p.Read("lobby", 1, 1); !errors.Is(err, ErrRetired) {
		t.Errorf("Read of a closed replica: %v, want %v", err, ErrRetired)
	}
}

package simnet

import (
	"sync"
	"time"
)

// waitQueue holds the goroutines that are blocked on one operation of a socket, and the deadline of that operation.
// Each goroutine sleeps on its own timer. A sender moves those timers to the arrival time of its data, so a receiver
// wakes only when it has something to do. Net.mu guards the queue.
type waitQueue struct {
	deadline time.Time
	waiters  []*waiter
	spare    *waiter // avoids allocating a timer for every wait
}

type waiter struct {
	timer *time.Timer
	at    time.Time // when the timer fires; zero if it is stopped
}

func (q *waitQueue) expired() bool { return hasPassed(q.deadline) }

// hasPassed reports whether t is set and is not in the future.
func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// wait unlocks mu and blocks until the given time, the deadline or a time passed to wake, whichever comes first. Zero
// times are ignored. The caller must check its condition again afterwards.
func (q *waitQueue) wait(mu *sync.Mutex, until time.Time) {
	w := q.spare
	if q.spare = nil; w == nil {
		w = &waiter{timer: time.NewTimer(time.Hour)}
	}
	w.timer.Stop()
	w.at = time.Time{}
	w.wake(until)
	w.wake(q.deadline)
	q.waiters = append(q.waiters, w)
	mu.Unlock()
	<-w.timer.C
	mu.Lock()
	q.waiters = remove(q.waiters, w)
	q.spare = w
}

// wake makes all current waiters return no later than at.
func (q *waitQueue) wake(at time.Time) {
	for _, w := range q.waiters {
		w.wake(at)
	}
}

func (w *waiter) wake(at time.Time) {
	if !at.IsZero() && (w.at.IsZero() || at.Before(w.at)) {
		w.at = at
		w.timer.Reset(time.Until(at))
	}
}

func (q *waitQueue) setDeadline(t time.Time) {
	q.deadline = t
	q.wake(t)
}

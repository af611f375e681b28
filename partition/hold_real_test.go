//go:build real && linux

package partition

import (
	"io"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// threadTime returns the processor time that this thread has used. Other load on the machine does
// not change it.
func threadTime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		panic(err)
	}
	return time.Duration(t.Nano())
}

// meteredLock records how much processor time its holder used each time.
type meteredLock struct {
	sync.Locker
	since time.Duration
	held  []time.Duration
}

func (l *meteredLock) Lock() { l.Locker.Lock(); l.since = threadTime() }
func (l *meteredLock) Unlock() {
	l.held = append(l.held, threadTime()-l.since)
	l.Locker.Unlock()
}

// TestRealCheckpointHoldsNobody checks a checkpoint with a million rooms and a full session table.
// Applying it takes less than a millisecond, and so does each step in which the snapshot is
// written, because other goroutines wait for them. A garbage collection may extend single steps, so
// the test uses the 99th percentile.
func TestRealCheckpointHoldsNobody(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const rooms, limit = 1_000_000, time.Millisecond
	m := NewMachine()
	fill(t, m, rooms, 1)
	ids := make([]SessionID, maxSessions)
	for i := range ids {
		ids[i] = SessionID{2, byte(i), byte(i >> 8), byte(i >> 16)}
	}
	if _, err := m.Apply(m.index+1, encodeOpen(1, time.Hour, ids)); err != nil {
		t.Fatal(err)
	}
	data := encodeCheckpoint(2, 0)
	began := threadTime()
	out, err := m.Apply(m.index+1, data)
	if took := threadTime() - began; took > limit || err != nil || !out.Checkpoint {
		t.Errorf("applying the checkpoint took %v: %+v, %v", took, out, err)
	}
	var mu sync.RWMutex
	read, write := &meteredLock{Locker: mu.RLocker()}, &meteredLock{Locker: &mu}
	v, size := m.view, &counter{}
	if err := v.writeRooms(m, read, 1, io.Discard, onward); err != nil {
		t.Fatal(err)
	}
	if err := v.writeSnapshot(m, read, size, onward); err != nil {
		t.Fatal(err)
	}
	if err := v.settle(m, write, onward); err != nil {
		t.Fatal(err)
	}
	for name, l := range map[string]*meteredLock{"writing": read, "settling": write} {
		slices.Sort(l.held)
		p99 := l.held[len(l.held)*99/100]
		t.Logf("%s: %d steps, p50 %v, p99 %v, max %v", name, len(l.held), l.held[len(l.held)/2], p99, l.held[len(l.held)-1])
		if p99 > limit {
			t.Errorf("%s held the lock for %v at the 99th percentile", name, p99)
		}
	}
	t.Logf("the snapshot has %d bytes", size.n)
}

//go:build real

package clustertest

import (
	"runtime"
	"testing"
	"time"
)

// TestRealStalledSubscribers: a subscriber that does not read costs the server the memory of one write, not of all the
// messages that it has not read. The test measures the heap of the process, so it does not run in parallel.
func TestRealStalledSubscribers(t *testing.T) {
	c := startWithBacklog(t)
	raw := c.DialStingy("n1")
	before := heap()
	const stalled = 300
	streams := raw.stall(stalled)
	limit := uint64(stalled * 80 << 10) // one write, the stacks, and the streams at both ends
	c.Until("the server frees their messages", func() bool {
		time.Sleep(100 * time.Millisecond) // reading the heap size uses all CPUs
		return heap() < before+limit
	})
	readTo(t, streams[7], backlog)
	c.unharmed()
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

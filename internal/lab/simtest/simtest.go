// Package simtest runs a test on virtual time, in a testing/synctest bubble that has its own in-memory network:
//
//	func TestFailover(t *testing.T) { simtest.Run(t, testFailover) }
//
//	func testFailover(t *testing.T) { ... }
//
// Sockets, HTTPClient and the other functions that take a testing.TB use that test's network. Outside a bubble they use
// the operating system's, so the same helpers also work in benchmarks and in tests with real processes.
//
// The clock of a bubble advances only while all of its goroutines are blocked. This has several consequences:
//
//   - Computation and file I/O take no time. A loop that runs until a deadline must sleep.
//   - A goroutine that waits for a mutex, or for a channel made outside the bubble, stops the clock. If the holder of
//     the mutex waits for a timer or for the network, the test hangs. Run detects this and prints the goroutines.
//   - Every goroutine must end with the test.
//   - t.Run and t.Parallel are not allowed. Call Run inside each subtest instead.
package simtest

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simnet"
)

// Start is the time at which every test begins. A bubble itself begins in the year 2000, but several packages measure
// time from the moment they were initialized, and their measurements must not be negative.
var Start = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// Host is the host that owns the test's own sockets. Use it to cut the test's clients off from a node.
const Host = "test"

// bubble is the network of one test.
type bubble struct {
	net     *simnet.Net
	process *simnet.Process // on Host
}

var bubbles sync.Map // test name to *bubble

// bubbleOf returns the test's bubble, or nil if the test does not run in one.
func bubbleOf(tb testing.TB) *bubble {
	found, _ := bubbles.Load(tb.Name())
	b, _ := found.(*bubble)
	return b
}

// Run runs test in a bubble, in parallel with other tests.
func Run(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	RunSerial(t, test)
}

// RunSerial is like Run, but does not call t.Parallel. Use it for a test that changes the state of the process, such
// as its environment.
func RunSerial(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer bubbles.Delete(t.Name())
	w := startWatchdog(t.Name())
	defer w.stop()
	defer func() { w.checkLeaks(t, recover()) }()
	synctest.Test(t, func(t *testing.T) {
		w.watchCaller()
		time.Sleep(time.Until(Start))
		network := simnet.New(rand.Uint64())
		b := &bubble{net: network, process: network.Start(Host)}
		bubbles.Store(t.Name(), b)
		t.Cleanup(func() {
			b.process.Kill()
			time.Sleep(time.Minute) // The clock stops when the test ends, and some goroutines exit only after a timeout.
		})
		test(t)
	})
}

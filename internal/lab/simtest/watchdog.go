package simtest

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// watchInterval is how often, in real time, a watchdog inspects its bubble.
var watchInterval = 5 * time.Second

// watchdog explains the two ways in which a bubble can go wrong: its clock stops, or goroutines outlive the test.
// It reads goroutine states and has no time limit, so a busy machine cannot trigger it.
type watchdog struct {
	bubble  atomic.Value // the bubble's label in stack traces
	stopped chan struct{}
}

var (
	bubbleLabel = regexp.MustCompile(`synctest bubble \d+\b`)
	// blockedState matches the header of a goroutine that only another goroutine can wake.
	blockedState = regexp.MustCompile(`^goroutine \d+ [^\[]*\[(sync\.|synctest\.|chan |select|sleep|IO wait|coroutine)`)
	// leakedByRaft matches the goroutines that hashicorp/raft can leave behind when it shuts down: callers that wait for
	// an unanswered future, and those of a stuck leadership transfer (hashicorp/raft#696).
	leakedByRaft = regexp.MustCompile(`raft\.\(\*deferError\)\.Error|raft\.\(\*Raft\)\.(leadershipTransfer|leaderLoop\.func)`)
)

// startWatchdog must be called outside the bubble.
func startWatchdog(test string) *watchdog {
	w := &watchdog{stopped: make(chan struct{})}
	go func() {
		var previous []string
		for tick := time.Tick(watchInterval); ; {
			select {
			case <-tick:
			case <-w.stopped:
				return
			}
			current := w.goroutines()
			if stuck := stuckGoroutines(current); len(stuck) > 0 && slices.Equal(current, previous) {
				panic(fmt.Sprintf("all goroutines of the bubble:\n\n%s\n\n%s: virtual time has stopped, because these goroutines wait for a mutex or for something outside the bubble:\n\n%s",
					strings.Join(current, "\n\n"), test, strings.Join(stuck, "\n\n")))
			}
			previous = current
		}
	}()
	return w
}

// watchCaller tells the watchdog to watch the bubble of the calling goroutine.
func (w *watchdog) watchCaller() { w.bubble.Store(bubbleLabel.FindString(string(debug.Stack()))) }

func (w *watchdog) stop() { close(w.stopped) }

// goroutines returns the stack traces of the bubble's goroutines.
func (w *watchdog) goroutines() (stacks []string) {
	buf := make([]byte, 1<<20)
	n := runtime.Stack(buf, true)
	for ; n == len(buf); n = runtime.Stack(buf, true) {
		buf = make([]byte, 4*len(buf))
	}
	for stack := range strings.SplitSeq(string(buf[:n]), "\n\n") {
		if bubbleLabel.FindString(header(stack)) == w.bubble.Load() {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

func header(stack string) string {
	line, _, _ := strings.Cut(stack, "\n")
	return line
}

// stuckGoroutines returns the goroutines that keep the clock from advancing, or nil if any goroutine can still run.
func stuckGoroutines(stacks []string) (stuck []string) {
	for _, stack := range stacks {
		if !blockedState.MatchString(stack) {
			return nil
		}
		if !strings.Contains(header(stack), "(durable)") {
			stuck = append(stuck, stack)
		}
	}
	return stuck
}

// checkLeaks takes the value recovered from synctest.Test, which panics if goroutines outlive the test. It turns that
// panic into a test failure that shows their stack traces.
func (w *watchdog) checkLeaks(tb testing.TB, recovered any) {
	if recovered == nil {
		return
	}
	if !strings.Contains(fmt.Sprint(recovered), "main bubble goroutine has exited") {
		panic(recovered)
	}
	if leaked := slices.DeleteFunc(w.goroutines(), leakedByRaft.MatchString); len(leaked) > 0 {
		tb.Errorf("these goroutines outlived the test:\n\n%s", strings.Join(leaked, "\n\n"))
	}
}

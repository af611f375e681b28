//go:build real

package chaos

import (
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

// TestRealStarvation runs more busy threads than there are processors. They must wait for each other,
// and the measurement must show it. The test is skipped if the kernel does not report waiting
// times.
func TestRealStarvation(t *testing.T) {
	if _, err := os.Stat("/proc/self/schedstat"); err != nil {
		t.Skip("the kernel does not report waiting times")
	}
	var s starvation
	if d := s.longest(os.Getpid()); d != 0 {
		t.Errorf("the first call returned a wait of %v, want 0", d)
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * runtime.NumCPU()))
	var stop atomic.Bool
	defer stop.Store(true)
	for range 2 * runtime.NumCPU() {
		go func() {
			for !stop.Load() {
			}
		}()
	}
	for began := time.Now(); s.longest(os.Getpid()) == 0; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 10*time.Second {
			t.Fatal("no waiting time was measured for threads that share processors")
		}
	}
}

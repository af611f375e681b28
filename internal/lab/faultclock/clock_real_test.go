//go:build linux && amd64 && real

package faultclock_test

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/faultclock"
)

func TestRealSkew(t *testing.T) {
	h := startHelper(t)
	c := attach(t, h.pid())
	h.reads(0)
	if n := count(t, c); n != 0 {
		t.Fatalf("%d wrong readings were counted, although the clock was right", n)
	}
	was := uint64(0)
	for _, offset := range []time.Duration{
		3 * time.Second, -3 * time.Second, 1, -1, time.Second - 1, 1 - time.Second, -time.Second, time.Second, 5*time.Hour + 7,
		-100_000 * time.Hour,
	} {
		must(t, c.Set(offset))
		for range 20 { // to cover different positions within a second
			h.reads(offset)
		}
		n := count(t, c)
		if n < was+20 {
			t.Errorf("offset %v: %d readings counted after %d", offset, n, was)
		}
		was = n
	}
	must(t, c.Set(0))
	before := count(t, c)
	h.reads(0)
	if n := count(t, c); n != before {
		t.Errorf("%d wrong readings were counted, although the clock was right", n-before)
	}
}

// TestRealCarry reads the clock at all positions within a second.
func TestRealCarry(t *testing.T) {
	t.Parallel()
	h := startHelper(t)
	c := attach(t, h.pid())
	nanos := time.Duration(h.ask().Reading.Now % 1e9)
	for _, offset := range []time.Duration{-nanos, time.Second - nanos, -nanos - 5*time.Second, 1500 * time.Millisecond, -1500 * time.Millisecond} {
		must(t, c.Set(offset))
		h.ask(offset)
		time.Sleep(1100 * time.Millisecond) // long enough to pass the end of a second
		if a := h.ask(); a.Wrong != "" || a.Checked < 1000 {
			t.Errorf("offset %v: %d readings, %s", offset, a.Checked, a.Wrong)
		}
	}
}

// TestRealOneProcessOnly: a change to one process must affect neither another process of the same
// program nor this one.
func TestRealOneProcessOnly(t *testing.T) {
	skewed, other, own := startHelper(t), startHelper(t), read()
	c := attach(t, skewed.pid())
	must(t, c.Set(time.Hour))
	skewed.reads(time.Hour)
	other.reads(0)
	must(t, read().check(0))
	if mine := attach(t, other.pid()); count(t, mine) != 0 {
		t.Error("readings of the other process were counted")
	}
	startHelper(t).reads(0) // a process that started later
	if since := time.Duration(read().Now - own.Now); since > time.Minute {
		t.Errorf("the clock of this process moved by %v", since)
	}
}

// TestRealAttachAgain: a second Clock for a process must continue with the offset and count of the
// first one. After Close, it must begin from zero.
func TestRealAttachAgain(t *testing.T) {
	h := startHelper(t)
	first, err := faultclock.Attach(h.pid())
	must(t, err)
	must(t, first.Set(time.Minute))
	h.reads(time.Minute)
	second := attach(t, h.pid())
	h.reads(time.Minute)
	if n := count(t, second); n == 0 {
		t.Error("the count was lost")
	}
	must(t, second.Set(-time.Minute))
	h.reads(-time.Minute)
	must(t, first.Close())
	h.reads(0)
	must(t, second.Set(time.Minute))
	h.reads(0)
	third := attach(t, h.pid())
	h.reads(time.Minute)
	must(t, third.Set(0))
	h.reads(0)
}

// TestRealAttachesUnderLoad repeatedly changes the code of a busy process.
func TestRealAttachesUnderLoad(t *testing.T) {
	const a, b = 3 * time.Second, -3 * time.Second
	h := startHelper(t)
	h.ask(0, a, b)
	var counted uint64
	for i := range 150 {
		c, err := faultclock.Attach(h.pid())
		must(t, err)
		must(t, c.Set(a))
		must(t, c.Set(b))
		if i%10 == 0 { // long enough for the process to read the clock
			for before := count(t, c); count(t, c) < before+10; {
			}
		}
		counted = count(t, c)
		must(t, c.Close())
	}
	if answer := h.ask(); answer.Wrong != "" || answer.Checked < 1000 {
		t.Errorf("%d readings: %s", answer.Checked, answer.Wrong)
	}
	h.reads(0)
	if counted < 150 {
		t.Errorf("%d readings counted", counted)
	}
}

// TestRealStrobe switches between two offsets. A busy process must always read one of them, never a
// mixture of their bytes.
func TestRealStrobe(t *testing.T) {
	const a, b = time.Duration(0x0102030405060708), time.Duration(-0x0112233445566778)
	h := startHelper(t)
	c := attach(t, h.pid())
	must(t, c.Set(a))
	h.ask(a, b)
	for count(t, c) < 100_000 {
		must(t, c.Set(b))
		must(t, c.Set(a))
	}
	if answer := h.ask(); answer.Wrong != "" || answer.Checked < 1000 {
		t.Errorf("%d readings: %s", answer.Checked, answer.Wrong)
	}
}

// TestRealStoppedStaysStopped: if a process was already stopped, attaching must not resume it.
func TestRealStoppedStaysStopped(t *testing.T) {
	h := startHelper(t)
	c := attachStopped(t, h)
	must(t, c.Set(time.Second))
	if !stoppedNow(t, h.pid()) {
		t.Error("the process was resumed")
	}
	must(t, h.cmd.Process.Signal(syscall.SIGCONT))
	h.reads(time.Second)
}

// attachStopped stops a helper and attaches to it. If a thread has stopped inside the code that
// must be changed, attaching fails until the thread has continued. attachStopped then resumes the
// helper and stops it again.
func attachStopped(t *testing.T, h *helper) *faultclock.Clock {
	t.Helper()
	for tries := 1; ; tries++ {
		must(t, h.cmd.Process.Signal(syscall.SIGSTOP))
		for !stoppedNow(t, h.pid()) {
			time.Sleep(time.Millisecond)
		}
		c, err := faultclock.Attach(h.pid())
		if err == nil {
			t.Cleanup(func() { must(t, c.Close()) })
			return c
		}
		if tries == 10 {
			t.Fatal(err)
		}
		must(t, h.cmd.Process.Signal(syscall.SIGCONT))
		h.ask()
	}
}

// stoppedNow reports whether all threads of a process are stopped.
func stoppedNow(t *testing.T, pid int) bool {
	t.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	must(t, err)
	for _, thread := range threads {
		if stat, err := os.ReadFile(thread); err == nil && !strings.Contains(string(stat), ") T ") {
			return false
		}
	}
	return len(threads) > 0
}

func TestRealEnded(t *testing.T) {
	h := startHelper(t)
	c := attach(t, h.pid())
	h.end()
	if err := c.Set(1); !errors.Is(err, faultclock.ErrEnded) {
		t.Errorf("Set: %v", err)
	}
	if _, err := c.Count(); !errors.Is(err, faultclock.ErrEnded) {
		t.Errorf("Count: %v", err)
	}
	for name, pid := range map[string]int{"ended": h.pid(), "a thread of the kernel": 2, "none": 0} {
		if _, err := faultclock.Attach(pid); !errors.Is(err, faultclock.ErrEnded) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRealWithoutPrivilege attaches as a user who does not own the process.
func TestRealWithoutPrivilege(t *testing.T) {
	h := startHelper(t)
	asNobody(t, func() {
		if _, err := faultclock.Attach(h.pid()); !errors.Is(err, faultclock.ErrPermission) {
			t.Errorf("Attach: %v", err)
		}
	})
	h.reads(0)
}

// asNobody runs f on a thread of another user without privileges.
func asNobody(t *testing.T, f func()) {
	t.Helper()
	const nobody, keep = 65534, ^uintptr(0)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	root := uintptr(os.Geteuid())
	for _, uid := range []uintptr{nobody, root} {
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, keep, uid, keep); errno != 0 {
			t.Fatalf("become user %d: %v", uid, errno)
		}
		if uid == nobody {
			f()
		}
	}
}

func TestRealOffsetTooLarge(t *testing.T) {
	c := attach(t, startHelper(t).pid())
	for _, offset := range []time.Duration{math.MaxInt64, math.MinInt64} {
		if err := c.Set(offset); err == nil {
			t.Errorf("%d is taken", offset)
		}
	}
	if n := count(t, c); n != 0 {
		t.Errorf("%d readings counted", n)
	}
}

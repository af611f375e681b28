//go:build linux && real

package main

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestRealRelaxTimers runs itself in a new process, which replaces itself once.
func TestRealRelaxTimers(t *testing.T) {
	if os.Getenv("TEST_RELAX_TIMERS") != "" {
		relaxTimers()
		slack := make(chan int)
		go func() { // perhaps on another thread
			n, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
			slack <- n
		}()
		os.Stdout.WriteString("slack " + strconv.Itoa(<-slack) + " pid " + strconv.Itoa(os.Getpid()) + "\n")
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^TestRealRelaxTimers$")
	child.Env = append(os.Environ(), "TEST_RELAX_TIMERS=1")
	out, err := child.CombinedOutput()
	want := "slack " + strconv.Itoa(relaxedSlack) + " pid " + strconv.Itoa(child.Process.Pid) + "\n"
	if err != nil || !strings.Contains(string(out), want) {
		t.Errorf("%v: %s, want %s", err, out, want)
	}
}

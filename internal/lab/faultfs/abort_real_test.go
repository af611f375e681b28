//go:build linux && real

package faultfs

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// stay does nothing until its input ends.
func stay(string) error {
	fmt.Println("ready")
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

// holdMounts starts a process in a new mount namespace, which has a copy of every current mount.
func holdMounts(t *testing.T) {
	t.Helper()
	cmd := child("stay", "")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	life, err := cmd.StdinPipe()
	must(t, err)
	says, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		life.Close()
		must(t, cmd.Wait())
	})
	_, err = bufio.NewReader(says).ReadString('\n')
	must(t, err)
}

// within fails the test if do hangs.
func within(t *testing.T, what string, do func() error) error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case <-time.After(2 * patience):
		t.Fatalf("%s did not return", what)
		return nil
	}
}

func TestRealAnotherNamespaceHoldsTheMount(t *testing.T) {
	f, err := Mount(t.TempDir(), Options{})
	must(t, err)
	f.put(t, "kept", "data", true)
	holdMounts(t)
	must(t, within(t, "Restore", func() error { return f.Restore(Survivors{}) }))
	if got := f.get(t, "kept"); got != "data" {
		t.Errorf("kept has %q", got)
	}
	holdMounts(t)
	must(t, within(t, "Close", f.Close))
}

// TestRealCannotAbort: if the connection cannot be aborted, Close must give up and say why.
func TestRealCannotAbort(t *testing.T) {
	f, err := Mount(t.TempDir(), Options{})
	must(t, err)
	holdMounts(t)
	number := f.mount.number
	f.mount.number = 0 // no connection has this number
	if err := within(t, "Close", f.Close); err == nil || !strings.Contains(err.Error(), "another mount namespace that was started meanwhile holds it") {
		t.Errorf("Close: %v, want the reason", err)
	}
	f.mount.number = number
	must(t, within(t, "the second Close", f.Close))
}

//go:build unix && real

package main

import (
	"bufio"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
)

// TestRealServeEndures checks that a node survives SIGHUP and the end of its log's reader, and still
// stops cleanly.
func TestRealServeEndures(t *testing.T) {
	t.Parallel()
	log, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	free, err := devcluster.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	node := exec.Command(os.Args[0], "serve", "--data", t.TempDir(), "--partitions", "1",
		"--listen", "127.0.0.1:0", "--peer", free[0], "--http", "127.0.0.1:0")
	node.Stderr = in
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	in.Close()
	ended := make(chan error, 1)
	go func() { ended <- node.Wait() }()
	defer node.Process.Kill()

	log.SetReadDeadline(time.Now().Add(time.Minute))
	lines := bufio.NewReader(log)
	await := func(word string) {
		t.Helper()
		var seen string
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				t.Fatalf("the log ended before %q: %v\n%s", word, err, seen)
			}
			seen += line
			if strings.Contains(line, word) {
				return
			}
		}
	}
	await("msg=ready")
	node.Process.Signal(syscall.SIGHUP)
	await("settings read again")
	log.Close()
	node.Process.Signal(syscall.SIGTERM) // the node logs this, but nobody reads it
	if err := <-ended; err != nil {
		t.Errorf("after its log was closed, the node ended with %v", err)
	}
}

// TestRealDevEndsWithItsTerminal checks that a dev cluster ends with its terminal, but not when the
// reader of its output goes away.
func TestRealDevEndsWithItsTerminal(t *testing.T) {
	t.Parallel()
	// Under nohup the cluster would ignore SIGHUP, too. Processes do not inherit that if this
	// process handles the signal.
	hangUp := make(chan os.Signal, 1)
	signal.Notify(hangUp, syscall.SIGHUP)
	defer signal.Stop(hangUp)
	dev := exec.Command(os.Args[0], "dev", "--data", t.TempDir(), "--nodes", "1", "--base-port", "0", "-o", "json")
	out, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	defer dev.Process.Kill()
	if _, err := out.Read(make([]byte, 1)); err != nil { // the cluster is up
		t.Fatal(err)
	}
	out.Close()
	dev.Process.Signal(syscall.SIGHUP)
	if err := dev.Wait(); err != nil {
		t.Errorf("dev ended with %v", err)
	}
}

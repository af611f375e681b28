//go:build unix && real

package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
)

// TestRealDevCluster checks that dev runs a cluster of processes, reports a killed node, and leaves nothing running.
func TestRealDevCluster(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "cluster")
	dev := startCommand(t, "", "dev", "--data", dir, "--base-port", "0", "-o", "json")
	pids := make(map[string]int)
	for i := range 3 {
		node := dev.line(t)
		if want := fmt.Sprintf("n%d", i+1); node["node"] != want || len(node) != 6 {
			t.Errorf("line %d is %v", i+1, node)
		}
		pids[node["node"].(string)] = int(node["pid"].(float64))
	}
	profile := []string{"--profile", filepath.Join(dir, "profile.yaml"), "-o", "json"}
	with := func(args ...string) []string { return append(args, profile...) }

	publish := func(seq float64, payload string) {
		t.Helper()
		c := startCommand(t, payload+"\n", with("publish", "lobby")...)
		if ack := c.line(t); ack["seq"] != seq {
			t.Errorf("the ack of %q is %v", payload, ack)
		}
		c.ends(t, 0)
	}
	publish(1, "before")
	follower := startCommand(t, "", with("subscribe", "lobby", "--count", "2")...)
	if m := follower.line(t); m["seq"] != 1.0 || m["payload"] != "before" {
		t.Errorf("the message is %v", m)
	}
	if err := syscall.Kill(pids["n1"], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	publish(2, "after")
	if m := follower.line(t); m["seq"] != 2.0 || m["payload"] != "after" {
		t.Errorf("the message after the kill is %v", m)
	}
	follower.ends(t, 0)

	// As in "subscribe lobby | head -1": the command must end although no message arrives after the
	// reader is gone.
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	head := make(chan int)
	go func() {
		root := newRoot()
		root.SetOut(in)
		root.SetErr(io.Discard)
		root.SetArgs(with("subscribe", "lobby", "--after", "1"))
		head <- execute(t.Context(), root)
	}()
	if !bufio.NewScanner(out).Scan() {
		t.Error("the pipe got no line")
	}
	out.Close()
	if code := <-head; code != 0 {
		t.Errorf("with a closed stdout: exit %d", code)
	}
	in.Close()

	dev.interrupt()
	dev.ends(t, 0)
	if told := fmt.Sprintf("n1 (process %d) has ended: signal: killed", pids["n1"]); !strings.Contains(dev.stderr.String(), told) {
		t.Errorf("dev printed %s, want %q", dev.stderr.String(), told)
	}
	for node, pid := range pids {
		if err := syscall.Kill(pid, 0); err == nil {
			t.Errorf("%s, process %d, is still running", node, pid)
		}
	}
	if layout, err := devcluster.Prepare(devcluster.Options{Dir: dir}); err != nil {
		t.Error(err)
	} else if err := layout.CheckPorts(); err != nil {
		t.Errorf("ports are still in use after the end: %v", err)
	}
}

// TestRealDevAfterALostNode gives up nodes that were killed, one for good and one that is to join again. dev does
// not know of it until its next start.
func TestRealDevAfterALostNode(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "cluster")
	start := func(nodes int, args ...string) (dev *command, pids []int) {
		t.Helper()
		dev = startCommand(t, "", append([]string{"dev", "--data", dir, "-o", "json"}, args...)...)
		for range nodes {
			pids = append(pids, int(dev.line(t)["pid"].(float64)))
		}
		return dev, pids
	}
	stop := func(dev *command) {
		dev.interrupt()
		<-dev.code
	}
	dev, _ := start(3, "--base-port", "0", "--partitions", "3")
	stop(dev)
	giveUp := func(name string, pid int, args ...string) {
		t.Helper()
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		profile := []string{"--profile", filepath.Join(dir, "profile.yaml")}
		// The cluster refuses to give up a node until it has noticed that the node is down.
		for down := regexp.MustCompile(`(?m)^` + name + ` +active +no `); ; time.Sleep(100 * time.Millisecond) {
			if got := runApp(t, appOf(t), "", append([]string{"cluster", "status"}, profile...)...); got.code != 0 {
				t.Fatalf("cluster status: %+v", got)
			} else if down.MatchString(got.stdout) {
				break
			}
		}
		if got := runApp(t, appOf(t), "", slices.Concat(args, []string{name, "--yes"}, profile)...); got.code != 0 {
			t.Fatalf("%q: %+v", args, got)
		}
	}
	dev, pids := start(4, "--nodes", "4")
	giveUp("n4", pids[3], "node", "remove", "--lost")
	stop(dev)
	dev, pids = start(3)
	giveUp("n1", pids[0], "node", "replace")
	stop(dev)
	dev, _ = start(3)
	stop(dev)
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// lockedBuffer can be read while a command writes to it.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// command is a running roomlog command.
type command struct {
	lines     *bufio.Scanner // of its stdout
	stderr    lockedBuffer
	interrupt context.CancelFunc
	code      chan int
}

func startCommand(t *testing.T, stdin string, args ...string) *command {
	t.Helper()
	return startApp(t, appOf(t), stdin, args...)
}

func startApp(t *testing.T, a *app, stdin string, args ...string) *command {
	t.Helper()
	ctx, interrupt := context.WithTimeout(t.Context(), 5*time.Minute)
	out, in := io.Pipe()
	c := &command{lines: bufio.NewScanner(out), interrupt: interrupt, code: make(chan int, 1)}
	root := newRootOf(a)
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(in)
	root.SetErr(&c.stderr)
	root.SetArgs(args)
	go func() {
		code := execute(ctx, root)
		in.Close()
		c.code <- code
	}()
	t.Cleanup(interrupt)
	return c
}

// line returns the next line of stdout as JSON.
func (c *command) line(t *testing.T) map[string]any {
	t.Helper()
	if !c.lines.Scan() {
		t.Fatalf("no more output; error %v; stderr %s", c.lines.Err(), c.stderr.String())
	}
	var v map[string]any
	if err := json.Unmarshal(c.lines.Bytes(), &v); err != nil {
		t.Fatalf("the line %q is no JSON: %v", c.lines.Text(), err)
	}
	return v
}

// ends checks that the command prints nothing more and exits with code.
func (c *command) ends(t *testing.T, code int) {
	t.Helper()
	for c.lines.Scan() {
		t.Errorf("more output: %s", c.lines.Text())
	}
	if got := <-c.code; got != code {
		t.Errorf("exit %d, want %d; stderr %s", got, code, c.stderr.String())
	}
}

// testCluster is a cluster on virtual time, with the files that commands need to use it.
type testCluster struct {
	*clustertest.Cluster
	dirs    map[string]string // data directories by node
	profile string
}

func startCluster(t *testing.T, nodes, partitions int, nonvoters ...string) *testCluster {
	t.Helper()
	c := &testCluster{dirs: map[string]string{}}
	var ca []byte
	c.Cluster = clustertest.Start(t, nodes, partitions, func(cfg *node.Config) {
		c.dirs[cfg.Name], ca, cfg.Nonvoters = cfg.DataDir, cfg.CA, nonvoters
	})
	var servers []string
	for _, name := range c.Names() {
		servers = append(servers, c.Addr(name))
	}
	c.profile = write(t, "profile.yaml",
		fmt.Sprintf("servers: [%s]\nca: %q\ntoken: %s\n", strings.Join(servers, ", "), write(t, "ca.pem", string(ca)), clustertest.Token))
	return c
}

// run executes a command line with the cluster's profile.
func (c *testCluster) run(t *testing.T, args ...string) result {
	t.Helper()
	return runApp(t, appOf(t), "", append(args, "--profile", c.profile)...)
}

// waitCaughtUp returns when all nodes have applied the same entries.
func (c *testCluster) waitCaughtUp() {
	c.Until("all nodes have the same state", func() bool {
		for _, name := range c.Names()[1:] {
			same := func(a, b admin.PartitionStatus) bool { return a.Hash == b.Hash }
			if !slices.EqualFunc(c.Node("n1").Partitions(), c.Node(name).Partitions(), same) {
				return false
			}
		}
		return true
	})
}

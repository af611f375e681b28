package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

func (c *Client) alone() bool {
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	return len(c.router.conns) == 0
}

// TestDeadClusterIsNamed checks that every call that waits for a dead cluster says so in its error.
func TestDeadClusterIsNamed(t *testing.T) {
	start := func(t *testing.T) *Client {
		f := startFake(t, 2, 1)
		c := f.dial(t)
		if _, err := c.Publish(within(t), "lobby", nil); err != nil {
			t.Fatal(err)
		}
		f.stop()
		return c
	}
	simtest.Subtest(t, "Nodes", func(t *testing.T) { // it finds the dead cluster by itself
		c := start(t)
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer cancel()
			waitFor(t, c.alone)
		}()
		nodes, err := c.Nodes(ctx)
		if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "refused") {
			t.Errorf("nodes %v, error %v, want context.Canceled and the refusal", nodes, err)
		}
	})
	for name, call := range map[string]func(ctx context.Context, c *Client) error{
		"Publish": func(ctx context.Context, c *Client) error { _, err := c.Publish(ctx, "lobby", nil); return err },
		"Room":    func(ctx context.Context, c *Client) error { _, err := c.Room(ctx, "lobby"); return err },
		"Wait": func(ctx context.Context, c *Client) error {
			p, err := c.PublishAsync(context.Background(), "lobby", nil)
			if err == nil {
				_, err = p.Wait(ctx)
			}
			return err
		},
		"Rooms": func(ctx context.Context, c *Client) error {
			for _, err := range c.Rooms(ctx, "") {
				return err
			}
			return nil
		},
		"Subscribe": func(ctx context.Context, c *Client) error {
			for _, err := range c.Subscribe(ctx, "lobby") {
				return err
			}
			return nil
		},
	} {
		simtest.Subtest(t, name, func(t *testing.T) {
			c := start(t)
			c.router.home.ping()
			waitFor(t, c.alone)
			const limit = 50 * time.Millisecond
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			began := time.Now()
			err := call(ctx, c)
			if took := time.Since(began); took != limit {
				t.Errorf("the call took %v, want %v", took, limit)
			}
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "refused") {
				t.Errorf("%v", err)
			}
			if errors.Is(err, ErrOutcomeUnknown) != (name == "Wait") {
				t.Errorf("ErrOutcomeUnknown must be part of the error for Wait, and for Wait only: %v", err)
			}
		})
	}
}

func TestObstacle(t *testing.T) {
	r := newRouter(&Client{}, nil)
	lead := func(leader int) {
		r.learn(&wire.Map{
			Nodes:      []wire.Node{{Name: "n1", Listen: "a:1"}, {Name: "n2", Listen: "b:2"}},
			Partitions: []wire.Placement{{Term: 1, Leader: leader}},
		}, "n1")
	}
	lead(-1)
	r.cluster.Node("n1").Failed(errors.New("refused"), time.Now())
	for _, tt := range []struct {
		name string
		edit func()
		want string
	}{
		{"nobody is there", func() {}, "no server can be reached; a:1: refused"},
		{"no leader", func() { r.conns[&conn{}] = struct{}{} }, "partition 0 has no known leader"},
		{"the leader refuses", func() { lead(0) }, "n1, the leader of partition 0, cannot be reached: refused"},
		{"the leader is silent", func() { lead(1); r.used["n2"] = []*conn{{}} }, "no answer from n2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.edit(); r.obstacle(0).Error() != tt.want {
				t.Errorf("%v, want %s", r.obstacle(0), tt.want)
			}
		})
	}
}

// TestRefusalIsNamed checks that the error contains the server's reason, not only the end of ctx.
func TestRefusalIsNamed(t *testing.T) { simtest.Run(t, testRefusalIsNamed) }

func testRefusalIsNamed(t *testing.T) {
	f := startFake(t, 1, 1)
	f.onPublish = once("m1", 1<<30, act{refuse: &wire.Refused{Code: wire.CodeUnavailable, Reason: "under repair"}})
	c := f.dial(t)
	ctx, cancel := context.WithCancel(t.Context())
	p, err := c.PublishAsync(ctx, "lobby", []byte("m1"))
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, func() bool {
		p.lane.mu.Lock()
		defer p.lane.mu.Unlock()
		return p.lane.retry.refusal != nil
	})
	cancel()
	if _, err := p.Wait(within(t)); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "under repair") {
		t.Errorf("%v", err)
	}
}

// TestConnectionsAreLogged checks that the log has every new connection, not only the first, and
// says when no connection is left.
func TestConnectionsAreLogged(t *testing.T) { simtest.Run(t, testConnectionsAreLogged) }

func testConnectionsAreLogged(t *testing.T) {
	f := startFake(t, 1, 1)
	var log bytes.Buffer
	c := f.dial(t, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	home := c.router.anyConn()
	f.nodes[0].kill()
	home.ping() // which is refused
	waitFor(t, func() bool {
		c.router.explore(0)
		c.router.mu.Lock()
		defer c.router.mu.Unlock()
		return c.router.alone
	})
	f.nodes[0].restart(t)
	if _, err := c.Publish(within(t), "lobby", nil); err != nil {
		t.Fatal(err)
	}
	c.Close() // now the log is complete
	for text, want := range map[string]int{"msg=connected": 2, "connection lost": 1, "no connection is left": 1} {
		if n := strings.Count(log.String(), text); n != want {
			t.Errorf("%q is logged %d times, want %d:\n%s", text, n, want, &log)
		}
	}
}

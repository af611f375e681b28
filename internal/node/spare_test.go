package node_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
)

// TestOldDiskIsNeeded: a replica on n3 is fenced, and n2 comes with an empty disk. Its old one must not be given up,
// because n1 alone is no majority.
func TestOldDiskIsNeeded(t *testing.T) { simtest.Run(t, testOldDiskIsNeeded) }

func testOldDiskIsNeeded(t *testing.T) {
	var last node.Config // n2's
	c := clustertest.Start(t, 3, 1, func(cfg *node.Config) {
		if cfg.Name == "n2" {
			last = *cfg
		}
	})
	c.Until("the members can change", func() bool {
		return slices.ContainsFunc(c.Names(), func(name string) bool { return c.Node(name).InitCluster(t.Context()) == nil })
	})
	c.Until("all hold the partition", func() bool {
		return !slices.ContainsFunc(c.Names(), func(name string) bool {
			st, err := c.Node(name).Cluster()
			return err == nil && len(st.Problems) > 0
		})
	})
	if err := c.Node("n3").Group(0).Fence("a test"); err != nil {
		t.Fatal(err)
	}
	c.Kill("n2")
	ctx, stop := context.WithTimeout(t.Context(), 15*time.Second) // A joining node logs what it waits for every 10 s.
	defer stop()
	told := make(chan struct{}, 1)
	last.DataDir, last.Starting, last.Sockets = t.TempDir(), ctx, simtest.Net(t).Start("n2")
	last.Logger = slog.New(slog.NewTextHandler(lookFor{"still needs the old disk of n2", told}, nil))
	go func() {
		select {
		case <-told:
			stop()
		case <-ctx.Done():
		}
	}()
	if n, err := node.Open(last); err == nil {
		n.Kill()
		t.Fatal("n2 was let in with an empty disk")
	} else if !errors.Is(ctx.Err(), context.Canceled) {
		t.Fatalf("n2 was not told that its old disk is needed: %v", err)
	}
	c.Run("n2")
	c.Leader("lobby")
}

// lookFor is a log that waits for a text.
type lookFor struct {
	text  string
	found chan struct{}
}

func (l lookFor) Write(b []byte) (int, error) {
	if strings.Contains(string(b), l.text) {
		select {
		case l.found <- struct{}{}:
		default:
		}
	}
	return len(b), nil
}

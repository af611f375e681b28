package node_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
)

// TestDamagedReplicaInAGrownCluster: n3 is down when n1, which leads, finds damage in an old part of its log. It must
// not stop, because n2 alone is no majority, but when n3 is back.
func TestDamagedReplicaInAGrownCluster(t *testing.T) {
	simtest.Run(t, testDamagedReplicaInAGrownCluster)
}

func testDamagedReplicaInAGrownCluster(t *testing.T) {
	var mu sync.Mutex
	dirs := map[string]string{}
	c := clustertest.Start(t, 3, 1, func(cfg *node.Config) {
		mu.Lock()
		defer mu.Unlock()
		dirs[cfg.Name], cfg.SegmentBytes, cfg.TailBytes = cfg.DataDir, 1<<20, 1<<20
	})
	c.Until("the members can change", func() bool {
		return slices.ContainsFunc(c.Names(), func(name string) bool { return c.Node(name).InitCluster(t.Context()) == nil })
	})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	publisher := c.Client("p")
	publish := func(size int) {
		t.Helper()
		if _, err := publisher.Publish(ctx, "lobby", make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	for range 12 {
		publish(512 << 10)
	}
	c.HandOver(0, "n1")
	c.Kill("n3")
	oldest, err := filepath.Glob(filepath.Join(dirs["n1"], "raft/p0000/log/*.seg"))
	if err != nil || len(oldest) < 3 {
		t.Fatalf("the segments are %q, %v", oldest, err)
	}
	f, err := os.OpenFile(slices.Min(oldest), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("damage"), 8<<10); err != nil {
		t.Fatal(err)
	}
	damaged := c.Node("n1").Group(0)
	for from := damaged.First(); ; {
		_, next, err := damaged.Read(from, 1<<20)
		if err != nil {
			break
		} else if next == from {
			t.Fatal("no damage was found")
		}
		from = next
	}
	c.Until("n1 hands over", func() bool { return !damaged.Leading() })
	publish(1)
	if st := damaged.Status(); st.Fenced != "" || st.Damaged == "" {
		t.Errorf("while it is needed: fenced %q, damaged %q", st.Fenced, st.Damaged)
	}
	c.Run("n3")
	c.Until("n1 is fenced", func() bool { return damaged.Status().Fenced != "" })
	publish(1)
}

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestOperatorGrowsACluster plays the life of a cluster with the commands of its operator: a node joins,
// another is removed, and then the data is checked.
func TestOperatorGrowsACluster(t *testing.T) { simtest.Run(t, testOperatorGrowsACluster) }

func testOperatorGrowsACluster(t *testing.T) {
	c := startCluster(t, 3, 2)
	operate := func(args ...string) string {
		t.Helper()
		got := c.run(t, args...)
		if got.code != 0 {
			t.Fatalf("roomlog %q: exit %d\n%s%s", args, got.code, got.stdout, got.stderr)
		}
		return got.stdout
	}
	if _, err := c.Client("p").Publish(t.Context(), "lobby", []byte("hello")); err != nil {
		t.Fatal(err)
	}
	c.WaitReady()
	operate("cluster", "init", "--yes")
	if err := c.Node("n1").InitCluster(t.Context()); err != nil { // as the command does if the answer got lost
		t.Errorf("cluster init is repeated: %v", err)
	}
	c.Join("n4")
	c.Until("n4 is listed", func() bool {
		return strings.Contains(operate("node", "list", "-o", "json"), `{"node":"n4","alive":true,`)
	})
	check(t, operate("node", "remove", "n1", "--yes"), "n1 is removed\n")
	c.Until("all is well", func() bool {
		return strings.HasPrefix(operate("cluster", "status"), "All is well: 3 nodes, 2 partitions")
	})
	if got := operate("room", "show", "lobby"); !strings.Contains(got, "messages     1 to 1\n") {
		t.Errorf("room show: %s", got)
	}

	c.Stop("n2")
	c.Stop("n4")
	if got := run(t, nil, "verify", c.dirs["n4"], "--against", c.dirs["n2"]); got.code != 0 || !strings.Contains(got.stdout, "no difference in ") {
		t.Errorf("verify: %+v", got)
	}
	if err := os.RemoveAll(filepath.Join(c.dirs["n4"], "raft", "p0001")); err != nil {
		t.Fatal(err)
	}
	if got := run(t, nil, "verify", c.dirs["n4"]); got.code != 0 || !strings.Contains(got.stdout, " not on this node\n") {
		t.Errorf("verify of a node without partition 1: %+v", got)
	}
}

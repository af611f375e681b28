package node_test

import (
	"testing"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/transport/admin"
)

// TestOverview checks that a node tells of the others, also of one that has an earlier version or is gone.
func TestOverview(t *testing.T) { simtest.Run(t, testOverview) }

func testOverview(t *testing.T) {
	c := clustertest.Start(t, 3, 2, func(cfg *node.Config) { cfg.Token = "secret" })
	var seen overview.Report
	look := func() overview.Report {
		t.Helper()
		all, err := c.Node("n1").Overview(t.Context(), admin.OverviewQuery{Limit: 1, Order: "trouble"})
		if err != nil {
			t.Fatal(err)
		}
		seen = all.(overview.Report)
		return seen
	}
	c.Until("all nodes are seen", func() bool { return look().Alive == 3 && seen.Total == 2 && len(seen.Problems) == 0 })
	if len(seen.Partitions) != 1 || len(seen.Partitions[0].Replicas) != 3 {
		t.Errorf("the partitions are %+v, want one with three replicas", seen.Partitions)
	}
	part, err := c.Node("n1").AskOlder(t.Context(), "n3")
	if err != nil || part.Status.Node != "n3" || len(part.Partitions) != 2 || len(part.Drift.Partitions) != 2 {
		t.Errorf("an older node says %+v, %v", part, err)
	}
	c.Kill("n3")
	c.Until("n3 is down", func() bool {
		return look().Alive == 2 && len(seen.Problems) == 1 && seen.Problems[0].What == "n3 is down" && seen.Problems[0].Since != nil
	})
}

package clustertest

import (
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
)

// farApart is a round trip that is longer than the time a node has to answer a question of another one.
const farApart = 80 * time.Millisecond

// TestDistantDrain: a node hands over to voters that are far away.
func TestDistantDrain(t *testing.T) { simtest.Run(t, testDistantDrain) }

func testDistantDrain(t *testing.T) {
	c := Start(t, 3, 4, nil)
	c.Spread(farApart)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c.must(c.Node(c.Leader("lobby")).Drain(ctx))
}

// TestDistantFullDisk: so does a node whose disk is nearly full. Until then it refuses all publishes.
func TestDistantFullDisk(t *testing.T) { simtest.Run(t, testDistantFullDisk) }

func testDistantFullDisk(t *testing.T) {
	const reserve = 1 << 30
	var full atomic.Value // the name of the node
	c := Start(t, 3, 1, func(cfg *node.Config) {
		name := cfg.Name
		cfg.Reserve = reserve
		cfg.Free = func(string) (int64, error) {
			if full.Load() == name {
				return reserve + reserve/8, nil
			}
			return 4 * reserve, nil
		}
	})
	c.Spread(farApart)
	leader := c.Leader("lobby")
	full.Store(leader)
	// The leader waits 50 ms for a quick answer from each voter, and 100 ms for its target to prepare. It takes one round
	// trip to ask again, two to replace a connection that Spread has closed, half of one to transfer, and one to vote.
	c.Within(spaceCheck+200*time.Millisecond+9*farApart/2+2*prompt, "another node leads", func() bool { return c.Leader("lobby") != leader })
}

// TestDistantBackup: a node makes sure that its copy is complete although the other voters are far away.
func TestDistantBackup(t *testing.T) { simtest.Run(t, testDistantBackup) }

func testDistantBackup(t *testing.T) {
	c := Start(t, 3, 1, nil)
	c.Spread(farApart)
	c.backup(filepath.Join(t.TempDir(), "backup"), "n1", false)
}

// TestDistantStop: a node that stops has no time to wait for the answers of distant voters. It hands over all
// the same.
func TestDistantStop(t *testing.T) { simtest.Run(t, testDistantStop) }

func testDistantStop(t *testing.T) {
	c := Start(t, 3, 1, func(cfg *node.Config) { cfg.Heartbeat, cfg.HeartbeatsOnly = 4*time.Second, true })
	c.Spread(farApart)
	stops := c.Leader("lobby")
	term := status(c, stops).Term
	c.Stop(stops) // returns long before a heartbeat is missed
	if !slices.ContainsFunc(c.Names(), func(name string) bool { return name != stops && status(c, name).Term > term }) {
		t.Error("the node left its partition to an election")
	}
}

// TestDistantRebuild: in a cluster that can grow, the leader learns that a distant node has dropped its replica, and
// gives it a new one.
func TestDistantRebuild(t *testing.T) { simtest.Run(t, testDistantRebuild) }

func testDistantRebuild(t *testing.T) {
	var rebuild []int
	c := grown(t, 3, 1, func(cfg *node.Config) { cfg.Rebuild = rebuild })
	c.publishes("acked")
	c.Spread(farApart)
	c.Kill("n3")
	rebuild = []int{0}
	c.Run("n3")
	c.Until("n3 has the message again", func() bool {
		st, err := c.Node("n3").Room("lobby")
		return err == nil && st.Last == 1
	})
	c.settle(3)
	c.CheckRoom("lobby")
}

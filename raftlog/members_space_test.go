package raftlog

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// fullFollower grows a group and replaces n1 by n4, which leads. n1 does not hear of it. Then the disk of n2 is
// full for a while, so that n2 refuses entries. saved is called before n4 joins, by a snapshot.
func fullFollower(t *testing.T, saved func(*growing)) (g *growing, full *atomic.Bool) {
	g, full = makeGrowing(t, t.TempDir(), 3, 4), &atomic.Bool{}
	g.more = func(cfg *Config) {
		cfg.SegmentBytes = smallSegment
		cfg.Space = func(int64) error {
			if cfg.Node == "n2" && full.Load() {
				return errFull
			}
			return nil
		}
	}
	t.Cleanup(g.end)
	g.found()
	big := strings.Repeat(".", 64<<10)
	for i := range 40 {
		g.publish(fmt.Sprint(i, big))
	}
	g.leadAt("n1")
	saved(g)
	g.join("n4")
	g.step(AddNonvoter, "n4")
	g.step(Promote, "n4")
	g.leadAt("n4")
	g.isolate("n1")
	g.step(Remove, "n1")
	g.publish("before")
	g.await("n2 to have it", func() bool { return g.nodes["n2"].machine.has("before") })
	full.Store(true)
	g.publish("n2 is full" + big)
	time.Sleep(12 * time.Second) // n4 tries about ten times
	return g, full
}

// TestFullFollowerGoesOn: when its disk has room again, a follower gets what it lacks.
func TestFullFollowerGoesOn(t *testing.T) { simtest.Run(t, testFullFollowerGoesOn) }

func testFullFollowerGoesOn(t *testing.T) {
	g, full := fullFollower(t, func(g *growing) { g.trimAll(g.saveAll()) })
	full.Store(false)
	g.publish("there is room")
	g.await("n2 to catch up", func() bool { return g.nodes["n2"].machine.has("there is room") })
	g.kill("n3") // n2 and n4 are a majority of three
	g.publish("two of three are up")
}

// TestFullFollowerKnowsTheVoters: a follower never goes back to an old list of voters. Otherwise n2 could
// elect a leader with n1, while n3 and n4 have another.
func TestFullFollowerKnowsTheVoters(t *testing.T) { simtest.Run(t, testFullFollowerKnowsTheVoters) }

func testFullFollowerKnowsTheVoters(t *testing.T) {
	g, full := fullFollower(t, func(g *growing) { // n2 has no snapshot
		n1 := g.nodes["n1"]
		at := n1.group.Applied()
		g.save(n1, at)
		if err := n1.group.Trim(at); err != nil {
			t.Fatal(err)
		}
	})
	g.kill("n2")
	full.Store(false)
	n2 := g.open("n2")
	g.publish("there is room")
	g.await("n2 to catch up", func() bool { return n2.machine.has("there is room") })
	if got := n2.group.Voters(); !slices.Equal(got, []string{"n2", "n3", "n4"}) {
		t.Errorf("n2 goes by the voters %q", got)
	}
}

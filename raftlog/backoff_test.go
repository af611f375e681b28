package raftlog

import (
	"fmt"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestLostConnections checks that closed connections cause no delay. Raft alone would notice them
// with the next entry, and then wait for another one.
func TestLostConnections(t *testing.T) { simtest.Run(t, testLostConnections) }

func testLostConnections(t *testing.T) {
	c := newPushCluster(t, nil)
	c.leader()
	for i := range 3 {
		data := fmt.Sprintf("%d", i)
		c.takes("entry "+data, 0, pushPause, func() {
			c.publish(data)
			c.agree(data)
		})
		c.net.reset()
	}
}

// TestLaggardNeedsNothingNew checks that a follower that lacks many entries gets all of them, even
// if nobody proposes new ones.
func TestLaggardNeedsNothingNew(t *testing.T) { simtest.Run(t, testLaggardNeedsNothingNew) }

func testLaggardNeedsNothingNew(t *testing.T) {
	c := ruledPushCluster(t, nil)
	c.publish("first")
	c.agree("first")
	c.separate("n1", "n3")
	var all []*Proposal
	for i := range 10 * maxAppendEntries {
		all = append(all, c.nodes["n1"].group.Propose(fmt.Appendf(nil, "%d", i)))
	}
	for _, p := range all {
		if _, err := p.Wait(soon(t)); err != nil {
			t.Fatal(err)
		}
	}
	c.heal()
	c.agree(fmt.Sprint(len(all) - 1))
}

// TestPeerThatWasAwayIsReplicatedToAtOnce checks that replication resumes as soon as a peer
// returns. Raft alone would pause longer after each failure, up to 10 s, and nothing would end the
// pause early. The peer stays away for more than 10 s, so that the pause would be long enough to stop a
// cluster that loses its third node just then.
func TestPeerThatWasAwayIsReplicatedToAtOnce(t *testing.T) {
	simtest.Run(t, testPeerThatWasAwayIsReplicatedToAtOnce)
}

func testPeerThatWasAwayIsReplicatedToAtOnce(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.handTo("n1")
	c.publish("before")
	c.kill("n2")
	away := time.NewTimer(10500 * time.Millisecond)
	defer away.Stop()
	every := time.NewTicker(200 * time.Millisecond)
	defer every.Stop()
	for i, done := 0, false; !done; i++ {
		select {
		case <-every.C:
			c.publish(fmt.Sprintf("away %d", i))
		case <-away.C:
			done = true
		}
	}
	c.await("n2 to be waited for", func() bool { return c.net.waitingAt(leader.name) > 0 })

	back := time.Now()
	c.open("n2")
	c.await("n2 to hear of a leader", func() bool { name, _ := c.nodes["n2"].group.Leader(); return name != "" })
	c.kill("n3")
	c.publish("after")
	if took := time.Since(back); took > 10*time.Millisecond {
		t.Errorf("the next entry was committed %v after n2 returned, want at most Raft's shortest pause", took)
	}
	c.open("n3")
	c.agree("after")
}

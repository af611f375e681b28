package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// level waits until the followers of n1, which leads then, have everything.
func (c *cluster) level(data string) *node {
	c.handTo("n1")
	leader := c.nodes["n1"]
	c.publish(data)
	c.await("n1 to know that the followers have everything", func() bool {
		inst := leader.group.instance()
		return len(inst.trans.levels.having(inst.raft.CurrentTerm(), inst.raft.LastIndex())) == len(c.names)-1
	})
	return leader
}

// TestFollowersWriteBesideTheLeader blocks the leader's write: the followers have the entry already. Nobody applies
// it before the leader has it too, and then at once.
func TestFollowersWriteBesideTheLeader(t *testing.T) {
	simtest.Run(t, testFollowersWriteBesideTheLeader)
}

func testFollowersWriteBesideTheLeader(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.level("before")
	last := leader.group.Status().Last
	leader.disk.shut()
	proposal := leader.group.Propose([]byte("x"))
	synctest.Wait()
	for _, n := range c.others(leader) {
		if n.group.Status().Last != last+1 {
			t.Errorf("%s has waited for the leader's write", n.name)
		}
	}
	time.Sleep(stallLimit / 2)
	for _, n := range c.alive() {
		if n.machine.has("x") {
			t.Errorf("%s has applied an entry that the leader has not written", n.name)
		}
	}
	leader.disk.open()
	c.takes("the commit after the leader's write", 0, 0, func() {
		if _, err := proposal.Wait(soon(t)); err != nil {
			t.Error(err)
		}
	})
	c.agree("x")
	c.sameLogs()
}

// TestControlCountsUnwritten blocks the writes of both followers: the leader alone must not commit. This test must fail
// with the bug counts-unwritten, which internal/lab/chaos/controls builds in. It also looks for the text of the
// failure.
func TestControlCountsUnwritten(t *testing.T) { simtest.Run(t, testControlCountsUnwritten) }

func testControlCountsUnwritten(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.level("before")
	for _, n := range c.others(leader) {
		n.disk.shut()
	}
	proposal := leader.group.Propose([]byte("x"))
	if c.events.until(stallLimit/2, func() bool { return leader.machine.has("x") }) {
		t.Error("an entry was applied that only the leader has written")
	}
	for _, n := range c.others(leader) {
		n.disk.open()
	}
	if _, err := proposal.Wait(soon(t)); err != nil {
		t.Error(err)
	}
}

// TestAdvanceIsForOneRequest checks that raft gets the answer to an advance only for the same entries.
func TestAdvanceIsForOneRequest(t *testing.T) {
	request := func(term, after uint64, entries int) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{Term: term, PrevLogEntry: after, Entries: make([]*raft.Log, entries)}
	}
	for _, tt := range []struct {
		name string
		req  *raft.AppendEntriesRequest
		used bool
		kept bool // for a later request
	}{
		{"the same", request(5, 10, 2), true, false},
		{"more", request(5, 10, 9), true, false},
		{"fewer", request(5, 10, 1), false, false},
		{"nothing new", request(5, 10, 0), false, true},
		{"entries before it", request(5, 8, 2), false, true},
		{"from earlier on", request(5, 9, 3), false, false},
		{"of a later term", request(6, 10, 2), false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := &advance{term: 5, first: 11, last: 12}
			a := ahead{sent: map[string]*advance{"n2": v}}
			if used := a.take("n2", tt.req) == v; used != tt.used || (a.sent["n2"] == v) != tt.kept {
				t.Errorf("used %v, kept %v; want %v and %v", used, a.sent["n2"] == v, tt.used, tt.kept)
			}
		})
	}
}

// TestLateAnswerIsNoContact: during a long write of the leader, the answer of a follower gets too old to prolong the lease.
func TestLateAnswerIsNoContact(t *testing.T) { simtest.Run(t, testLateAnswerIsNoContact) }

func testLateAnswerIsNoContact(t *testing.T) {
	for age, fresh := range map[time.Duration]bool{0: true, time.Second: false} {
		if v := (advance{at: time.Now().Add(-age)}); v.fresh(BeatEvery(DefaultHeartbeat)) != fresh {
			t.Errorf("after %v: fresh %v, want %v", age, !fresh, fresh)
		}
	}
}

// TestLeaderTellsWhatItWrites: a follower may have confirmed the entry that the leader is still writing. If the follower
// is rebuilt, it must learn of that, or it could elect a leader without the entry.
func TestLeaderTellsWhatItWrites(t *testing.T) { simtest.Run(t, testLeaderTellsWhatItWrites) }

func testLeaderTellsWhatItWrites(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.level("before")
	last := leader.group.Status().Last
	leader.disk.shut()
	proposal := leader.group.Propose([]byte("x"))
	synctest.Wait()
	if st, err := leader.group.PeerState(); err != nil || st.Last != last+1 {
		t.Errorf("PeerState = %+v, %v, but the leader is writing entry %d", st, err, last+1)
	}
	leader.disk.open()
	if _, err := proposal.Wait(soon(t)); err != nil {
		t.Error(err)
	}
}

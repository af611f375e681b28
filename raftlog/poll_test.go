package raftlog

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func withNonvoter(t *testing.T) *cluster {
	t.Helper()
	c := makeCluster(t, t.TempDir(), 4)
	c.change = func(cfg *Config) { cfg.Voters, cfg.Nonvoters = []string{"n1", "n2", "n3"}, []string{"n4"} }
	c.start(t)
	c.crown()
	return c
}

// TestConfirmCountsVoters checks that Confirm ignores the answers of nonvoters.
func TestConfirmCountsVoters(t *testing.T) { simtest.Run(t, testConfirmCountsVoters) }

func testConfirmCountsVoters(t *testing.T) {
	c := withNonvoter(t)
	leader := c.leader()
	c.isolate("n4")
	if err := leader.group.Confirm(soon(t)); err != nil {
		t.Errorf("Confirm without n4 = %v", err)
	}
	c.heal()
	c.publish("a")
	c.agree("a")
	for _, n := range c.others(leader) {
		if n.name != "n4" {
			c.separate(leader.name, n.name)
		}
	}
	err := within(t, patience, "Confirm", func() error { return leader.group.Confirm(context.Background()) })
	if !errors.Is(err, ErrNotLeader) {
		t.Errorf("Confirm with n4 alone = %v, want ErrNotLeader", err)
	}
}

// TestTransferToVoters checks that a nonvoter never gets leadership, whether it is named or not.
func TestTransferToVoters(t *testing.T) { simtest.Run(t, testTransferToVoters) }

func testTransferToVoters(t *testing.T) {
	c := withNonvoter(t)
	leader := c.leader()
	if st := leader.group.Status(); !slices.Equal(st.Voters, []string{"n1", "n2", "n3"}) || !slices.Equal(st.Nonvoters, []string{"n4"}) || !st.Voter {
		t.Errorf("the leader's status: %+v", st)
	}
	if err := leader.group.Transfer(soon(t), "n4"); err == nil || errors.Is(err, ErrNotLeader) {
		t.Errorf("Transfer to n4 = %v, want an error other than ErrNotLeader", err)
	}
	for _, n := range c.others(leader) {
		if n.name != "n4" {
			c.isolate(n.name)
		}
	}
	if err := leader.group.Transfer(soon(t), ""); err == nil {
		t.Error("Transfer to any node succeeded, but only a nonvoter is reachable")
	}
	if c.nodes["n4"].group.Leading() || c.nodes["n4"].group.Status().Voter {
		t.Error("n4 leads")
	}
}

func TestPolls(t *testing.T) {
	var p polls
	voters := []string{"n1", "n2", "n3", "n4", "n5"}
	q, other, alone := p.begin(3, "n1", voters), p.begin(4, "n1", voters), p.begin(3, "n1", voters[:1])
	if !isClosed(alone.done) {
		t.Error("a poll of a single voter waits for others")
	}
	last := p.sending()
	for _, node := range []string{"n1", "n2", "n2", "watcher"} {
		p.answered(node, 3, last)
	}
	if isClosed(q.done) {
		t.Error("two answers of five count as a majority")
	}
	later := p.begin(3, "n1", voters)
	for _, node := range []string{"n5", "n4", "n3"} {
		p.answered(node, 3, last)
	}
	if isClosed(later.done) {
		t.Error("answers to requests sent before the poll count for it")
	}
	if !isClosed(q.done) || isClosed(other.done) {
		t.Errorf("after all answers of term 3: its poll is done: %v; the poll of term 4 is done: %v", isClosed(q.done), isClosed(other.done))
	}
	p.answered("n2", 5, p.sending())
	if !isClosed(other.done) {
		t.Error("a poll of term 4 still waits in term 5")
	}
	for _, done := range []*poll{q, other, later, alone} {
		p.end(done)
	}
	if len(p.open) > 0 {
		t.Errorf("%d polls are still open", len(p.open))
	}
}

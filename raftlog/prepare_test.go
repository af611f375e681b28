package raftlog

import (
	"context"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestPrepare checks that a replica that is about to lead connects to the other voters, and that
// nothing else changes.
func TestPrepare(t *testing.T) { simtest.Run(t, testPrepare) }

func testPrepare(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	c.agree("a")
	leader := c.leader()
	_, term := leader.group.Leader()
	heir := c.others(leader)[0]
	connected := func() map[string]bool {
		c.net.mu.Lock()
		defer c.net.mu.Unlock()
		to := map[string]bool{}
		for _, way := range c.net.conns {
			if way[0] == heir.name {
				to[way[1]] = true
			}
		}
		return to
	}
	heir.group.Prepare(soon(t))
	if got := connected(); len(got) != 2 {
		t.Errorf("%s is connected to %v, want both others", heir.name, got)
	}
	for _, n := range c.alive() {
		if node, now := n.group.Leader(); node != leader.name || now != term {
			t.Errorf("%s follows %q in term %d, want %s in term %d", n.name, node, now, leader.name, term)
		}
	}
	c.handTo(heir.name)
	c.publish("b")
	c.agree("b")
}

// TestAwaitLeader checks that AwaitLeader returns when there is a leader or when its context ends.
func TestAwaitLeader(t *testing.T) { simtest.Run(t, testAwaitLeader) }

func testAwaitLeader(t *testing.T) {
	c := newCluster(t, 3)
	c.publish("a")
	leader := c.leader()
	for _, n := range c.alive() {
		n.group.AwaitLeader(soon(t)) // there is a leader
	}
	heir := c.others(leader)[0]
	c.handTo(heir.name)
	leader.group.AwaitLeader(soon(t))
	if node, _ := leader.group.Leader(); node != heir.name {
		t.Errorf("the old leader follows %q, want %s", node, heir.name)
	}
	c.kill(heir.name)
	c.kill(c.others(leader)[0].name)
	c.await("the leader to step down", func() bool { node, _ := leader.group.Leader(); return node == "" })
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	leader.group.AwaitLeader(ended)
}

// TestNoTaskAfterTheEnd checks that calls from outside start no task in a group that is closing or
// was restarted. Close and restart may already be waiting for the last task.
func TestNoTaskAfterTheEnd(t *testing.T) { simtest.Run(t, testNoTaskAfterTheEnd) }

func testNoTaskAfterTheEnd(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	heir := c.others(c.leader())[0].group
	inst := heir.instance()
	ran := make(chan bool, 1)
	if !heir.spawn(inst, func() { ran <- true }) {
		t.Fatal("spawn refused a task in a running group")
	}
	<-ran
	heir.cancel() // Close has begun
	if heir.spawn(inst, func() {}) {
		t.Error("a task began in a closing group")
	}
	if heir.spawn(&instance{}, func() {}) {
		t.Error("a task began for an instance that is not the group's")
	}
}

package raftlog

import (
	"testing"
	"testing/synctest"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestStand checks that a follower can become the leader at once with Stand, without waiting for
// missed heartbeats. It must stand only against the leader that it follows.
func TestStand(t *testing.T) { simtest.Run(t, testStand) }

func testStand(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	c.agree("a")
	leader := c.leader()
	_, term := leader.group.Leader()
	if leader.group.Stand(leader.name, term) {
		t.Error("a leader stood against itself")
	}
	for _, name := range c.names {
		if name == leader.name {
			continue
		}
		n := c.nodes[name]
		if n.group.Stand("n9", term) || n.group.Stand("", term) || n.group.Stand(leader.name, term+1) {
			t.Errorf("%s stood against a node that does not lead", name)
		}
	}
	next := c.names[0]
	if next == leader.name {
		next = c.names[1]
	}
	synctest.Wait()
	g := c.nodes[next].group
	if !g.Stand(leader.name, term) {
		t.Errorf("%s did not stand against its leader", next)
	}
	synctest.Wait()
	if node, now := g.Leader(); node != next || now != term+1 || !g.Leading() {
		t.Errorf("%q leads in term %d, want %s in term %d", node, now, next, term+1)
	}
	c.publish("b")
	c.agree("b")
}

// TestStandAfterARefusal: the wrong replica stands first, whose log is shorter. The other one need not wait until it misses
// heartbeats.
func TestStandAfterARefusal(t *testing.T) { simtest.Run(t, testStandAfterARefusal) }

func testStandAfterARefusal(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	c.agree("a")
	gone, short, long := c.nodes["n1"], c.nodes["n2"], c.nodes["n3"]
	_, term := gone.group.Leader()
	c.isolate("n2")
	c.publish("b")
	c.await("n3 to have it", func() bool { return long.group.Applied() == gone.group.Applied() })
	c.kill("n1")
	c.heal()
	synctest.Wait()
	short.group.Stand("n1", term)
	synctest.Wait()
	if long.group.readLeader(long.group.instance()).term <= term || short.group.Leading() {
		t.Fatal("n3 has not refused n2")
	}
	long.group.Stand("n1", term)
	synctest.Wait()
	if !long.group.Leading() {
		t.Error("n3 does not lead at once")
	}
	c.publish("c")
}

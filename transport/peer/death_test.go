package peer

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// deaths sends the nodes that OnDead reports to a channel.
func deaths(into chan string) func(*Config) {
	return func(cfg *Config) { cfg.OnDead = func(node string) { into <- node } }
}

// TestDeathIsSeen checks that all nodes that had a link to a node find it dead when its process is
// gone, and that they agree. A node that was never linked is not dead. A node that returns is
// alive.
func TestDeathIsSeen(t *testing.T) { simtest.Run(t, testDeathIsSeen) }

func testDeathIsSeen(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	dead1, dead2 := make(chan string, 9), make(chan string, 9)
	n1, n2, n3 := c.start("n1", deaths(dead1)), c.start("n2", deaths(dead2)), c.start("n3")
	for _, n := range []*Network{n1, n2} {
		awaitUp(t, n, "n3")
	}
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	began := time.Now()
	if dead, err := n1.AskDead(soon(t), "n2", "n3"); err != nil || dead {
		t.Errorf("n2 says that the living node n3 is dead: %v, %v", dead, err)
	}
	checkElapsed(t, "the answer about a living node", began, verdictWait)
	if dead, err := n1.AskDead(soon(t), "n2", "nobody"); err != nil || dead {
		t.Errorf("n2 says that an unknown node is dead: %v, %v", dead, err)
	}
	time.Sleep(c.timing.retryMax) // a link that ends sooner is dialed again only after a pause
	began = time.Now()
	n3.Close()
	for _, dead := range []chan string{dead1, dead2} {
		select {
		case node := <-dead:
			if node != "n3" {
				t.Errorf("OnDead(%s), want n3", node)
			}
		case <-soon(t).Done():
			t.Fatal("no node found n3 dead")
		}
	}
	checkElapsed(t, "finding n3 dead", began, 0)
	if dead, err := n1.AskDead(soon(t), "n2", "n3"); err != nil || !dead {
		t.Errorf("n2 does not say that n3 is dead: %v, %v", dead, err)
	}
	if _, err := n1.AskDead(soon(t), "n3", "n2"); !errors.Is(err, ErrLinkDown) {
		t.Errorf("AskDead to a dead node: %v, want ErrLinkDown", err)
	}
	c.start("n3")
	awaitUp(t, n2, "n3")
	if dead, err := n1.AskDead(soon(t), "n2", "n3"); err != nil || dead {
		t.Errorf("n3 is back, but n2 says that it is dead: %v, %v", dead, err)
	}
}

// TestLinkEndsDeath checks that a dead node that opens a link is alive again, and that this counts
// as a change.
func TestLinkEndsDeath(t *testing.T) {
	n := newNetwork(Config{Node: "n1", Members: map[string]string{"n1": "a:1", "n2": "b:1"}}, defaultTiming, nil)
	p := n.peers["n2"]
	p.dead = true
	changed := n.Changed()
	n.linkedBy(p, &link{})
	select {
	case <-changed:
	default:
		t.Error("the link did not count as a change")
	}
	if p.dead {
		t.Error("the node still counts as dead")
	}
}

// TestDeathAfterALink checks that a node that dies right after it opened a link is found dead, even
// if it was dead before. That happens when the hello of a dying process is read late.
func TestDeathAfterALink(t *testing.T) { simtest.Run(t, testDeathAfterALink) }

func testDeathAfterALink(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	dead := make(chan string, 9)
	n1, n2 := c.start("n1", deaths(dead)), c.start("n2")
	awaitUp(t, n1, "n2")
	n2.Close()
	for again := range 3 {
		select {
		case <-dead:
		case <-soon(t).Done():
			t.Fatalf("n2 was not found dead after %d links", again)
		}
		linkTo(t, c).Close()
	}
}

// TestDeathIsReportedOnce checks that a dead node is reported again only after it has been alive.
func TestDeathIsReportedOnce(t *testing.T) {
	dead := make(chan string, 9)
	cfg := Config{Node: "n1", Members: map[string]string{"n1": "a:1", "n2": "b:1"}}
	deaths(dead)(&cfg)
	n := newNetwork(cfg, defaultTiming, nil)
	p := n.peers["n2"]
	for reports := range 2 {
		for range 3 {
			n.foundDead(p)
		}
		n.wg.Wait()
		if len(dead) != reports+1 {
			t.Errorf("%d reports after %d deaths", len(dead), reports+1)
		}
		n.linkedBy(p, &link{})
		p.in = nil
	}
}

// TestCutLinkIsNoDeath checks that a node does not count as dead because its link ends.
func TestCutLinkIsNoDeath(t *testing.T) { simtest.Run(t, testCutLinkIsNoDeath) }

func testCutLinkIsNoDeath(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	dead := make(chan string, 9)
	n1 := c.start("n1", deaths(dead))
	c.start("n2")
	for range 3 {
		awaitUp(t, n1, "n2")
		n1.mu.Lock()
		s := n1.peers["n2"].out
		n1.mu.Unlock()
		s.raw.Close()
		<-s.ctx.Done()
	}
	awaitUp(t, n1, "n2")
	if len(dead) > 0 {
		t.Error("a node that was running all the time was found dead")
	}
}

// TestLookForDeath checks the number of quick attempts to connect to a port that neither answers
// nor refuses.
func TestLookForDeath(t *testing.T) {
	n := newNetwork(Config{Node: "n1", Members: map[string]string{"n1": "a:1", "n2": "b:1"}}, defaultTiming, nil)
	p := n.peers["n2"]
	try, looks := 1, 0
	for ; try > 0; looks++ {
		try = n.lookForDeath(p, &net.OpError{Err: errors.New("no route")}, try)
	}
	if looks != deathLooks || p.dead {
		t.Errorf("%d attempts, dead: %v; want deathLooks attempts and a living node", looks, p.dead)
	}
	p.in = &link{}
	if next := n.lookForDeath(p, &net.OpError{Err: syscall.ECONNREFUSED}, 3); next != 4 || p.dead {
		t.Errorf("the port refuses, but the node has a link to this one: next attempt %d, dead: %v; want 4 and a living node", next, p.dead)
	}
	p.in = nil
	if next := n.lookForDeath(p, &net.OpError{Err: syscall.ECONNREFUSED}, 3); next != 0 || !p.dead {
		t.Errorf("the port refuses: next attempt %d, dead: %v; want 0 and a dead node", next, p.dead)
	}
	if d := deathLook * deathLooks; d > 100*time.Millisecond {
		t.Errorf("quick attempts delay the usual dial by %v, want at most 100 ms", d)
	}
}

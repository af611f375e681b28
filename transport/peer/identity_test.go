package peer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestBarredNode checks that a node whose Info is refused gets neither a link nor streams, and
// learns the reason.
func TestBarredNode(t *testing.T) { simtest.Run(t, testBarredNode) }

func testBarredNode(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	j := newJournal()
	n1 := c.start("n1", logTo(j), func(cfg *Config) {
		cfg.Admit = func(node string, info []byte) error {
			if string(info) == "info of n2" {
				return errors.New("its disk was replaced")
			}
			return nil
		}
	})
	n1.Streams(0)
	n2 := c.start("n2")
	awaitState(t, n2, "n2 learns that it is refused", func() bool { return n2.Status()[0].Refuses != "" })
	if got := n2.Status()[0]; got.Refuses != "its disk was replaced" || got.Alive {
		t.Errorf("n2 has the status %+v", got)
	}
	j.await(t, "cannot link to node", "n2 is not admitted: its disk was replaced")
	if n1.Up("n2") {
		t.Error("n1 has a link to the refused node")
	}
	cert := c.ca.certFor(t, "n2")
	for _, k := range []kind{kindLink, kindStream} {
		a := c.call("n1", cert).hello(hello{kind: k, instance: n2.instance, from: "n2", to: "n1", cluster: "n1,n2,n3/16"})
		if a.status != statusBarred {
			t.Errorf("kind %d: status %v, want barred", k, a.status)
		}
	}

	// The next process of that node has another Info.
	must(t, n2.Close())
	n2 = c.start("n2", func(cfg *Config) { cfg.Info = []byte("new") })
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	if got := n2.Status()[0]; got.Refuses != "" {
		t.Errorf("n2 still has the status %+v", got)
	}
}

// TestStreamOfAnUnknownProcess checks that a node accepts streams only from processes that it has
// checked.
func TestStreamOfAnUnknownProcess(t *testing.T) { simtest.Run(t, testStreamOfAnUnknownProcess) }

func testStreamOfAnUnknownProcess(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	look := make(chan struct{})
	n1 := c.start("n1", func(cfg *Config) {
		cfg.Admit = func(string, []byte) error { <-look; return nil }
	})
	n1.Streams(0)
	n2 := c.start("n2")
	awaitUp(t, n2, "n1")
	cert := c.ca.certFor(t, "n2")
	open := func() status {
		return c.call("n1", cert).hello(hello{kind: kindStream, instance: n2.instance, from: "n2", to: "n1", cluster: "n1,n2,n3/16"}).status
	}
	began := time.Now()
	if got := open(); got != statusNoLink {
		t.Errorf("before n1 has checked the process: status %v, want no-link", got)
	}
	checkElapsed(t, "refusing the stream", began, c.timing.identify)
	close(look)
	awaitUp(t, n1, "n2")
	if got := open(); got != statusOK {
		t.Errorf("after n1 has checked the process: status %v, want ok", got)
	}
}

func TestClaim(t *testing.T) { simtest.Run(t, testClaim) }

func testClaim(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	claims := make(chan string, 10)
	c.start("n1", func(cfg *Config) {
		cfg.Admit = func(string, []byte) error { return nil }
		cfg.OnClaim = func(node string, info []byte) bool { claims <- node + ": " + string(info); return node == "n2" }
	})
	// An Answer without OnClaim is like a node of a release that does not know claims.
	c.start("n3", func(cfg *Config) { cfg.Answer = func(uint32) (State, bool) { return State{}, false } })
	n2 := c.start("n2")
	awaitUp(t, n2, "n1", "n3")
	must(t, n2.Claim(soon(t), "n1"))
	if got := <-claims; got != "n2: info of n2" {
		t.Errorf("n1 got the claim %q", got)
	}
	if err := n2.Claim(soon(t), "n3"); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("Claim to a node that does not know claims: %v, want ErrNoAnswer", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := n2.Claim(ctx, "n1"); !errors.Is(err, context.Canceled) {
		t.Errorf("Claim with an ended context: %v", err)
	}
}

// TestClaimAtOnce checks a claim that arrives after its process was admitted and before the link is
// up. It must count for the Info of that process, not of the previous one.
func TestClaimAtOnce(t *testing.T) { simtest.Run(t, testClaimAtOnce) }

func testClaimAtOnce(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	claims := make(chan string, 1)
	n1 := c.start("n1", func(cfg *Config) {
		cfg.Admit = func(string, []byte) error { return nil }
		cfg.OnClaim = func(_ string, info []byte) bool { claims <- string(info); return true }
	})
	n2 := c.start("n2")
	awaitUp(t, n1, "n2")
	must(t, n2.Close())
	p, next := n1.peers["n2"], instance{1}
	must(t, n1.admit(p, answer{instance: next, info: []byte("new")}))
	s := &link{net: n1, peer: p, instance: next, ctx: t.Context()}
	if !s.claimed() {
		t.Error("the claim was refused")
	}
	if got := <-claims; got != "new" {
		t.Errorf("the claim counts for the info %q, want new", got)
	}
}

func TestSetInfo(t *testing.T) { simtest.Run(t, testSetInfo) }

func testSetInfo(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1")
	must(t, n1.SetInfo([]byte("changed")))
	n2 := c.start("n2")
	awaitUp(t, n2, "n1")
	if got := string(n2.Status()[0].Info); got != "changed" {
		t.Errorf("n2 got the info %q, want changed", got)
	}
	must(t, n1.SetInfo([]byte("changed again")))
	awaitState(t, n2, "n2 learns the new info", func() bool { return string(n2.Status()[0].Info) == "changed again" })
	if err := n1.SetInfo(make([]byte, maxInfo+1)); err == nil || !strings.Contains(err.Error(), "at most 4096") {
		t.Errorf("SetInfo with one byte too many: %v", err)
	}
}

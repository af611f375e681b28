package peer

import (
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// without returns the members but those named.
func (c *cluster) without(names ...string) map[string]string {
	rest := maps.Clone(c.members)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

// labels returns the values of the label "node" in all metrics.
func labels(t *testing.T, n *Network) map[string]bool {
	t.Helper()
	r := prometheus.NewRegistry()
	r.MustRegister(n.Collectors()...)
	families, err := r.Gather()
	must(t, err)
	found := map[string]bool{}
	for _, f := range families {
		for _, m := range f.Metric {
			for _, l := range m.Label {
				if l.GetName() == "node" {
					found[l.GetValue()] = true
				}
			}
		}
	}
	return found
}

// TestMemberLeavesAndReturns removes a node while everything between it and the others is under way.
// The node is refused and knows why. It is linked again when it is a member again.
func TestMemberLeavesAndReturns(t *testing.T) { simtest.Run(t, testMemberLeavesAndReturns) }

func testMemberLeavesAndReturns(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	dead := make(chan string, 9)
	n1 := c.start("n1", deaths(dead))
	n2 := c.start("n2")
	asked := make(chan struct{}, 1)
	n3 := c.start("n3", func(cfg *Config) {
		cfg.Answer = func(uint32) (State, bool) { asked <- struct{}{}; <-t.Context().Done(); return State{}, false }
	})
	for _, n := range []*Network{n1, n2} {
		awaitUp(t, n, "n3")
		awaitUp(t, n3, n.cfg.Node)
	}
	l1, l3 := n1.Streams(0), n3.Streams(0)
	out, err := l1.Dial("n3", patience)
	must(t, err)
	accept(t, l3)
	_, err = l3.Dial("n1", patience)
	must(t, err)
	in := accept(t, l1)
	answer, waits := make(chan error, 1), make(chan error, 1)
	go func() { _, err := n1.Ask(soon(t), "n3", 7); answer <- err }()
	<-asked

	must(t, n1.SetMembers(c.without("n3")))
	if err := <-answer; !errors.Is(err, ErrLinkDown) {
		t.Errorf("a question to the node that has left: %v, want ErrLinkDown", err)
	}
	for name, conn := range map[string]net.Conn{"dialed": out, "accepted": in} {
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("the %s stream after SetMembers: %v, want it to be closed", name, err)
		}
	}
	if n1.Up("n3") || len(n1.Status()) != 1 || n1.SendPush("n3", Push{}) {
		t.Errorf("n1 still knows n3: %+v", n1.Status())
	}
	if err := n1.WaitUp(soon(t), "n3"); err == nil || !strings.Contains(err.Error(), "not a member") {
		t.Errorf("WaitUp for the node that has left: %v", err)
	}
	if _, err := l1.Dial("n3", patience); err == nil || !strings.Contains(err.Error(), "no other member") {
		t.Errorf("Dial to the node that has left: %v", err)
	}
	if got := value(t, n1.metrics.linksUp); got != 1 {
		t.Errorf("the metric says %v links up, want 1", got)
	}
	if got := labels(t, n1); got["n3"] || !got["n2"] {
		t.Errorf("the metrics name %v, want n2 alone", got)
	}

	stranger := func() bool { return n3.Status()[0].Stranger }
	awaitState(t, n3, "n3 learns that it is a stranger", stranger)
	if n3.Status()[1].Stranger || !n3.Up("n2") {
		t.Error("n3 must still be linked to n2")
	}
	for _, k := range []kind{kindLink, kindStream} {
		a := c.call("n1", c.ca.certFor(t, "n3")).hello(hello{kind: k, instance: n3.instance, from: "n3", to: "n1", cluster: "n1,n2,n3/16"})
		if a.status != statusStranger || !strings.Contains(a.reason, `node "n3" is no longer a member`) {
			t.Errorf("kind %d: answer %v %q", k, a.status, a.reason)
		}
	}

	go func() { waits <- n3.WaitUp(soon(t), "n1") }()
	must(t, n1.SetMembers(c.members))
	must(t, <-waits)
	awaitUp(t, n1, "n3")
	if stranger() {
		t.Error("n3 is linked, but still a stranger")
	}
	if _, err := l1.Dial("n3", patience); err != nil {
		t.Error(err)
	}
	if len(dead) > 0 {
		t.Errorf("%s was reported dead, but has only left", <-dead)
	}
}

// TestOldMembersProveNothing: a node that may know only old members does not call others strangers.
func TestOldMembersProveNothing(t *testing.T) { simtest.Run(t, testOldMembersProveNothing) }

func testOldMembersProveNothing(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	var knows atomic.Bool
	c.start("n1", func(cfg *Config) { cfg.Members, cfg.KnowsMembers = c.without("n2"), knows.Load })
	n2 := c.start("n2")
	time.Sleep(time.Second)
	if n2.Status()[0].Stranger {
		t.Error("n1 calls n2 a stranger without knowing the members")
	}
	knows.Store(true)
	awaitState(t, n2, "n1 knows that n2 is no member", func() bool { return n2.Status()[0].Stranger })
}

// TestNewMemberIsLinked adds nodes to a node that was alone. Nodes that were not told yet refuse the
// new one.
func TestNewMemberIsLinked(t *testing.T) { simtest.Run(t, testNewMemberIsLinked) }

func testNewMemberIsLinked(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	n1 := c.start("n1", func(cfg *Config) { cfg.Members = c.without("n2", "n3") })
	n1.SendMark(Mark{Group: 1, Index: 4096, Hash: 1})
	var marks chan string
	n2 := withGroups(c, "n2", 2, func(cfg *Config) { marks, cfg.Members = marksOf(cfg), c.without("n3") })
	awaitState(t, n2, "n1 does not know n2 yet", func() bool { return n2.Status()[0].Stranger })
	must(t, n1.SetMembers(c.without("n3")))
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	expect(t, marks, "n1 1 4096 1")
	if n2.Status()[0].Stranger {
		t.Error("n2 is linked, but still a stranger")
	}

	n3 := c.start("n3")
	must(t, n1.SetMembers(c.members))
	must(t, n2.SetMembers(c.members))
	for _, n := range []*Network{n1, n2} {
		awaitUp(t, n, "n3")
		awaitUp(t, n3, n.cfg.Node)
	}
	if got := labels(t, n1); !got["n2"] || !got["n3"] {
		t.Errorf("the metrics name %v, want n2 and n3", got)
	}
}

// TestMemberChangesAddress checks that a new address does not end a working link or its streams. It
// counts as soon as the old address leads nowhere.
func TestMemberChangesAddress(t *testing.T) { simtest.Run(t, testMemberChangesAddress) }

func testMemberChangesAddress(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	l := n2.Streams(0)
	old, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	accept(t, l)

	place := loopback(t)
	moved := map[string]string{"n1": c.members["n1"], "n2": place.Addr().String()}
	must(t, n1.SetMembers(moved))
	_, err = n1.Streams(0).Dial("n2", patience)
	must(t, err)
	theirs := accept(t, l)
	_, err = theirs.Write([]byte("x"))
	must(t, err)
	must(t, old.SetReadDeadline(time.Now().Add(time.Millisecond)))
	if _, err := old.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the old stream after the change of the address: %v, want it to be silent", err)
	}

	must(t, n2.Close())
	again := start(c.config("n2"), c.timing, place)
	defer again.Close()
	awaitState(t, n1, "n1 is linked to the new address", func() bool {
		n1.mu.Lock()
		defer n1.mu.Unlock()
		out := n1.peers["n2"].out
		return out != nil && out.raw.RemoteAddr().String() == moved["n2"]
	})
}

// TestAllAddressesChange: the nodes know only the old addresses of each other, and those of their configuration.
func TestAllAddressesChange(t *testing.T) { simtest.Run(t, testAllAddressesChange) }

func testAllAddressesChange(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	now := maps.Clone(c.members)
	gone := loopback(t)
	must(t, gone.Close())
	old := func(other string) func(*Config) {
		return func(cfg *Config) {
			cfg.Elsewhere = now
			cfg.Members = maps.Clone(now)
			cfg.Members[other] = gone.Addr().String()
		}
	}
	n1, n2 := c.start("n1", old("n2")), c.start("n2", old("n1"))
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
}

// TestLeavingEndsAHandshake checks that the goroutine of a node that leaves does not wait for its
// answer.
func TestLeavingEndsAHandshake(t *testing.T) { simtest.Run(t, testLeavingEndsAHandshake) }

func testLeavingEndsAHandshake(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	l := c.listeners["n2"] // accepts, but never answers
	n1 := c.start("n1")
	conn, err := l.Accept()
	must(t, err)
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1)) // n1 waits for the answer to its ClientHello
	must(t, err)
	must(t, n1.SetMembers(c.without("n2")))
	conn.SetDeadline(time.Now().Add(transit))
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection is still open")
	}
}

// TestLateNewsOfAFormerMember checks that what was under way when a node left has no effect.
func TestLateNewsOfAFormerMember(t *testing.T) { simtest.Run(t, testLateNewsOfAFormerMember) }

func testLateNewsOfAFormerMember(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	cfg := c.config("n1")
	cfg.OnDead = func(node string) { t.Errorf("%s was reported dead, but has left", node) }
	cfg.SilentAfter = time.Nanosecond
	n := newNetwork(cfg, c.timing, c.listeners["n1"])
	p := n.peers["n2"]
	n.heardFrom(p)
	time.Sleep(cfg.SilentAfter)
	must(t, n.SetMembers(c.without("n2")))
	if n.linkedBy(p, &link{peer: p}) || n.linkedTo(&link{peer: p}, nil) {
		t.Error("a node that has left was linked")
	}
	n.lookForSilence(p)
	n.foundDead(p)
	n.wg.Wait()
	if got := labels(t, n); len(got) > 0 {
		t.Errorf("the metrics name %v", got)
	}
}

func TestSetMembersChecks(t *testing.T) { simtest.Run(t, testSetMembersChecks) }

func testSetMembersChecks(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1")
	for _, tt := range []struct {
		name    string
		members map[string]string
		want    string
	}{
		{"without this node", c.without("n1"), `node "n1" is not among the members`},
		{"address without a port", map[string]string{"n1": "a:1", "n3": "localhost"}, `"localhost" of member "n3"`},
		{"one address twice", map[string]string{"n1": "a:1", "n3": "a:1"}, `members "n1" and "n3" have the same address a:1`},
	} {
		if err := n1.SetMembers(tt.members); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error %v, want %q", tt.name, err, tt.want)
		}
	}
	if len(n1.Status()) != 1 {
		t.Error("members that were refused have changed the status")
	}
	alone := c.start("n2", func(cfg *Config) { cfg.Members, cfg.Credentials = c.without("n1"), c.config("n1").Credentials })
	if err := alone.SetMembers(c.members); err == nil || !strings.Contains(err.Error(), `must name node "n2"`) {
		t.Errorf("a node alone with a wrong certificate gets another member: %v", err)
	}
	must(t, n1.Close())
	if err := n1.SetMembers(c.members); !errors.Is(err, ErrClosed) {
		t.Errorf("SetMembers on a closed network: %v, want ErrClosed", err)
	}
}

// TestMembersChangeAllTheTime changes the members from several goroutines while everything else goes
// on, and closes the Network in between. It is for the race detector.
func TestMembersChangeAllTheTime(t *testing.T) { simtest.Run(t, testMembersChangeAllTheTime) }

func testMembersChangeAllTheTime(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	quick := func(cfg *Config) {
		cfg.SilentAfter, cfg.BeatEvery = 20*time.Millisecond, time.Millisecond
		cfg.Answer = func(uint32) (State, bool) { return State{}, true }
		cfg.OnDead = func(string) {}
	}
	c.timing.refused = 10 * time.Millisecond
	n1, n2, n3 := c.start("n1", quick), c.start("n2", quick), c.start("n3", quick)
	n2.Streams(0)
	n3.Streams(0)
	stop := make(chan struct{})
	var all sync.WaitGroup
	loop := func(what func()) {
		all.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(roundTrip / 10):
					what()
				}
			}
		})
	}
	set := func(members map[string]string) {
		if err := n1.SetMembers(members); err != nil && !errors.Is(err, ErrClosed) {
			t.Error(err)
		}
	}
	rounds := make(chan struct{})
	loop(func() {
		for _, gone := range []string{"n2", "n3"} {
			set(c.without(gone))
			set(c.members)
		}
		if n1.WaitUp(t.Context(), "n2") == nil && n1.WaitUp(t.Context(), "n3") == nil {
			select {
			case rounds <- struct{}{}:
			case <-stop:
			}
		}
	})
	loop(func() { // whenever something changes
		select {
		case <-n1.Changed():
		case <-stop:
		}
		set(c.members)
		n1.Status()
		n1.SendMark(Mark{})
		n1.SendPush("n2", Push{})
		n1.HurryBeats()
	})
	for _, to := range []string{"n2", "n3"} {
		loop(func() {
			if n1.WaitUp(t.Context(), to) != nil {
				return
			}
			if conn, err := n1.Streams(0).Dial(raft.ServerAddress(to), patience); err == nil {
				conn.Close()
			}
			_, _ = n1.Ask(t.Context(), to, 1)
		})
	}
	for range 20 {
		select {
		case <-rounds:
		case <-time.After(patience):
			t.Fatal("the nodes were not linked again")
		}
	}
	must(t, n1.Close())
	close(stop)
	all.Wait()
	must(t, n2.Close())
	must(t, n3.Close())
	if left := ours(); len(left) > 0 {
		t.Errorf("%d goroutines left:\n%s", len(left), strings.Join(left, "\n\n"))
	}
	if len(n1.conns)+len(n1.streams) > 0 {
		t.Errorf("connections left: %v %v", n1.conns, n1.streams)
	}
}

package client

import (
	"fmt"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client/internal/topology"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// askAway makes a node send GoAway to its clients, including those that connect later.
func (n *fakeNode) askAway() {
	n.away.Store(true)
	n.push(&wire.GoAway{Delay: 20})
}

// TestAllNodesAskToLeave checks a client when all living nodes ask their clients to leave. It keeps
// its connections and makes few new ones, because no other node is better for its subscribers or as
// a standby.
func TestAllNodesAskToLeave(t *testing.T) { simtest.Run(t, testAllNodesAskToLeave) }

func testAllNodesAskToLeave(t *testing.T) {
	f := startFake(t, 3, 1)
	f.nodes[2].kill()
	c := f.dial(t, WithStandby())
	rooms := []string{"a", "b", "c"}
	var seqs []<-chan uint64
	for _, room := range rooms {
		f.append(room, "first")
		seqs = append(seqs, follow(t, c, room))
		expectSeq(t, seqs[len(seqs)-1], 1)
	}
	f.nodes[0].askAway()
	f.nodes[1].askAway()
	every := time.NewTicker(20 * time.Millisecond)
	defer every.Stop()
	for seq := uint64(2); seq < 100; seq++ {
		<-every.C
		for i, room := range rooms {
			f.append(room, "next")
			expectSeq(t, seqs[i], seq)
		}
	}
	came := map[string]int{}
	for len(f.events) > 0 {
		var node string
		if n, _ := fmt.Sscanf(<-f.events, "welcome %s", &node); n == 1 {
			came[node]++
		}
	}
	for node, n := range came {
		if n > 4 {
			t.Errorf("%d connections were made to %s", n, node)
		}
	}
	if len(connections(c)) == 0 {
		t.Error("the client has no connection left")
	}
}

// TestLeftConnectionIsClosed checks that a client closes a connection that it was asked to leave
// once nothing uses it. The client must not dial that node again, although the node would answer.
func TestLeftConnectionIsClosed(t *testing.T) { simtest.Run(t, testLeftConnectionIsClosed) }

func testLeftConnectionIsClosed(t *testing.T) {
	f := startFake(t, 2, 1)
	f.append("lobby", "a")
	c := f.dial(t)
	seqs := follow(t, c, "lobby")
	expectSeq(t, seqs, 1)
	f.nodes[0].askAway()
	f.await(t, "subscribe n2 lobby 2")
	for ctx := within(t); fmt.Sprint(connections(c)) != "map[n2:1]"; {
		changed := c.router.changes()
		if fmt.Sprint(connections(c)) == "map[n2:1]" {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("connected to %v, want only n2", connections(c))
		}
	}
	f.append("lobby", "b")
	expectSeq(t, seqs, 2)
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	if s := c.router.cluster.Node("n1").State(time.Now()); s.Link != topology.None || s.Dial != topology.Away {
		t.Errorf("n1: %+v, want no connection, and Away as the dial state", s)
	}
}

// TestNowhereToGo checks that a client keeps its one connection if the only node it can reach asks
// it to leave.
func TestNowhereToGo(t *testing.T) { simtest.Run(t, testNowhereToGo) }

func testNowhereToGo(t *testing.T) {
	f := startFake(t, 2, 1)
	f.nodes[1].kill()
	f.nodes[0].away.Store(true)
	f.append("lobby", "a")
	c := f.dial(t)
	for i := range 5 {
		seqs := follow(t, c, "lobby")
		expectSeq(t, seqs, 1)
		f.append(fmt.Sprint("room", i), "x")
		if _, err := c.Room(within(t), fmt.Sprint("room", i)); err != nil {
			t.Fatal(err)
		}
	}
	if n := connections(c); fmt.Sprint(n) != "map[n1:1]" {
		t.Errorf("connected to %v, want one connection to n1", n)
	}
}

// TestPrepareSkipsDeadNodes checks that a client that must leave its node does not prepare
// connections to nodes that are dead in the map.
func TestPrepareSkipsDeadNodes(t *testing.T) { simtest.Run(t, testPrepareSkipsDeadNodes) }

func testPrepareSkipsDeadNodes(t *testing.T) {
	f := startFake(t, 6, 1)
	c := f.dial(t)
	for _, i := range []int{1, 2, 3, 4} {
		f.nodes[i].kill()
	}
	f.mu.Lock()
	m := f.clusterMap()
	f.mu.Unlock()
	for _, i := range []int{1, 2, 3, 4} {
		m.Nodes[i].Alive = false
	}
	changed := c.router.changes()
	f.nodes[0].push(&m)
	<-changed
	c.router.mu.Lock()
	home := c.router.home
	c.router.mu.Unlock()
	dials := c.router.others(home)
	if len(dials) != 1 {
		t.Fatalf("%d dials started, want 1", len(dials))
	}
	if _, err := c.router.await(within(t), dials[0], nil); err != nil {
		t.Fatal(err)
	}
	if n := connections(c); n["n6"] != 1 {
		t.Errorf("connected to %v, want n6 among them", n)
	}
}

// TestPrepareIsSpread checks that the clients of a stopping node do not all start their handshakes
// with other nodes at once. They spread them over half of the time that they have.
func TestPrepareIsSpread(t *testing.T) { simtest.Run(t, testPrepareIsSpread) }

func testPrepareIsSpread(t *testing.T) {
	f := startFake(t, 2, 1)
	const clients = 12
	for range clients {
		f.dial(t)
	}
	f.nodes[1].full.set(0)
	began := time.Now()
	f.nodes[0].push(&wire.GoAway{Delay: 1000})
	for range clients {
		f.await(t, "welcome n2")
	}
	checkDuration(t, "connecting", time.Since(began), 0, 500*time.Millisecond)
	var all time.Duration
	for _, pause := range f.nodes[1].full.pauses() {
		all += pause
	}
	if all < 150*time.Millisecond {
		t.Errorf("all %d clients connected within %v, want at least 150ms", clients, all)
	}
}

package client

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// follow subscribes to a room until the test ends.
func follow(t *testing.T, c *Client, room string) <-chan uint64 {
	t.Helper()
	seqs := make(chan uint64, 1024)
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	go func() {
		defer close(seqs)
		for m, err := range c.Subscribe(ctx, room) {
			if err != nil {
				return
			}
			seqs <- m.Seq
		}
	}()
	return seqs
}

func expectSeq(t *testing.T, seqs <-chan uint64, want uint64) {
	t.Helper()
	select {
	case got := <-seqs:
		if got != want {
			t.Fatalf("got seq %d, want %d", got, want)
		}
	case <-time.After(stepLimit):
		t.Fatalf("seq %d was not delivered", want)
	}
}

// TestStandby checks that a client learns over its standby connection that the node of a silent
// room is gone, and continues on the other node at once. The node does not even refuse packets, so
// only the notice can reveal that it is gone.
func TestStandby(t *testing.T) { simtest.Run(t, testStandby) }

func testStandby(t *testing.T) {
	f := startFake(t, 2, 1)
	f.append("lobby", "a")
	c := f.dial(t, WithStandby(), unasked)
	f.await(t, "watch n2 false")
	seqs := follow(t, c, "lobby")
	expectSeq(t, seqs, 1)
	f.nodes[0].mute.Store(true)
	began := time.Now()
	f.nodes[1].push(&wire.Gone{Node: "n1"})
	f.await(t, "subscribe n2 lobby 2")
	checkElapsed(t, "the failover", began, goneAfter)
	f.append("lobby", "b")
	expectSeq(t, seqs, 2)
}

// TestGoneIsWrong checks that a client stays with a node that answers, even if another node reports
// it gone.
func TestGoneIsWrong(t *testing.T) { simtest.Run(t, testGoneIsWrong) }

func testGoneIsWrong(t *testing.T) {
	f := startFake(t, 2, 1)
	f.append("lobby", "a")
	c := f.dial(t, WithStandby())
	f.await(t, "watch n2 false")
	seqs := follow(t, c, "lobby")
	expectSeq(t, seqs, 1)
	c.router.mu.Lock()
	home := c.router.home
	c.router.mu.Unlock()
	for range 3 {
		answered := home.alive.nextPong()
		f.nodes[1].push(&wire.Gone{Node: "nobody"})
		f.nodes[1].push(&wire.Gone{Node: "n1"})
		select {
		case <-answered:
		case <-home.quic.Context().Done():
			t.Fatal("the connection to n1 has ended")
		case <-time.After(stepLimit):
			t.Fatal("n1 was not pinged")
		}
	}
	f.append("lobby", "b")
	expectSeq(t, seqs, 2)
	if n := connections(c); fmt.Sprint(n) != "map[n1:1 n2:1]" {
		t.Errorf("connected to %v", n)
	}
}

// connections returns how many connections a client has to each node.
func connections(c *Client) map[string]int {
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	n := map[string]int{}
	for conn := range c.router.conns {
		n[conn.node]++
	}
	return n
}

// TestDoubt checks that the client pings a node if a map says that the node is not alive. Nothing
// else makes this client ping.
func TestDoubt(t *testing.T) { simtest.Run(t, testDoubt) }

func testDoubt(t *testing.T) {
	f := startFake(t, 2, 2)
	c := f.dial(t, unasked)
	room := ""
	for i := 0; room == "" || wire.PartitionOf(room, 2) != 1; i++ {
		room = fmt.Sprint("room", i)
	}
	if _, err := c.Publish(within(t), room, []byte("x")); err != nil { // connects to n2, the leader
		t.Fatal(err)
	}
	f.mu.Lock()
	m := f.clusterMap()
	f.mu.Unlock()
	m.Nodes[1].Alive = false
	began := time.Now()
	f.nodes[0].push(&m)
	f.await(t, "ping n2")
	checkElapsed(t, "the ping", began, 0)
}

// TestStandbyIsReplaced checks that the client replaces a lost standby connection and does not dial
// nodes that are not alive.
func TestStandbyIsReplaced(t *testing.T) { simtest.Run(t, testStandbyIsReplaced) }

func testStandbyIsReplaced(t *testing.T) {
	f := startFake(t, 4, 1)
	c := f.dial(t, WithStandby())
	c.router.publishing() // a client that only reads would take longer
	other := 0
	for other == 0 {
		c.router.mu.Lock()
		for i, n := range f.nodes[1:] {
			if len(c.router.used[n.name]) > 0 {
				other = 1 + i
			}
		}
		changed := c.router.changed
		c.router.mu.Unlock()
		if other == 0 {
			<-changed
		}
	}
	f.mu.Lock()
	m := f.clusterMap()
	f.mu.Unlock()
	third := other%3 + 1
	last := third%3 + 1
	m.Nodes[other].Alive, m.Nodes[third].Alive = false, false
	began := time.Now()
	f.nodes[0].push(&m)
	f.nodes[other].kill()
	f.await(t, fmt.Sprintf("watch n%d true", last+1))
	checkDuration(t, "replacing the standby connection", time.Since(began), 0, publishersSpread)
	if n := connections(c); len(n) != 2 || n["n1"] != 1 || n[f.nodes[last].name] != 1 {
		t.Errorf("connected to %v", n)
	}
}

// TestGoneIsTold checks what follows when a node is reported gone. Its own connection gets little
// time to answer, the other connections get more. Repeated reports must not extend that time.
func TestGoneIsTold(t *testing.T) { simtest.Run(t, testGoneIsTold) }

func testGoneIsTold(t *testing.T) {
	r := newRouter(&Client{cfg: config{log: slog.New(slog.DiscardHandler)}}, nil)
	r.learn(&wire.Map{Nodes: []wire.Node{{Name: "n1", Alive: true}, {Name: "n2", Alive: true}}}, "n1")
	conns := map[string]*conn{}
	for _, name := range []string{"n1", "n2"} {
		c := &conn{node: name}
		c.alive.init(maxSilence)
		conns[name], r.conns[c] = c, struct{}{}
	}
	time.Sleep(time.Millisecond) // a report counts only if it is newer than the last sign of life
	r.gone("n1", "n2")
	patience := func(name string) time.Duration {
		s := conns[name].alive.look()
		return s.patience()
	}
	if p := patience("n1"); p != goneAfter {
		t.Errorf("the connection to the gone node has a patience of %v", p)
	}
	if p := patience("n2"); p != maxPatience {
		t.Errorf("the connection to the other node has a patience of %v", p)
	}
	conns["n2"].alive.mu.crowdedAt = nanos() - crowdLasts
	r.gone("n1", "n2")
	if p := patience("n2"); p == maxPatience {
		t.Error("a repeated report counted as news")
	}
}

// TestStandbySpread checks that a client that only reads takes up to 30 s to replace its standby
// connection, and a client that publishes hurries.
func TestStandbySpread(t *testing.T) {
	r := newRouter(&Client{}, nil)
	if d := r.standbySpread(); d != readersSpread {
		t.Errorf("a subscriber takes %v", d)
	}
	r.publishing()
	if d := r.standbySpread(); d != publishersSpread {
		t.Errorf("a publisher takes %v", d)
	}
}

// TestStandbyOfPublisher checks that a publisher learns of new leaders at once over its standby
// connection. A connection to a second leader makes the standby unnecessary.
func TestStandbyOfPublisher(t *testing.T) { simtest.Run(t, testStandbyOfPublisher) }

func testStandbyOfPublisher(t *testing.T) {
	f := startFake(t, 3, 1)
	c := f.dial(t, WithStandby())
	if _, err := c.Publish(within(t), "lobby", []byte("x")); err != nil {
		t.Fatal(err)
	}
	f.await(t, "watch n1 true")
	for len(connections(c)) < 2 {
		changed := c.router.changes()
		if len(connections(c)) < 2 {
			<-changed
		}
	}
	f.lead(0, 1, true)
	f.nodes[0].kill()
	f.tell()
	began := time.Now()
	r, err := c.Publish(within(t), "lobby", []byte("y"))
	if err != nil || r.Seq != 2 || r.Duplicate {
		t.Errorf("%+v, %v", r, err)
	}
	checkElapsed(t, "the failover", began, 0)
}

// TestNoStandby checks a client without the option. It has one connection, and sends no request
// that older servers would refuse.
func TestNoStandby(t *testing.T) { simtest.Run(t, testNoStandby) }

func testNoStandby(t *testing.T) {
	f := startFake(t, 2, 1)
	c := f.dial(t)
	if _, err := c.Publish(within(t), "lobby", []byte("x")); err != nil {
		t.Fatal(err)
	}
	if n := connections(c); fmt.Sprint(n) != "map[n1:1]" {
		t.Errorf("connected to %v", n)
	}
	for len(f.events) > 0 {
		if e := <-f.events; len(e) > 5 && e[:5] == "watch" {
			t.Error(e)
		}
	}
}

//go:build long

package clustertest

import (
	"context"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
)

// TestLongProcessesSilenceIsSeen cuts off the host of a leader. The others must replace it after
// one heartbeat timeout of silence. Raft's own timers may take twice as long; the timeout is long
// in this test to show the difference. The first election takes some seconds.
func TestLongProcessesSilenceIsSeen(t *testing.T) {
	t.Parallel()
	n := startOnNetwork(t, seldomBeats)
	l := startLoad(n)
	found := func(cutOff string) (times int) {
		for _, node := range n.Layout().Nodes {
			text, err := os.ReadFile(node.Log)
			n.must(err)
			if node.Name != cutOff {
				times += strings.Count(string(text), `node is down: electing new leaders for its partitions" node=`+cutOff)
			}
		}
		return times
	}
	for try, seen := 1, false; !seen; try++ { // a follower that stands still itself for a moment does not agree
		if try > 15 {
			t.Fatal("the others have not found that a leader is silent")
		}
		cutOff := n.Leader("lobby")
		before := found(cutOff)
		cut := n.CutOff(cutOff)
		n.until("another node leads", func() bool { return n.Leader("lobby") != cutOff })
		l.flows()
		seen = found(cutOff) > before
		cut.Heal()
		n.Ready()
	}
	l.end()
}

// TestLongProcessesDeathIsSeenOnANetwork kills a leader that has its own host. The host then
// refuses connections to the leader's port, which shows the others that the process is dead. The
// first election takes some seconds.
func TestLongProcessesDeathIsSeenOnANetwork(t *testing.T) {
	t.Parallel()
	n := startOnNetwork(t, seldomBeats)
	n.replacesTheDead(startLoad(n))
}

// TestLongProcessesStandby kills the node of a reader that keeps a connection in reserve. The reader
// must continue on another node and receive every message once. The last kill is in a room that
// gets only one more message.
func TestLongProcessesStandby(t *testing.T) {
	t.Parallel()
	p := StartProcesses(t, 4)
	pub := p.Publisher("p1")
	pub.Stream(time.Millisecond, "lobby")
	at := "n1"
	c := p.dial([]string{at}, client.WithStandby())
	ctx, cancel := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	if _, err := c.Publish(ctx, "other", nil); err != nil { // a client that publishes soon has another connection in reserve
		t.Fatal(err)
	}
	var last atomic.Uint64
	read := func(c *client.Client, room string, last *atomic.Uint64) {
		for m, err := range c.Subscribe(ctx, room) {
			switch want := last.Load() + 1; {
			case ctx.Err() != nil:
				return
			case err != nil || m.Gap != nil || m.Seq != want:
				t.Errorf("room %s: received %+v, want seq %d, %v", room, m, want, err)
				return
			}
			last.Store(m.Seq)
		}
	}
	reading.Go(func() { read(c, "lobby", &last) })
	for _, node := range []string{"n1", "n2"} { // the reader is on one of them; each is killed once
		had := last.Load()
		p.until("messages come", func() bool { return last.Load() > had+50 })
		p.crash(node)
		p.Flows(pub, 50)
		had = last.Load()
		p.until("messages come again", func() bool { return last.Load() > had+50 })
		p.must(p.Start(node))
		p.Ready()
	}
	pub.Halt()
	p.must(pub.Wait())
	info, err := p.Client("").Room(ctx, "lobby")
	p.must(err)
	p.until("everything is delivered", func() bool { return last.Load() >= info.Last || t.Failed() })

	// A node reports a death only to clients that have asked for it before. On a busy machine it may read that
	// request too late; then the test tries another reader.
	other := p.Publisher("p2")
	p.must(other.Send("match/1", 8))
	for sent, reported := uint64(1), false; !reported; sent++ {
		if sent > 5 {
			t.Fatal("no node reports to a reader that its node is gone")
		}
		var silent atomic.Uint64
		var told atomic.Int32
		c := p.dial([]string{"n3"}, client.WithStandby(), client.WithLogger(countLines("node reported gone", &told))) // nobody publishes through this client
		reading.Go(func() { read(c, "match/1", &silent) })
		p.until("the messages come, and another connection is in reserve", func() bool { return silent.Load() == sent && c.Stats().Connections > 1 })
		p.crash("n3")
		p.must(other.Send("match/1", 8))
		p.until("the next message comes", func() bool { return silent.Load() == sent+1 || t.Failed() })
		p.must(p.Start("n3"))
		p.Ready()
		reported = told.Load() > 0
	}
	p.CheckRooms("lobby", "match/1")
	p.CheckReplicas()
}

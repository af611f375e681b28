package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

// memberNow returns how the control group sees a member.
func (c *Cluster) memberNow(name string) admin.MemberStatus {
	all := c.status().Members
	return all[slices.IndexFunc(all, func(m admin.MemberStatus) bool { return m.Node == name })]
}

// TestUnmountedDisk starts n2 without its disk while n3 is down. Both are needed: n2 may not join with an
// empty directory until n3 is back.
func TestUnmountedDisk(t *testing.T) { simtest.Run(t, testUnmountedDisk) }

func testUnmountedDisk(t *testing.T) {
	c := grown(t, 3, 1, nil)
	c.Join("n4")
	c.Join("n5")
	c.Until("all nodes vote in the control group", func() bool { return len(c.status().ControlVoters) == 5 })
	c.settle(0)
	c.Kill("n3")
	c.Kill("n2")
	c.must(os.Rename(c.dataDir("n2"), c.dataDir("n2")+".unmounted"))
	joined := make(chan struct{})
	go func() {
		defer close(joined)
		c.Run("n2")
	}()
	select {
	case <-joined:
		t.Fatal("n2 has joined without its disk")
	case <-time.After(12 * time.Second):
	}
	c.Run("n3") // now the others can spare that disk
	<-joined
	c.settle(5)
}

// TestClientAfterRecover founds a cluster anew from one node. Its partitions go on in lower terms than the
// clients know, who must publish again all the same.
func TestClientAfterRecover(t *testing.T) { simtest.Run(t, testClientAfterRecover) }

func testClientAfterRecover(t *testing.T) {
	c := grown(t, 3, 1, nil)
	connected := c.Client("")
	publish := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), patience/4)
		defer cancel()
		_, err := connected.Publish(ctx, "lobby", []byte("a"))
		return err
	}
	c.must(publish())
	c.Stop("n1")
	for i := range 6 {
		from, to := []string{"n2", "n3"}[i%2], []string{"n3", "n2"}[i%2]
		c.Until(to+" leads", func() bool {
			_ = c.Node(from).Transfer(t.Context(), 0, to)
			return c.Node(to).Partitions()[0].Leader == to
		})
	}
	c.must(publish())
	c.Kill("n2")
	c.Kill("n3")
	c.stopped([]string{"n1"}, func(all []*node.Stopped) {
		r, err := node.NewManagedRefounding(all)
		c.must(err)
		c.must(r.Apply(t.Context()))
	})
	c.Run("n1")
	c.WaitReady()
	_ = publish() // it may have to learn first that its session is lost
	if err := publish(); err != nil {
		t.Error(err)
	}
}

// TestNewPeerAddress starts a node at another address.
func TestNewPeerAddress(t *testing.T) { simtest.Run(t, testNewPeerAddress) }

func testNewPeerAddress(t *testing.T) {
	c := grown(t, 3, 1, func(cfg *node.Config) { cfg.Reach = nil })
	c.Until("the state has the nodes' own addresses", func() bool {
		return !slices.ContainsFunc(c.names, func(name string) bool { return c.memberNow(name).Peer != c.members[name].peer })
	})
	moved := "n3"
	if c.status().Control == moved {
		moved = "n2"
	}
	c.Stop(moved)
	c.members[moved].peer = freeAddr(t)
	c.Run(moved)
	c.Until(moved+" is back", func() bool { return c.memberNow(moved).Up })
	c.settle(3)
}

// TestNewNetwork starts all nodes at other addresses, which only their configurations know.
func TestNewNetwork(t *testing.T) { simtest.Run(t, testNewNetwork) }

func testNewNetwork(t *testing.T) {
	var c *Cluster
	c = grown(t, 3, 1, func(cfg *node.Config) {
		if cfg.Reach = nil; c != nil {
			for name, m := range c.members {
				cfg.Members[name] = m.peer
			}
		}
	})
	for _, name := range c.names {
		c.Stop(name)
		c.members[name].peer = freeAddr(t)
	}
	for _, name := range c.names {
		c.Run(name)
	}
	c.Until("the members know the new addresses", func() bool {
		return !slices.ContainsFunc(c.names, func(name string) bool { return c.memberNow(name).Peer != c.members[name].peer })
	})
	c.settle(3)
}

// TestCopyServesNobody subscribes at a node that is just getting a replica. Who wants only new messages must
// not get old ones.
func TestCopyServesNobody(t *testing.T) { simtest.Run(t, testCopyServesNobody) }

func testCopyServesNobody(t *testing.T) {
	addrs := map[string]string{}
	c := Start(t, 3, 4, withWeb(t, addrs, func(cfg *node.Config) {
		if cfg.Name == "n4" {
			cfg.Slow = func(_ int, s drift.Stage) {
				if s == drift.Apply {
					time.Sleep(10 * time.Millisecond) // for each entry: a large partition takes long
				}
			}
		}
	}))
	c.steerer("the members can change", func(n *node.Node) error { return n.InitCluster(t.Context()) })
	c.settle(3)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	pub, rooms := c.Client("ada"), map[int]string{}
	for i := 0; len(rooms) < 4; i++ {
		rooms[wire.PartitionOf(fmt.Sprint("room-", i), 4)] = fmt.Sprint("room-", i)
	}
	const last = 300
	for i := range last {
		for _, room := range rooms {
			_, err := pub.Publish(ctx, room, fmt.Appendf(nil, `"old %d"`, i+1))
			c.must(err)
		}
	}
	c.Join("n4")
	c.Until("n4 is copying", func() (seen bool) {
		for _, p := range c.Node("n4").Partitions() {
			if p.Applied == 0 || p.Applied > last/2 {
				continue
			}
			seen = true
			b := c.browse(addrs["n4"], Token)
			b.send(`{"id":2,"subscribe":{"channel":"` + rooms[p.Partition] + `"}}`)
			if reply := b.next(); !strings.Contains(reply, fmt.Sprintf(`"offset":%d`, last)) {
				t.Errorf("a new reader begins with %s, and gets %s", reply, b.next())
			}
		}
		return seen
	})
}

// TestRelayedReadersAreSeen reads a room in a browser on a node without a replica of it. Every node's status page
// counts that reader, and how late its messages are.
func TestRelayedReadersAreSeen(t *testing.T) { simtest.Run(t, testRelayedReadersAreSeen) }

func testRelayedReadersAreSeen(t *testing.T) {
	addrs := map[string]string{}
	c := grown(t, 3, 1, withWeb(t, addrs, nil))
	c.change(admin.Change{Do: admin.ChangeSet, Copies: new(1)})
	c.settle(3) // a reader is sent away from a replica that leaves
	i := 0
	c.Until("a node has no replica", func() bool {
		i = slices.IndexFunc(c.names, func(name string) bool { return len(c.Node(name).Partitions()) == 0 })
		return i >= 0
	})
	b := c.browse(addrs[c.names[i]], Token)
	b.send(`{"id":2,"subscribe":{"channel":"lobby"}}`)
	b.next()
	pub := c.Client("ada")
	c.Until("the page shows a reader and its messages", func() bool {
		_, err := pub.Publish(t.Context(), "lobby", []byte("1"))
		c.must(err)
		b.next()
		seen, err := c.Node(c.names[(i+1)%3]).Overview(t.Context(), admin.OverviewQuery{Limit: 10})
		c.must(err)
		r := seen.(overview.Report)
		// The node's own subscription counts, too.
		return r.Subscribers == 2 && r.DeliveriesPerS > 1 && len(r.Rooms) == 1 && r.Rooms[0].Subscribers == 2
	})
}

// TestStatusNamesDeadPartitions kills the only node of some partitions.
func TestStatusNamesDeadPartitions(t *testing.T) { simtest.Run(t, testStatusNamesDeadPartitions) }

func testStatusNamesDeadPartitions(t *testing.T) {
	c := grown(t, 3, 4, nil)
	c.change(admin.Change{Do: admin.ChangeSet, Copies: new(1)})
	c.Until("each partition is on one node", func() bool {
		held := 0
		for _, name := range c.names {
			held += len(c.Node(name).Partitions())
		}
		return held == 4
	})
	c.settle(3)
	dies := "n3"
	if c.status().Control == dies {
		dies = "n2"
	}
	c.Kill(dies)
	c.Until("the status says that they have no leader", func() bool {
		return slices.ContainsFunc(c.status().Problems, func(p admin.Problem) bool { return strings.HasPrefix(p.What, "no leader: ") })
	})
}

// TestDownForAMoment: an operator cannot give up the data of a node that may only have stood still.
func TestDownForAMoment(t *testing.T) {
	t.Parallel()
	for _, do := range []string{admin.ChangeReplace, admin.ChangeLost} {
		simtest.Subtest(t, do, func(t *testing.T) {
			c := grown(t, 3, 1, nil)
			c.Join("n4")
			c.settle(4)
			died := time.Now()
			c.Kill("n4")
			c.change(admin.Change{Do: do, Node: "n4"})
			checkDuration(t, "giving up the data", time.Since(died), 5*time.Second, 5100*time.Millisecond)
		})
	}
}

// TestGraceGoesOn kills a node, and then gives the control group another leader. The grace time counts from
// the death all the same. Before that, nobody can give up the data of the running node.
func TestGraceGoesOn(t *testing.T) { simtest.Run(t, testGraceGoesOn) }

func testGraceGoesOn(t *testing.T) {
	c := grown(t, 5, 2, nil)
	const grace = 15 * time.Second
	c.change(admin.Change{Do: admin.ChangeSet, Grace: new(grace)})
	steers := c.status().Control
	dies := "n1"
	if steers == dies {
		dies = "n2"
	}
	for _, do := range []string{admin.ChangeReplace, admin.ChangeLost} {
		_, err := c.Node(steers).Change(t.Context(), admin.Change{Do: do, Node: dies})
		if !errors.Is(err, admin.ErrConflict) || !strings.Contains(err.Error(), "is running") {
			t.Errorf("%s of a running node: %v", do, err)
		}
	}
	died := time.Now()
	c.Kill(dies)
	time.Sleep(8 * time.Second)
	steers = c.status().Control
	c.Stop(steers)
	c.status() // another node leads the control group now
	c.Run(steers)
	c.Until("the node is lost", func() bool { return c.memberNow(dies).State == "lost" })
	// A node counts as down after half a second of silence, and the controller runs once a second.
	checkDuration(t, "declaring the node lost", time.Since(died), grace, grace+2*time.Second)
}

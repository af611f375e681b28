//go:build linux && real

package clustertest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/faultfs"
	"github.com/roomlog/roomlog/transport/wire"
)

// follower reads a room, first through the given node. It fails the test unless the messages arrive
// in order without a gap.
type follower struct {
	seen atomic.Uint64
	end  func()
}

func (d *onDisks) follow(node, room string) *follower {
	d.tb.Helper()
	f := &follower{}
	ctx, cancel := context.WithCancel(context.Background())
	c := d.Client("", node)
	var reading sync.WaitGroup
	reading.Go(func() {
		for m, err := range c.Subscribe(ctx, room) {
			switch {
			case ctx.Err() != nil:
			case err != nil:
				d.tb.Errorf("the reader of %s: %v", node, err)
			case m.Gap != nil || m.Seq != f.seen.Load()+1:
				d.tb.Errorf("the reader of %s received seq %d after seq %d, gap %v", node, m.Seq, f.seen.Load(), m.Gap)
			}
			f.seen.Store(m.Seq)
		}
	})
	f.end = sync.OnceFunc(func() { cancel(); reading.Wait() })
	d.tb.Cleanup(f.end)
	return f
}

// disk returns the disk of a node.
func (d *onDisks) disk(node string) *faultfs.FS {
	for i, n := range d.Layout().Nodes {
		if n.Name == node {
			return d.disks[i]
		}
	}
	d.tb.Fatalf("no node %s", node)
	return nil
}

// endsWith waits until a node's process ends by itself. It must exit with code 1, and its last error
// must contain every string in why.
func (d *onDisks) endsWith(node string, why ...string) {
	d.tb.Helper()
	select {
	case <-d.Ended(node):
	case <-time.After(patience):
		d.tb.Fatalf("%s did not end", node)
	}
	d.until("the exit is reported", func() bool { return d.exit(node).PID != 0 })
	if e := d.exit(node); e.How != "exit status 1" || e.Asked {
		d.tb.Errorf("%s has ended with %+v", node, e)
	}
	all := "\n" + d.logText(node)
	last, _, _ := strings.Cut(all[strings.LastIndex(all, "\nroomlog: ")+1:], "\n") // another goroutine may log once more
	for _, text := range why {
		if !strings.Contains(last, text) {
			d.tb.Errorf("the last error of %s is %q, want %q in it", node, last, text)
		}
	}
}

// again restarts a node, and compares the contents of all nodes.
func (d *onDisks) again(node string, pub *Publisher, f *follower) {
	d.tb.Helper()
	d.must(d.Start(node))
	d.Ready()
	d.Flows(pub, 50)
	pub.Halt()
	d.must(pub.Wait())
	if _, err := d.check(); err != nil {
		d.tb.Fatal(err)
	}
	st, err := d.roomStatus(d.Layout().Nodes[0], "lobby")
	d.must(err)
	d.until("the reader has had everything", func() bool { return f.seen.Load() >= st.Last })
	f.end()
	d.CheckReplicas()
}

// TestRealDiskFails makes a write or fsync of a leader's log fail. The process must end at
// once, with a line that names the file and the error, and its partitions must continue on other
// nodes. After the restart the node must not rely on data that the failed fsync did not write.
func TestRealDiskFails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		ops  faultfs.Op
	}{{"write", faultfs.Writes}, {"fsync", faultfs.Syncs}} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			d := startOnDisks(t, 2, faultfs.Options{}, nil)
			failing := d.Leader("lobby")
			pub := d.Publisher("p")
			pub.Stream(time.Millisecond, "lobby")
			f := d.follow(failing, "lobby")
			d.Flows(pub, 50)

			folder := fmt.Sprintf("raft/p%04d/log/", wire.PartitionOf("lobby", 2))
			fault := d.disk(failing).Inject(faultfs.Fault{
				Ops: tt.ops, Err: syscall.EIO,
				Match: func(path string) bool { return strings.Contains(path, folder) },
			})
			d.endsWith(failing, folder+"00000000000000000001.seg", syscall.EIO.Error(), "node "+failing+" failed")
			had := f.seen.Load()
			d.Flows(pub, 50)
			d.until("the reader goes on", func() bool { return f.seen.Load() > had+50 })
			fault.Off()
			d.again(failing, pub, f)
			d.powerCut(0) // what it wrote before the failure was not durable
			d.must(d.StartAll())
			d.Ready()
			if _, err := d.check(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// TestRealDiskStalls makes an fsync of a leader hang. While the process still hangs, its
// partition must continue on another node, and its readers must be redirected. After 5 s the
// process must end and say why. If a busy machine was too slow for that, the test repeats it with
// the next leader. It takes 8 s of real time.
func TestRealDiskStalls(t *testing.T) {
	t.Parallel()
	d := startOnDisks(t, 2, faultfs.Options{}, nil)
	for try := range 3 {
		if d.goesOnDuringStall(fmt.Sprint("p", try)) {
			return
		}
	}
	t.Error("publishes and readers did not continue before the process with the stalled disk ended")
}

// goesOnDuringStall makes the disk of lobby's leader hang until the process ends. It reports
// whether everything continued on other nodes before that.
func (d *onDisks) goesOnDuringStall(publisher string) bool {
	d.tb.Helper()
	stuck := d.Leader("lobby")
	pub := &Publisher{Name: publisher, Client: d.Client(publisher, stuck), History: &d.History} // its client knows no other node
	pub.Stream(time.Millisecond, "lobby")
	f := d.follow(stuck, "lobby")
	d.Flows(pub, 50)
	redirected := d.redirected(stuck, "lobby")

	const givesUp = "fatal error: the node must stop"
	gaveUp := strings.Count(d.logText(stuck), givesUp)
	pub.Quiet()
	began := time.Now()
	stall := d.disk(stuck).Inject(faultfs.Fault{Ops: faultfs.Syncs, Stall: faultfs.UntilOff})
	defer stall.Off()
	d.until("an fsync hangs", func() bool { return stall.Count() > 0 })
	d.until("another node leads", func() bool { return d.Leader("lobby") != stuck })
	d.Flows(pub, 50)
	had := f.seen.Load()
	d.until("the reader goes on", func() bool { return f.seen.Load() > had+50 })
	<-redirected
	inTime := strings.Count(d.logText(stuck), givesUp) == gaveUp
	d.tb.Logf("no publish was acked for %v; everything continued after %v", pub.Quiet(), time.Since(began))

	d.until("the process gives up", func() bool { return strings.Count(d.logText(stuck), givesUp) > gaveUp })
	if after := time.Since(began); after < 5*time.Second {
		d.tb.Errorf("the process gave up after %v", after)
	}
	stall.Off() // a process that hangs in a system call cannot end
	d.endsWith(stuck, "raft/p", "the disk hangs")
	d.again(stuck, pub, f)
	return inTime
}

// redirected follows a room on one node only, and closes the channel when that node redirects it.
func (d *onDisks) redirected(node, room string) <-chan struct{} {
	d.tb.Helper()
	raw := d.DialRaw(node)
	stream := raw.Subscribe(room, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			switch typ, _, err := stream.Next(); {
			case typ == wire.TypeRedirect && err == nil:
				return
			case typ != wire.TypeDeliver || err != nil:
				d.tb.Errorf("a reader of %s received %v, %v, want a redirect", node, typ, err)
				return
			}
		}
	}()
	d.tb.Cleanup(func() {
		raw.Close()
		<-done
	})
	return done
}

//go:build linux && long

package clustertest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/faultfs"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestLongProcessesDiskStalls makes an fsync of a leader hang. While the process still hangs, its
// partition must continue on another node, and its readers must be redirected. After 5 s the
// process must end and say why. If a busy machine was too slow for that, the test repeats it with
// the next leader. It takes 8 s of real time.
func TestLongProcessesDiskStalls(t *testing.T) {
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

// TestLongProcessesDiskNearlyFull fills the disk of a leader almost completely. Another node must take
// over its partitions, while readers and other leaders continue. Once there is room, the node can
// lead again.
func TestLongProcessesDiskNearlyFull(t *testing.T) {
	t.Parallel()
	d := startOnDisks(t, 4, faultfs.Options{}, map[string]string{"reserve": "64MiB"})
	full := d.Leader("lobby")
	other := d.roomLedElsewhere(full)
	session := wire.SessionID{1}
	if got := d.PublishRaw(session, true, 1, "lobby", "first", "seq 1"); got != "seq 1" {
		t.Fatal(got)
	}
	elsewhere := d.Publisher("elsewhere")
	elsewhere.Stream(time.Millisecond, other)
	f := d.follow(full, other)

	d.disk(full).SetFree(70 << 20)
	d.until("another node leads", func() bool { return d.Leader("lobby") != full })
	d.until(full+" logs the reason", func() bool { return strings.Contains(d.logText(full), "disk is nearly full") })
	publisher := d.Publisher("publisher")
	d.must(publisher.Send("lobby", 0))
	d.must(publisher.Wait())
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if got, err := ReadRoom(ctx, d.Client("", full), "lobby", 2); err != nil || len(got) != 2 || string(got[0].Payload) != "first" {
		t.Errorf("a reader received %+v, %v", got, err)
	}
	seen := f.seen.Load()
	d.until("readers of other rooms go on", func() bool { return f.seen.Load() > seen+50 })

	d.disk(full).SetFree(1 << 40)
	d.Transfer("lobby", full)
	elsewhere.Halt()
	d.must(elsewhere.Wait())
	if got := d.PublishRaw(session, false, 2, "lobby", "second", "seq 3"); got != "seq 3" {
		t.Errorf("publish after there was room again: %s", got)
	}
	d.CheckReplicas()
}

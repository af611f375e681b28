package clustertest

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestLeaderDiskNearlyFull fills the disk of a leader almost completely. Another node must take over its partition,
// while readers and other leaders continue. Once there is space, the node can lead again and still knows its sessions.
func TestLeaderDiskNearlyFull(t *testing.T) { simtest.Run(t, testLeaderDiskNearlyFull) }

func testLeaderDiskNearlyFull(t *testing.T) {
	var free atomic.Int64 // on n1
	free.Store(1 << 40)
	var log logRecorder
	c := Start(t, 3, 2, func(cfg *node.Config) {
		if cfg.Reserve = 64 << 20; cfg.Name == "n1" {
			cfg.Logger, cfg.Free = log.logger(), func(string) (int64, error) { return free.Load(), nil }
		}
	})
	room, other := c.roomOf(0), c.roomOf(1)
	c.HandOver(0, "n1")
	c.HandOver(1, "n2")
	session := wire.SessionID{1}
	if got := c.PublishRaw(session, true, 1, room, "first"); got != "seq 1" {
		t.Fatal(got)
	}
	elsewhere := &Publisher{Name: "elsewhere", Client: c.Client("elsewhere"), History: &c.History}
	elsewhere.Stream(20*time.Millisecond, other)
	var seen atomic.Uint64
	reader := c.Client("", "n1")
	go func() {
		for m, err := range reader.Subscribe(t.Context(), other) {
			if want := seen.Add(1); t.Context().Err() == nil && (err != nil || m.Gap != nil || m.Seq != want) {
				t.Errorf("the reader on n1 received %+v, %v, want seq %d", m, err, want)
			}
		}
	}()

	free.Store(70 << 20)
	c.awaitSuccessor(room, "n1")
	if !log.contains("disk is nearly full") {
		t.Error("n1 did not log why it gave up its partition")
	}
	_, err := c.Client("publisher").Publish(t.Context(), room, nil)
	c.must(err)
	if got, err := ReadRoom(t.Context(), c.Client("", "n1"), room, 2); err != nil || len(got) != 2 || string(got[0].Payload) != "first" {
		t.Errorf("a reader received %+v, %v", got, err)
	}
	had := seen.Load()
	c.Until("the reader of the other room continues", func() bool { return seen.Load() > had+50 })

	free.Store(1 << 40)
	c.HandOver(0, "n1")
	elsewhere.Halt()
	c.must(elsewhere.Wait())
	if got := c.PublishRaw(session, false, 2, room, "second"); got != "seq 3" {
		t.Errorf("publish after there was space again: %s", got)
	}
	c.checkReplicas()
}

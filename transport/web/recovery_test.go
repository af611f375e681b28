package web

import (
	"fmt"
	"testing"

	"github.com/centrifugal/protocol"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
)

func TestResumes(t *testing.T) {
	const most = 3
	for _, tt := range []struct {
		name        string
		from        position
		first, last partition.Seq
		want        bool
	}{
		{"at the head", position{recover: true, epoch: "now", offset: 9}, 1, 9, true},
		{"as far behind as is allowed", position{recover: true, epoch: "now", offset: 6}, 1, 9, true},
		{"too far behind", position{recover: true, epoch: "now", offset: 5}, 1, 9, false},
		{"at the trim edge", position{recover: true, epoch: "now", offset: 6}, 7, 9, true},
		{"past the trim edge", position{recover: true, epoch: "now", offset: 6}, 8, 9, false},
		{"beyond the head", position{recover: true, epoch: "now", offset: 10}, 1, 9, false},
		{"at the largest offset", position{recover: true, epoch: "now", offset: 1<<64 - 1}, 1, 9, false},
		{"of another epoch", position{recover: true, epoch: "before", offset: 9}, 1, 9, false},
		{"of no epoch", position{recover: true, offset: 9}, 1, 9, true},
		{"an unused room", position{recover: true}, 1, 0, true},
		{"not asked for", position{epoch: "now", offset: 9}, 1, 9, false},
	} {
		if got := tt.from.resumes("now", tt.first, tt.last, most); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

// TestRecovery checks the reply to a subscribe, and from where on the messages come.
func TestRecovery(t *testing.T) {
	token := tokenFor(t, "*=subscribe")
	for _, tt := range []struct {
		name      string
		from      position
		recovered bool
		offset    uint64 // in the reply
		code      uint32 // of the error, if not 0
	}{
		{name: "for the first time", offset: 5},
		{name: "with the exact place", from: position{recover: true, epoch: "now", offset: 3}, recovered: true, offset: 3},
		{name: "too many missing", from: position{recover: true, epoch: "now", offset: 1}, offset: 5},
		{name: "too many missing, strictly", from: position{recover: true, epoch: "now", offset: 1, strict: true}, code: 112},
		{name: "another epoch", from: position{recover: true, epoch: "before", offset: 5}, offset: 5},
		{name: "another epoch, and beyond the head", from: position{recover: true, epoch: "before", offset: 500}, offset: 5},
		{name: "beyond the head", from: position{recover: true, epoch: "now", offset: 6}, offset: 5},
	} {
		for _, kind := range []protocol.Type{protocol.TypeJSON, protocol.TypeProtobuf} {
			simtest.Subtest(t, fmt.Sprint(tt.name, " ", kind), func(t *testing.T) {
				r := openReplica(t, partition.Config{})
				s := startServer(t, r, nil)
				req := &protocol.SubscribeRequest{
					Channel: "lobby", Recover: tt.from.recover, Epoch: tt.from.epoch, Offset: uint64(tt.from.offset),
				}
				if tt.from.strict {
					req.Flag = rejectUnrecovered
				}
				r.publish(t, req.Channel, "1", "2", "3", "4", "5")
				c := dial(t, s, kind)
				c.ask(&protocol.Command{Connect: &protocol.ConnectRequest{Token: token}})
				got := c.ask(&protocol.Command{Subscribe: req})
				if tt.code > 0 {
					if got.Error == nil || got.Error.Code != tt.code {
						t.Errorf("got %v, want error %d", got, tt.code)
					}
					return
				}
				sub := got.Subscribe
				if sub == nil || sub.Recovered != tt.recovered || sub.WasRecovering != req.Recover || sub.Offset != tt.offset || sub.Epoch != "now" || !sub.Recoverable {
					t.Fatalf("got %v", got)
				}
				r.publish(t, req.Channel, "6")
				for offset := tt.offset + 1; offset <= 6; offset++ {
					pub := c.next().Push.Pub
					if pub.Offset != offset || string(pub.Data) != fmt.Sprint(offset) || pub.Info.User != "ada" {
						t.Fatalf("got %v, want message %d", pub, offset)
					}
				}
			})
		}
	}
}

// TestRecoveryAfterTrim comes back to a place that retention has removed.
func TestRecoveryAfterTrim(t *testing.T) { simtest.Run(t, testRecoveryAfterTrim) }

func testRecoveryAfterTrim(t *testing.T) {
	r := openReplica(t, partition.Config{ChunkBytes: 1, Retention: partition.Retention{Messages: 1}})
	s := startServer(t, r, func(cfg *Config) { cfg.Recover = 1 << 30 })
	r.trim(t, "x")
	c := connect(t, s, tokenFor(t, "x=subscribe"))
	got := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x", Recover: true, Epoch: "now"}})
	if _, last := r.Head("x"); got.Subscribe == nil || got.Subscribe.Recovered || got.Subscribe.Offset != uint64(last) {
		t.Errorf("got %v, want the head %d", got, last)
	}
}

// TestAheadOfReplica subscribes with a message that this replica does not know yet. It arrives, and
// other commands are served meanwhile.
func TestAheadOfReplica(t *testing.T) { simtest.Run(t, testAheadOfReplica) }

func testAheadOfReplica(t *testing.T) {
	r := openReplica(t, partition.Config{})
	c := connect(t, startServer(t, r, nil), tokenFor(t, "x=subscribe+publish"))
	subscribe := c.send(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x", Recover: true, Epoch: "now", Offset: 1}})
	unsubscribe := c.send(&protocol.Command{Unsubscribe: &protocol.UnsubscribeRequest{Channel: "x"}})
	answered := map[uint32]bool{c.next().Id: true, c.next().Id: true}
	if !answered[subscribe] || !answered[unsubscribe] {
		t.Errorf("answers to %v", answered)
	}
	if got := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x"}}); got.Subscribe == nil {
		t.Errorf("subscribe again: %v", got)
	}
}

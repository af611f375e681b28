package web

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/centrifugal/protocol"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
)

// full is the Relays of a node that cannot take another room.
type full struct{}

func (full) Open(context.Context, string) (Source, error) { return nil, errors.New("too many rooms") }
func (full) Reach() bool                                  { return true }

// TestNoRelay: a node has neither a replica of a room nor a relay. Its clients learn that they can try
// again, but only those who may read the room. The node itself is healthy.
func TestNoRelay(t *testing.T) { simtest.Run(t, testNoRelay) }

func testNoRelay(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), func(cfg *Config) {
		cfg.Replicas, cfg.Relays = partition.NewReplicas(1), full{}
	})
	token := tokenFor(t, "x=subscribe+history")
	c := connect(t, s, token)
	for name, cmd := range map[string]*protocol.Command{
		"subscribe": {Subscribe: &protocol.SubscribeRequest{Channel: "x"}},
		"history":   {History: &protocol.HistoryRequest{Channel: "x"}},
	} {
		if got := c.ask(cmd).Error; got == nil || got.Code != errUnavailable || !got.Temporary || got.Message != "too many rooms" {
			t.Errorf("%s: %v, want error %d", name, got, errUnavailable)
		}
	}
	if got := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "y"}}).Error; got == nil || got.Code != errDenied {
		t.Errorf("without the right: %v, want error %d", got, errDenied)
	}
	if w := ask(t, s.http.Handler, "GET", "/v1/rooms/x/messages", "", "Authorization: Bearer "+token); w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") == "" {
		t.Errorf("GET messages: %d %s", w.Code, w.Body)
	}
	if w := ask(t, s.http.Handler, "GET", "/healthz", ""); w.Code != http.StatusOK {
		t.Errorf("healthz: %d %s", w.Code, w.Body)
	}
}

// slow is the Relays of a node that gets no answer from the others for a while.
type slow struct {
	source Source
	answer chan struct{}
}

func (s slow) Open(context.Context, string) (Source, error) {
	<-s.answer
	return s.source, nil
}
func (slow) Reach() bool { return true }

// TestCommandsWaitForNobody: a client asks for rooms that this node has to ask others for. Its other commands
// are answered meanwhile. A subscription that was left before it began is not reported as begun.
func TestCommandsWaitForNobody(t *testing.T) { simtest.Run(t, testCommandsWaitForNobody) }

func testCommandsWaitForNobody(t *testing.T) {
	r := openReplica(t, partition.Config{})
	r.publish(t, "x", "1")
	others := slow{ownReplica{r.Partition}, make(chan struct{})}
	s := startServer(t, r, func(cfg *Config) { cfg.Replicas, cfg.Relays = partition.NewReplicas(1), others })
	c := connect(t, s, tokenFor(t, "*=subscribe+history"))
	history := c.send(&protocol.Command{History: &protocol.HistoryRequest{Channel: "x", Limit: 1}})
	subscribe := c.send(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x"}})
	for _, cmd := range []*protocol.Command{{Unsubscribe: &protocol.UnsubscribeRequest{Channel: "x"}}, {Ping: &protocol.PingRequest{}}} {
		id := c.send(cmd)
		if got := c.next(); got.Id != id {
			t.Fatalf("%v, want the answer to %v", got, cmd)
		}
	}
	close(others.answer)
	for range 2 {
		switch got := c.next(); got.Id {
		case history:
			if got.History == nil || len(got.History.Publications) != 1 {
				t.Errorf("history: %v", got)
			}
		case subscribe:
			if got.Error == nil || !got.Error.Temporary {
				t.Errorf("a subscription that was left: %v", got)
			}
		}
	}
}

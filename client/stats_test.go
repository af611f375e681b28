package client

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

func TestStats(t *testing.T) { simtest.Run(t, testStats) }

func testStats(t *testing.T) {
	f := startFake(t, 2, 1)
	var held atomic.Bool
	f.onPublish = func(*fakeNode, wire.SessionID, wire.Publish) act {
		if held.Load() {
			f.event("dropped")
		}
		return act{drop: held.Load()}
	}
	c := f.dial(t)
	if s := c.Stats(); s.Connections != 1 || s.Acked != 0 || len(s.AckLatency.Upto) != len(LatencyBounds) || len(s.Subscriptions) != 0 {
		t.Errorf("at first: %+v", s)
	}
	for range 3 {
		if _, err := c.Publish(within(t), "lobby", []byte("a")); err != nil {
			t.Fatal(err)
		}
	}
	for m, err := range c.Subscribe(within(t), "lobby") {
		if err != nil {
			t.Fatal(err)
		}
		if s := c.Stats().Subscriptions; m.Seq == 2 && (len(s) != 1 || s[0].Room != "lobby" || s[0].Next != 3 || s[0].Lag < time.Hour) {
			t.Errorf("of a subscription: %+v", s) // the fake's messages are years old
		}
		if m.Seq == 3 {
			break
		}
	}
	held.Store(true)
	pending, err := c.PublishAsync(within(t), "lobby", []byte("four"))
	if err != nil {
		t.Fatal(err)
	}
	if s := c.Stats(); s.Acked != 3 || s.Unacked != 1 || s.UnackedBytes != 4 || s.AckLatency.Count != 3 || s.AckLatency.Sum <= 0 || s.AckLatency.Sum > (1+3)*roundTrip ||
		s.AckLatency.Upto[len(LatencyBounds)-1] != 3 || s.Retries != 0 || s.Failovers != 0 || len(s.Subscriptions) != 0 {
		t.Errorf("before the failover: %+v", s)
	}
	f.await(t, "dropped")
	held.Store(false)
	for _, n := range f.nodes {
		n.breakConns(0)
	}
	if _, err := pending.Wait(within(t)); err != nil {
		t.Fatal(err)
	}
	if s := c.Stats(); s.Acked != 4 || s.Unacked != 0 || s.Failovers != 1 || s.Retries != 1 {
		t.Errorf("after the failover: %+v", s)
	}
}

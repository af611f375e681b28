package clustertest

import (
	"context"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestStreamsAreFreed: a client may open any number of streams if it leaves the earlier ones, in
// whatever state they are. The server must free their places. Most places are taken in this test,
// so that 50 rounds are enough. Some are left, as the server may notice a little later that a stream
// was left.
func TestStreamsAreFreed(t *testing.T) { simtest.Run(t, testStreamsAreFreed) }

func testStreamsAreFreed(t *testing.T) {
	c := Start(t, 1, 1, nil)
	r := c.DialRaw("n1")
	var held []*RawStream
	for range r.Welcome.Limits.Subscriptions - 40 {
		held = append(held, r.Open(&wire.Subscribe{Room: "idle"}))
	}
	for _, s := range held {
		s.Expect(wire.TypeSubscribed)
	}
	subscribe, query := &wire.Subscribe{Room: "idle"}, &wire.Query{Room: "idle"}
	for _, tt := range []struct {
		name  string
		first wire.Frame
		leave func(*RawStream)
	}{
		{"a subscription without messages", subscribe, func(s *RawStream) {
			s.Expect(wire.TypeSubscribed)
			s.CancelRead(0)
			s.Close()
		}},
		{"a subscription that has not begun", subscribe, func(s *RawStream) { s.CancelRead(0); s.Close() }},
		{"a subscription, with a reset", subscribe, func(s *RawStream) { s.CancelRead(0); s.CancelWrite(0) }},
		{"a query that is answered", query, func(s *RawStream) { s.Close(); s.Expect(wire.TypeInfo); s.CancelRead(0) }},
		{"a query without its answer", query, func(s *RawStream) { s.CancelRead(0); s.CancelWrite(0) }},
	} {
		for i := range 50 {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			str, err := r.conn.OpenStreamSync(ctx)
			cancel()
			if err != nil {
				t.Fatalf("%s: after %d abandoned streams the server allows no more: %v", tt.name, i, err)
			}
			s := &RawStream{tb: t, Stream: str, in: wire.NewReader(str, wire.MaxDeliverFrame)}
			s.Send(tt.first)
			tt.leave(s)
		}
	}
}

package web

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/centrifugal/protocol"
	"github.com/gorilla/websocket"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/rights"
)

// TestCheckTokens takes a secret away, and then everything that makes users of clients.
func TestCheckTokens(t *testing.T) { simtest.Run(t, testCheckTokens) }

func testCheckTokens(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	change := func(secrets ...string) {
		t.Helper()
		if err := s.cfg.Rights.Change(rights.Config{Operator: operator, Secrets: secrets, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
	}
	change(secret, "old")
	c := connect(t, s, tokenFor(t, "own=subscribe"))
	old, err := rights.SignRoom("old", "ada", "match", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for room, token := range map[string]string{"own": "", "match": old} {
		if r := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: room, Token: token}}); r.Subscribe == nil {
			t.Fatal(r)
		}
	}
	change(secret)
	began := time.Now()
	inTime := func() {
		t.Helper()
		if took := time.Since(began); took > checkTime+roundTrip {
			t.Errorf("checking the tokens took %v, want at most %v", took, checkTime)
		}
	}
	s.CheckTokens()
	if r := c.next(); r.Push == nil || r.Push.Channel != "match" || r.Push.Unsubscribe == nil || r.Push.Unsubscribe.Code != unsubscribeExpired {
		t.Errorf("got %v, want the end of the subscription whose token has lost its secret", r)
	}
	inTime()
	if r := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "own"}}); r.Error == nil || r.Error.Code != errAlready {
		t.Errorf("the other subscription has ended: %v", r)
	}

	// An operator from another host was let in because there were rights for users.
	dialer := websocket.Dialer{NetDialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return simtest.Sockets(t).Dial(ctx, s.Addr().String())
	}}
	afar := func() *sdk {
		t.Helper()
		ws, _, err := dialer.Dial("ws://chat.example/connection/websocket", nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ws.Close() })
		return &sdk{t: t, ws: ws, kind: protocol.TypeJSON}
	}
	here, there, late := connect(t, s, operator), afar(), afar()
	begin := &protocol.Command{Connect: &protocol.ConnectRequest{Token: operator}}
	if r := there.ask(begin); r.Connect == nil {
		t.Fatal(r)
	}
	change()
	late.send(begin)
	began = time.Now()
	s.CheckTokens()
	for name, c := range map[string]*sdk{"a user": c, "an operator from afar": there, "one that connects late": late} {
		if code := c.closed(); code != 3005 {
			t.Errorf("%s: code %d, want 3005", name, code)
		}
	}
	inTime()
	if r := here.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "own"}}); r.Subscribe == nil {
		t.Errorf("an operator on this machine: %v", r)
	}
}

package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/centrifugal/protocol"
	"github.com/gorilla/websocket"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/fanout"
	"github.com/roomlog/roomlog/transport/presence"
	"github.com/roomlog/roomlog/transport/rights"
)

// roundTrip is the longest round trip on the in-memory network.
const roundTrip = 240 * time.Microsecond

// checkElapsed checks that the time since began is want, plus a number of round trips.
func checkElapsed(t *testing.T, what string, began time.Time, want time.Duration, trips int) {
	t.Helper()
	if took, most := time.Since(began), want+time.Duration(trips)*roundTrip; took < want || took > most {
		t.Errorf("%s took %v, want %v to %v", what, took, want, most)
	}
}

// startServer serves one replica on the test's network.
func startServer(t *testing.T, r *replica, edit func(*Config)) *Server {
	t.Helper()
	socket, err := simtest.Sockets(t).Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	verifier, err := rights.New(rights.Config{Operator: operator, Secrets: []string{secret}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	f := fanout.New(0, fanout.NewMetrics())
	cfg := Config{
		Socket: socket, Connections: 100, Recover: 3, Rights: verifier, Rates: &rights.Rates{},
		Replicas: replicasOf(r.Partition), Relays: nowhere{}, Fanout: f, Publisher: r, Presence: nobodyElse(r),
		Epoch: func() string { return "now" }, Metrics: NewMetrics(), Logger: slog.New(slog.DiscardHandler),
	}
	if edit != nil {
		edit(&cfg)
	}
	s := Serve(cfg)
	t.Cleanup(func() {
		s.Close()
		f.Wait()
	})
	return s
}

// nowhere is the Relays of a node that reaches no other.
type nowhere struct{}

func (nowhere) Open(context.Context, string) (Source, error) { return nil, errors.New("no other node") }
func (nowhere) Reach() bool                                  { return false }

func replicasOf(p *partition.Partition) *partition.Replicas {
	all := partition.NewReplicas(1)
	all.Set(0, p)
	return all
}

// nobodyElse is the presence on the only node.
func nobodyElse(r *replica) *presence.Service {
	return presence.New(presence.Config{
		Replicas: replicasOf(r.Partition), PartitionOf: func(string) int { return 0 }, Others: func() []string { return nil },
		RelayName: func() string { return "relay" },
	})
}

// tokenFor signs a token for ada, such as "match/*=subscribe+publish".
func tokenFor(t *testing.T, rooms string) string {
	t.Helper()
	parsed, err := rights.ParseRooms(rooms)
	if err != nil {
		t.Fatal(err)
	}
	token, err := rights.Sign(secret, rights.Grant{User: "ada", Rooms: parsed})
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// sdk is a client without a mind of its own.
type sdk struct {
	t       *testing.T
	ws      *websocket.Conn
	kind    protocol.Type
	replies []*protocol.Reply // read, and not returned yet
	id      uint32
}

func dial(t *testing.T, s *Server, kind protocol.Type) *sdk {
	t.Helper()
	dialer, scheme := websocket.Dialer{NetDialContext: simtest.DialContext(t)}, "ws://"
	if s.cfg.TLS != nil {
		dialer.TLSClientConfig, scheme = &tls.Config{InsecureSkipVerify: true}, "wss://"
	}
	if kind == protocol.TypeProtobuf {
		dialer.Subprotocols = []string{protobufName}
	}
	ws, _, err := dialer.Dial(scheme+s.Addr().String()+"/connection/websocket", nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ws.Close() })
	return &sdk{t: t, ws: ws, kind: kind}
}

// connect dials and presents a token.
func connect(t *testing.T, s *Server, token string) *sdk {
	t.Helper()
	c := dial(t, s, protocol.TypeJSON)
	if r := c.ask(&protocol.Command{Connect: &protocol.ConnectRequest{Token: token}}); r.Connect == nil || r.Connect.Client == "" {
		t.Fatalf("connect: %v", r)
	}
	return c
}

func (c *sdk) write(text string) {
	c.t.Helper()
	if err := c.ws.WriteMessage(websocket.TextMessage, []byte(text)); err != nil {
		c.t.Fatal(err)
	}
}

// send sends a command, with the next id, and returns that.
func (c *sdk) send(cmd *protocol.Command) uint32 {
	c.t.Helper()
	c.id++
	cmd.Id = c.id
	encode, kind := protocol.CommandEncoder(protocol.NewJSONCommandEncoder()), websocket.TextMessage
	if c.kind == protocol.TypeProtobuf {
		encode, kind = protocol.NewProtobufCommandEncoder(), websocket.BinaryMessage
	}
	data, err := encode.Encode(cmd)
	if err == nil {
		err = c.ws.WriteMessage(kind, data)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return c.id
}

// next returns the next reply or push that is no ping.
func (c *sdk) next() *protocol.Reply {
	c.t.Helper()
	for len(c.replies) == 0 {
		_, data, err := c.ws.ReadMessage()
		if err != nil {
			c.t.Fatal(err)
		}
		decode := protocol.ReplyDecoder(protocol.NewJSONReplyDecoder(data))
		if c.kind == protocol.TypeProtobuf {
			decode = protocol.NewProtobufReplyDecoder(data)
		}
		for r, err := decode.Decode(); err == nil; r, err = decode.Decode() {
			if r.SizeCF() > 0 {
				c.replies = append(c.replies, r)
			} else if c.kind == protocol.TypeJSON {
				c.write("{}") // a pong
			}
		}
	}
	r := c.replies[0]
	c.replies = c.replies[1:]
	return r
}

// ask returns the reply to a command. Pushes before it are lost.
func (c *sdk) ask(cmd *protocol.Command) *protocol.Reply {
	c.t.Helper()
	id := c.send(cmd)
	for {
		if r := c.next(); r.Id == id {
			return r
		}
	}
}

// closed returns the code with which the server ends the connection.
func (c *sdk) closed() int {
	c.t.Helper()
	for {
		_, _, err := c.ws.ReadMessage()
		if closed, ok := errors.AsType[*websocket.CloseError](err); ok {
			return closed.Code
		} else if err != nil {
			c.t.Fatal(err)
		}
	}
}

func TestCommandsNeedRights(t *testing.T) {
	commands := map[string]func(room string) *protocol.Command{
		"subscribe": func(room string) *protocol.Command {
			return &protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: room}}
		},
		"publish": func(room string) *protocol.Command {
			return &protocol.Command{Publish: &protocol.PublishRequest{Channel: room, Data: []byte(`{}`)}}
		},
		"rpc": func(room string) *protocol.Command {
			return &protocol.Command{Rpc: &protocol.RPCRequest{Method: "publish", Data: []byte(`{"room":"` + room + `","data":1}`)}}
		},
		"history": func(room string) *protocol.Command {
			return &protocol.Command{History: &protocol.HistoryRequest{Channel: room, Limit: 1}}
		},
		"presence": func(room string) *protocol.Command {
			return &protocol.Command{Presence: &protocol.PresenceRequest{Channel: room}}
		},
		"presence_stats": func(room string) *protocol.Command {
			return &protocol.Command{PresenceStats: &protocol.PresenceStatsRequest{Channel: room}}
		},
	}
	for _, tt := range []struct {
		command, right string
		code           uint32
		text           string
	}{
		{"subscribe", "subscribe", 103, `no right to subscribe to "other"`},
		{"publish", "publish", 103, `no right to publish in "other"`},
		{"rpc", "publish", 103, `no right to publish in "other"`},
		{"history", "history", 108, `no right to read the history of "other"`},
		{"presence", "presence", 108, `no right to see who is in "other"`},
		{"presence_stats", "presence", 108, `no right to see who is in "other"`},
	} {
		simtest.Subtest(t, tt.command, func(t *testing.T) {
			r := openReplica(t, partition.Config{})
			s := startServer(t, r, nil)
			c := connect(t, s, tokenFor(t, "mine="+tt.right+",other=subscribe+publish+history+presence"))
			if r := c.ask(commands[tt.command]("mine")); r.Error != nil {
				t.Errorf("with the right: %v", r.Error)
			}
			others := map[string]string{ // all rights but the one that is needed
				"subscribe": "publish+history+presence", "publish": "subscribe+history+presence",
				"history": "subscribe+publish+presence", "presence": "subscribe+publish+history",
			}
			c = connect(t, s, tokenFor(t, "other="+others[tt.right]))
			if r := c.ask(commands[tt.command]("other")); r.Error == nil || r.Error.Code != tt.code || r.Error.Message != tt.text {
				t.Errorf("without the right: %v, want %d %s", r, tt.code, tt.text)
			}
			if r := c.ask(commands[tt.command]("")); r.Error == nil {
				t.Errorf("in a room without a name: %v", r)
			}
		})
	}
}

func TestRoomTokens(t *testing.T) { simtest.Run(t, testRoomTokens) }

func testRoomTokens(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	sign := func(user, room string) string {
		t.Helper()
		token, err := rights.SignRoom(secret, user, room, time.Now().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	c := connect(t, s, tokenFor(t, "x=publish"))
	subscribe := func(room, token string) *protocol.Reply {
		return c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: room, Token: token}})
	}
	for name, token := range map[string]string{
		"of another user": sign("bob", "match"), "for another room": sign("ada", "match/1"), "wrong": "x", "of the connection": tokenFor(t, "match=subscribe"),
	} {
		if r := subscribe("match", token); r.Error == nil || r.Error.Code != errDenied {
			t.Errorf("a token %s: %v", name, r)
		}
	}
	if r := subscribe("match", sign("ada", "match")); r.Subscribe == nil || !r.Subscribe.Expires || r.Subscribe.Ttl < 3599 || r.Subscribe.Ttl > 3600 {
		t.Errorf("a good token: %v", r)
	}
	refresh := func(token string) *protocol.Reply {
		return c.ask(&protocol.Command{SubRefresh: &protocol.SubRefreshRequest{Channel: "match", Token: token}})
	}
	if r := refresh(sign("ada", "match")); r.SubRefresh == nil || !r.SubRefresh.Expires {
		t.Errorf("a new token: %v", r)
	}
	if r := refresh(sign("bob", "match")); r.Error == nil {
		t.Errorf("a new token of another user: %v", r)
	}
}

// TestRefresh gives a client a token with fewer rights.
func TestRefresh(t *testing.T) { simtest.Run(t, testRefresh) }

func testRefresh(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	c := connect(t, s, tokenFor(t, "a=subscribe,b=subscribe"))
	for _, room := range []string{"a", "b"} {
		if r := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: room}}); r.Subscribe == nil {
			t.Fatal(r)
		}
	}
	if r := c.ask(&protocol.Command{Refresh: &protocol.RefreshRequest{Token: tokenFor(t, "b=subscribe")}}); r.Refresh == nil {
		t.Fatal(r)
	}
	if r := c.next(); r.Push == nil || r.Push.Channel != "a" || r.Push.Unsubscribe == nil || r.Push.Unsubscribe.Code != unsubscribeExpired {
		t.Errorf("got %v, want the end of the subscription to a", r)
	}
	if r := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "b"}}); r.Error == nil || r.Error.Code != errAlready {
		t.Errorf("the other subscription has ended: %v", r)
	}
	c.send(&protocol.Command{Refresh: &protocol.RefreshRequest{Token: operator}})
	if code := c.closed(); code != 3500 {
		t.Errorf("a token of somebody else: code %d", code)
	}
}

func TestBadInput(t *testing.T) {
	token := tokenFor(t, "x=publish")
	large := `{"id":2,"publish":{"channel":"x","data":"` + strings.Repeat("x", maxCommand) + `"}}`
	for _, tt := range []struct {
		name string
		send func(c *sdk)
		code int
	}{
		{"no JSON", func(c *sdk) { c.write("hello") }, 3501},
		{"JSON that is cut off", func(c *sdk) { c.write(`{"id":2,"publish":{"channel":"x","data":{`) }, 3501},
		{"an empty message", func(c *sdk) { c.write("") }, 3501},
		{"an empty line", func(c *sdk) { c.write("{}\n\n{}") }, 3501},
		{"a message beyond the limit", func(c *sdk) { c.write(large) }, 3501},
		{"a command without id", func(c *sdk) { c.write(`{"publish":{"channel":"x","data":1}}`) }, 3501},
		{"a command for nothing", func(c *sdk) { c.write(`{"id":2}`) }, 3501},
		{"a second connect", func(c *sdk) { c.write(`{"id":2,"connect":{}}`) }, 3501},
		{"send", func(c *sdk) { c.write(`{"send":{"data":1}}`) }, 3508},
		{"a reserved bit", func(c *sdk) {
			c.ws.NetConn().Write([]byte{0xC1, 0x80, 0, 0, 0, 0}) // compressed, which was not agreed
		}, 3501},
	} {
		simtest.Subtest(t, tt.name, func(t *testing.T) {
			s := startServer(t, openReplica(t, partition.Config{}), nil)
			c := connect(t, s, token)
			tt.send(c)
			if code := c.closed(); code != tt.code {
				t.Errorf("code %d, want %d", code, tt.code)
			}
		})
	}
	for name, tt := range map[string]struct {
		text string
		code int
	}{
		"another command first": {`{"id":1,"publish":{"channel":"x","data":1}}`, 3501},
		"a wrong token":         {`{"id":1,"connect":{"token":"x"}}`, 3500},
		"no token":              {`{"id":1,"connect":{}}`, 3500},
	} {
		simtest.Subtest(t, name, func(t *testing.T) {
			s := startServer(t, openReplica(t, partition.Config{}), nil)
			c := dial(t, s, protocol.TypeJSON)
			c.write(tt.text)
			if code := c.closed(); code != tt.code {
				t.Errorf("code %d, want %d", code, tt.code)
			}
		})
	}
}

// TestLateConnect: if a node stood still, the connect command may be there and unread. So the client must come back.
func TestLateConnect(t *testing.T) {
	why, ok := errors.AsType[*disconnect](new(client).readError(os.ErrDeadlineExceeded))
	if !ok || why.code >= 3500 {
		t.Errorf("the client gets %+v, and SDKs never come back after that", why)
	}
}

func TestLimits(t *testing.T) { simtest.Run(t, testLimits) }

func testLimits(t *testing.T) {
	r := openReplica(t, partition.Config{})
	s := startServer(t, r, func(cfg *Config) {
		cfg.Connections = 2
		cfg.Rates = &rights.Rates{Connection: 0.001}
	})
	c := connect(t, s, tokenFor(t, "**=subscribe+publish"))
	for i := range maxRooms + 1 {
		r := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: fmt.Sprint("room ", i)}})
		if full := i == maxRooms; full != (r.Error != nil) || full && r.Error.Code != errLimit {
			t.Fatalf("room %d: %v", i+1, r)
		}
	}
	publish := &protocol.Command{Publish: &protocol.PublishRequest{Channel: "x", Data: []byte("1")}}
	if r := c.ask(publish); r.Publish == nil {
		t.Errorf("the first message: %v", r)
	}
	if r := c.ask(publish); r.Error == nil || r.Error.Code != errTooMany || !r.Error.Temporary {
		t.Errorf("the second message: %v", r)
	}
	dial(t, s, protocol.TypeJSON)
	dialer := websocket.Dialer{NetDialContext: simtest.DialContext(t)}
	if _, response, err := dialer.Dial("ws://"+s.Addr().String()+"/connection/websocket", nil); err == nil || response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a client too many: %v, %v", response, err)
	}
}

// TestPublishFails checks what a client learns.
func TestPublishFails(t *testing.T) { simtest.Run(t, testPublishFails) }

func testPublishFails(t *testing.T) {
	r := openReplica(t, partition.Config{})
	c := connect(t, startServer(t, r, nil), tokenFor(t, "x=publish"))
	for _, tt := range []struct {
		err       error
		code      uint32
		temporary bool
	}{
		{ErrBusy, errTooMany, true}, {ErrIDTaken, errBadRequest, false}, {errors.New("lost"), errUnavailable, true},
	} {
		r.mu.Lock()
		r.fail = tt.err
		r.mu.Unlock()
		got := c.ask(&protocol.Command{Publish: &protocol.PublishRequest{Channel: "x", Data: []byte("1")}})
		if got.Error == nil || got.Error.Code != tt.code || got.Error.Temporary != tt.temporary {
			t.Errorf("%v: %v", tt.err, got)
		}
	}
}

func TestPresence(t *testing.T) { simtest.Run(t, testPresence) }

func testPresence(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	token := tokenFor(t, "x=subscribe+presence")
	a, b := connect(t, s, token), connect(t, s, token)
	stats := func() (clients, users uint32) {
		r := a.ask(&protocol.Command{PresenceStats: &protocol.PresenceStatsRequest{Channel: "x"}})
		return r.PresenceStats.NumClients, r.PresenceStats.NumUsers
	}
	for _, c := range []*sdk{a, b} {
		c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x"}})
	}
	if clients, users := stats(); clients != 2 || users != 1 {
		t.Errorf("%d clients, %d users, want 2 and 1", clients, users)
	}
	r := a.ask(&protocol.Command{Presence: &protocol.PresenceRequest{Channel: "x"}})
	for id, who := range r.Presence.Presence {
		if who.Client != id || who.User != "ada" {
			t.Errorf("%s: %v", id, who)
		}
	}
	if len(r.Presence.Presence) != 2 {
		t.Errorf("present: %v", r)
	}
	b.ask(&protocol.Command{Unsubscribe: &protocol.UnsubscribeRequest{Channel: "x"}})
	if clients, _ := stats(); clients != 2 {
		t.Errorf("%d clients, want the 2 of the cached answer", clients)
	}
	time.Sleep(time.Second) // an answer is cached for a second
	if clients, _ := stats(); clients != 1 {
		t.Errorf("%d clients after one has left, want 1", clients)
	}
}

func TestAway(t *testing.T) { simtest.Run(t, testAway) }

func testAway(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	c := connect(t, s, tokenFor(t, "x=publish"))
	health := func() int {
		response, err := simtest.HTTPClient(t).Get("http://" + s.Addr().String() + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		return response.StatusCode
	}
	if status := health(); status != http.StatusOK {
		t.Errorf("healthz: %d", status)
	}
	s.SetAway(true)
	if status := health(); status != http.StatusServiceUnavailable {
		t.Errorf("healthz while away: %d", status)
	}
	s.SetAway(false)
	if status := health(); status != http.StatusOK {
		t.Errorf("healthz afterwards: %d", status)
	}
	began := time.Now()
	s.Leave()
	c.write(`{"id":9,"publish":{"channel":"x","data":1}}`) // may come after the goodbye, and then changes nothing
	if code := c.closed(); code != 3001 {
		t.Errorf("code %d, want 3001", code)
	}
	checkElapsed(t, "sending the client away", began, 0, 1)
}

// TestPingsThatNobodyReads: a client sends pings and does not read the answers. The server must stop
// reading instead of keeping them.
func TestPingsThatNobodyReads(t *testing.T) { simtest.Run(t, testPingsThatNobodyReads) }

func testPingsThatNobodyReads(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	c := dial(t, s, protocol.TypeJSON)
	data := make([]byte, 125)
	sent := 0
	for ; sent < 64<<20; sent += len(data) {
		if err := c.ws.WriteControl(websocket.PingMessage, data, time.Now().Add(time.Second)); err != nil {
			break // it no longer reads
		}
	}
	if held := s.rests(); held > 1<<20 {
		t.Errorf("after %d bytes of pings the server holds %d", sent, held)
	}
}

// TestPingOnAFullLine: some SDKs hang up without pings, although messages come all the time.
func TestPingOnAFullLine(t *testing.T) { simtest.Run(t, testPingOnAFullLine) }

func testPingOnAFullLine(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	c := &client{server: s, codec: jsonCodec{}, ping: time.NewTimer(time.Hour), out: &outbox{busy: true, rest: []byte("messages"), socket: &socket{}, held: &s.held}}
	c.beat()
	if c.leaving || !strings.HasSuffix(string(c.out.rest), "{}") {
		t.Errorf("the client is sent %q, want a ping at the end", c.out.rest)
	}
}

// TestBodyThatNeverComes: a request that is refused does not keep its connection for ever.
func TestBodyThatNeverComes(t *testing.T) { simtest.Run(t, testBodyThatNeverComes) }

func testBodyThatNeverComes(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), nil)
	conn, err := simtest.Sockets(t).Dial(t.Context(), s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n", socketPath)
	began := time.Now()
	conn.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Errorf("the connection stays: %v", err)
	}
	checkElapsed(t, "closing the connection", began, headerTime, 1)
}

// TestAloneNode: a node that can serve no room says so to load balancers, and sends clients elsewhere. One that has
// just come stays for a moment: if there is no better node, it would come back at once.
func TestAloneNode(t *testing.T) { simtest.Run(t, testAloneNode) }

func testAloneNode(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), func(cfg *Config) { cfg.Replicas = partition.NewReplicas(1) })
	response, err := simtest.HTTPClient(t).Get("http://" + s.Addr().String() + "/healthz")
	if err != nil || response.StatusCode != http.StatusServiceUnavailable {
		t.Fatalf("healthz: %v, %v", response, err)
	}
	response.Body.Close()
	c := connect(t, s, tokenFor(t, "x=subscribe"))
	subscribe := &protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: "x"}}
	if got := c.ask(subscribe).Error; got == nil || got.Code != errUnavailable || !got.Temporary {
		t.Errorf("a new client gets %v, want error %d", got, errUnavailable)
	}
	time.Sleep(minStay)
	c.send(subscribe)
	if code := c.closed(); code != int(alone.code) {
		t.Errorf("code %d, want %d", code, alone.code)
	}
}

// TestSilentConnections: thousands of connections that never say a word take no handshake from a client
// that does.
func TestSilentConnections(t *testing.T) { simtest.Run(t, testSilentConnections) }

func testSilentConnections(t *testing.T) {
	places := make(chan struct{}, 1) // for one handshake at a time
	s := startServer(t, openReplica(t, partition.Config{}), func(cfg *Config) {
		cfg.Connections = 10_000
		cfg.Admit = func(ctx context.Context) (func(), error) {
			select {
			case places <- struct{}{}:
				return func() { <-places }, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	})
	for range 2000 {
		silent, err := simtest.Sockets(t).Dial(t.Context(), s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
	}
	for range 3 {
		began := time.Now()
		connect(t, s, tokenFor(t, "x=subscribe"))
		checkElapsed(t, "connecting", began, 0, 3)
	}
}

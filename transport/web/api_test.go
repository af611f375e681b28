package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/rights"
	"github.com/roomlog/roomlog/transport/wire"
)

const operator, secret = "operator", "secret"

// newTestAPI returns an API with one replica and generous limits.
func newTestAPI(t *testing.T, r *replica) *api {
	t.Helper()
	verifier, err := rights.New(rights.Config{
		Operator: operator, Secrets: []string{secret}, Anonymous: rights.Rooms{"public/*": rights.Subscribe | rights.Publish},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return newAPI(&Config{
		Origins: []string{"app.example.com"}, Connections: 100, Rights: verifier, Rates: &rights.Rates{},
		Replicas: replicasOf(r.Partition), Relays: nowhere{}, Publisher: r, Epoch: func() string { return "e1" }, Metrics: NewMetrics(),
		Logger: slog.New(slog.DiscardHandler),
	})
}

// token returns ada's token for an hour.
func token(t *testing.T, rooms rights.Rooms, limits rights.Limits) string {
	t.Helper()
	return tokenUntil(t, time.Now().Add(time.Hour), rooms, limits)
}

func tokenUntil(t *testing.T, expires time.Time, rooms rights.Rooms, limits rights.Limits) string {
	t.Helper()
	signed, err := rights.Sign(secret, rights.Grant{User: "ada", Expires: expires, Rooms: rooms, Limits: limits})
	if err != nil {
		t.Fatal(err)
	}
	return signed
}

// ask sends a request. The headers are lines like "Origin: https://example.com".
func ask(t *testing.T, h http.Handler, method, path, body string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), method, "https://example.com"+path, strings.NewReader(body))
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// check compares an answer; want is a part of its body.
func check(t *testing.T, name string, w *httptest.ResponseRecorder, status int, want string) {
	t.Helper()
	if w.Code != status || !strings.Contains(w.Body.String(), want) {
		t.Errorf("%s: status %d, %s, want %d, %s", name, w.Code, w.Body, status, want)
	}
}

func TestRights(t *testing.T) { simtest.Run(t, testRights) }

func testRights(t *testing.T) {
	r := openReplica(t, partition.Config{})
	r.publish(t, "match/42", "one")
	a := newTestAPI(t, r)
	both := rights.Rooms{"match/*": rights.Subscribe | rights.Publish}
	other, err := rights.Sign("another secret", rights.Grant{User: "ada", Expires: time.Now().Add(time.Hour), Rooms: both})
	if err != nil {
		t.Fatal(err)
	}
	for _, op := range []struct {
		name, method, path string
		right, opposite    rights.Right
		ok                 int
		denied             string
	}{
		{"publish", "POST", "/messages", rights.Publish, rights.Subscribe, 201, "no right to publish in"},
		{"read", "GET", "/messages", rights.Subscribe, rights.Publish, 200, "no right to subscribe to"},
		{"stream", "HEAD", "/events", rights.Subscribe, rights.Publish, 200, "no right to subscribe to"}, // GET would not end
	} {
		for _, tt := range []struct {
			name, token string
			status      int
		}{
			{"no token", "", 401},
			{"expired token", tokenUntil(t, time.Now().Add(-time.Hour), both, rights.Limits{}), 401},
			{"another key", other, 401},
			{"wrong room", token(t, rights.Rooms{"chat": rights.Subscribe | rights.Publish}, rights.Limits{}), 403},
			{"wrong right", token(t, rights.Rooms{"match/*": op.opposite}, rights.Limits{}), 403},
			{"right", token(t, rights.Rooms{"match/*": op.right}, rights.Limits{}), op.ok},
			{"operator", operator, op.ok},
		} {
			name := op.name + "/" + tt.name
			answers := map[string]string{}
			for _, room := range []string{"match/42", "match/never"} {
				var header []string
				if tt.token != "" {
					header = []string{"Authorization: Bearer " + tt.token}
				}
				w := ask(t, a, op.method, "/v1/rooms/"+url.PathEscape(room)+op.path, "hello", header...)
				answers[room] = w.Body.String()
				switch check(t, name+" in "+room, w, tt.status, ""); tt.status {
				case 401:
					if w.Header().Get("WWW-Authenticate") != "Bearer" {
						t.Errorf("%s: the answer does not ask for a token", name)
					}
				case 403:
					if want := fmt.Sprintf("{\"error\":%q}\n", fmt.Sprintf("%s %q", op.denied, room)); answers[room] != want {
						t.Errorf("%s: %s, want %s", name, answers[room], want)
					}
				}
			}
			if tt.status > 400 && strings.ReplaceAll(answers["match/42"], "42", "never") != answers["match/never"] {
				t.Errorf("%s: the answer shows whether a room exists: %q", name, answers)
			}
		}
	}
	if _, last := r.Head("match/never"); last != 2 {
		t.Errorf("%d messages were stored, want 2", last)
	}
}

func TestPublish(t *testing.T) { simtest.Run(t, testPublish) }

func testPublish(t *testing.T) {
	r := openReplica(t, partition.Config{})
	a := newTestAPI(t, r)
	ada := "Authorization: Bearer " + token(t, rights.Rooms{"**": rights.Publish}, rights.Limits{})
	small := "Authorization: Bearer " + token(t, rights.Rooms{"**": rights.Publish}, rights.Limits{Bytes: 3})
	const path = "/v1/rooms/lobby/messages"
	large := strings.Repeat("x", wire.MaxPayload)
	for _, tt := range []struct {
		name, path, body string
		headers          []string
		status           int
		want             string
	}{
		{"a message", path, "a", []string{ada}, 201, `{"seq":1,"time":"`},
		{"with a key", path, "b", []string{ada, "Idempotency-Key: k1"}, 201, `{"seq":2,`},
		{"repeated", path, "b", []string{ada, "Idempotency-Key: k1"}, 200, `"duplicate":true}`},
		{"key of another message", path, "c", []string{ada, "Idempotency-Key: k1"}, 409, "used for another message"},
		{"an empty key", path, "d", []string{ada, "Idempotency-Key: "}, 400, "Idempotency-Key"},
		{"a long key", path, "d", []string{ada, "Idempotency-Key: " + large[:256]}, 400, "Idempotency-Key"},
		{"two keys", path, "d", []string{ada, "Idempotency-Key: k1", "Idempotency-Key: k2"}, 400, "Idempotency-Key"},
		{"anonymous", "/v1/rooms/public%2F1/messages", "d", nil, 201, `"seq":1`},
		{"anonymous with a key", "/v1/rooms/public%2F1/messages", "d", []string{"Idempotency-Key: k1"}, 401, "needs a token"},
		{"the largest", path, large, []string{ada}, 201, `"seq":3`},
		{"too large", path, large + "x", []string{ada}, 413, "exceeds 1048576 bytes"},
		{"too large for the token", path, "four", []string{small}, 413, "exceeds 3 bytes"},
		{"a bad room", "/v1/rooms/a%00b/messages", "e", []string{ada}, 400, "control character"},
		{"a long room", "/v1/rooms/" + large[:256] + "/messages", "e", []string{ada}, 400, "at most 255"},
	} {
		check(t, tt.name, ask(t, a, "POST", tt.path, tt.body, tt.headers...), tt.status, tt.want)
	}
	if _, last := r.Head("lobby"); last != 3 {
		t.Errorf("the room has %d messages, want 3", last)
	}

	for _, tt := range []struct {
		name, key, want string
		err             error
	}{
		{"busy", "k2", "nothing was stored", ErrBusy},
		{"no answer", "k2", "repeat it with the same Idempotency-Key", context.DeadlineExceeded},
		{"no answer and no key", "", "may store it twice", errors.New("/secret/path")},
	} {
		r.fail = tt.err
		headers := []string{ada}
		if tt.key != "" {
			headers = append(headers, "Idempotency-Key: "+tt.key)
		}
		w := ask(t, a, "POST", path, "f", headers...)
		check(t, tt.name, w, 503, tt.want)
		if w.Header().Get("Retry-After") != "1" {
			t.Errorf("%s: Retry-After is %q", tt.name, w.Header().Get("Retry-After"))
		}
	}
}

// TestCutOff: a request that ends before its answer is known must not get 200, which would mean that
// the message is stored.
func TestCutOff(t *testing.T) { simtest.Run(t, testCutOff) }

func testCutOff(t *testing.T) {
	r := openReplica(t, partition.Config{})
	r.fail = context.Canceled
	a := newTestAPI(t, r)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, method := range []string{"POST", "GET"} {
		req := httptest.NewRequestWithContext(ctx, method, "/v1/rooms/lobby/messages", strings.NewReader("a"))
		req.Header.Set("Authorization", "Bearer "+operator)
		w := httptest.NewRecorder()
		a.ServeHTTP(w, req)
		if method == "POST" {
			check(t, method, w, 503, "nobody knows whether the message was stored")
		}
		if w.Body.Len() == 0 {
			t.Errorf("%s: an empty answer with status %d", method, w.Code)
		}
	}
}

func TestPublishTooFast(t *testing.T) { simtest.Run(t, testPublishTooFast) }

func testPublishTooFast(t *testing.T) {
	r := openReplica(t, partition.Config{})
	a := newTestAPI(t, r)
	slow := "Authorization: Bearer " + token(t, rights.Rooms{"**": rights.Publish}, rights.Limits{Publish: 0.01})
	check(t, "first", ask(t, a, "POST", "/v1/rooms/lobby/messages", "a", slow), 201, "")
	w := ask(t, a, "POST", "/v1/rooms/lobby/messages", "b", slow)
	check(t, "second", w, 429, "more requests than the client may send")
	if w.Header().Get("Retry-After") != "61" { // the longest pause, rounded up
		t.Errorf("Retry-After is %q, want 61", w.Header().Get("Retry-After"))
	}
}

// TestLargeBodies checks that the messages that are being received are limited, and that the place
// of each is free afterwards.
func TestLargeBodies(t *testing.T) { simtest.Run(t, testLargeBodies) }

func testLargeBodies(t *testing.T) {
	a := newTestAPI(t, openReplica(t, partition.Config{}))
	const path = "/v1/rooms/lobby/messages"
	large := strings.Repeat("x", 2*smallSize)
	a.bodies.force("eve", maxHeld)
	check(t, "no memory", ask(t, a, "POST", path, large, auth), 503, "too many large messages")
	check(t, "a small one", ask(t, a, "POST", path, "four", auth), 201, "")
	a.bodies.give("eve", maxHeld)
	check(t, "enough", ask(t, a, "POST", path, large, auth), 201, "")
	if a.bodies.all != 0 {
		t.Errorf("%d bytes are still counted", a.bodies.all)
	}

	a.held.force("eve", maxHeld)
	check(t, "a large answer", ask(t, a, "GET", path+"?after=1", "", auth), 503, "too many large messages")
	check(t, "it ends early", ask(t, a, "GET", path, "", auth), 200, `"four"}]}`)
	a.held.give("eve", maxHeld)
	check(t, "enough for it", ask(t, a, "GET", path, "", auth), 200, large)
	if a.held.all != 0 {
		t.Errorf("%d bytes are still counted for answers", a.held.all)
	}
}

// TestRoomNames publishes and reads over a connection, as a client that escapes names does.
func TestRoomNames(t *testing.T) { simtest.Run(t, testRoomNames) }

func testRoomNames(t *testing.T) {
	r := openReplica(t, partition.Config{})
	mux := http.NewServeMux()
	mux.Handle("/v1/", newTestAPI(t, r))
	server := simtest.HTTPServer(t, mux)
	for _, room := range []string{"lobby", "match/42", "a//b", "/", "what?", "100%", "%2F", "a b+c", "Grüße 🎉", "a#b;c&d=e", "a/../b", `"\`} {
		send := func(method, body string) string {
			t.Helper()
			r, err := http.NewRequestWithContext(t.Context(), method, server.URL+"/v1/rooms/"+url.PathEscape(room)+"/messages", strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Authorization", "Bearer "+operator)
			answer, err := simtest.HTTPClient(t).Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			text, err := io.ReadAll(answer.Body)
			if err != nil || answer.StatusCode >= 300 {
				t.Errorf("%s to room %q: status %d, %s, %v", method, room, answer.StatusCode, text, err)
			}
			return string(text)
		}
		send("POST", "hello")
		if got := send("GET", ""); !strings.Contains(got, `"last":1,"messages":[{"seq":1,`) {
			t.Errorf("room %q: %s", room, got)
		}
		if _, last := r.Head(room); last != 1 {
			t.Errorf("room %q has %d messages, want 1", room, last)
		}
	}
}

func TestOrigins(t *testing.T) { simtest.Run(t, testOrigins) }

func testOrigins(t *testing.T) {
	a := newTestAPI(t, openReplica(t, partition.Config{}))
	const path = "/v1/rooms/lobby/messages"
	for _, tt := range []struct {
		origin string
		status int
	}{
		{"", 200}, {"https://example.com", 200}, {"https://APP.example.com", 200},
		{"https://example.com.evil.org", 403}, {"https://example.com:8443", 403}, {"null", 403}, {"://", 403},
	} {
		var origin []string
		if tt.origin != "" {
			origin = []string{"Origin: " + tt.origin}
		}
		w := ask(t, a, "GET", path, "", append(origin, auth)...)
		check(t, "from "+tt.origin, w, tt.status, "")
		allowed := ""
		if tt.status == 200 {
			allowed = tt.origin
		}
		if got := w.Header().Get("Access-Control-Allow-Origin"); got != allowed {
			t.Errorf("a page from %q learns that %q may ask, want %q", tt.origin, got, allowed)
		}
	}
	w := ask(t, a, "OPTIONS", path, "", "Origin: https://app.example.com", "Access-Control-Request-Method: POST")
	if check(t, "preflight", w, 204, ""); !strings.Contains(w.Header().Get("Access-Control-Allow-Headers"), "Idempotency-Key") {
		t.Errorf("preflight: %v", w.Header())
	}
	check(t, "preflight from elsewhere", ask(t, a, "OPTIONS", path, "", "Origin: https://evil.org"), 403, "evil.org")
}

func TestCookie(t *testing.T) { simtest.Run(t, testCookie) }

func testCookie(t *testing.T) {
	a := newTestAPI(t, openReplica(t, partition.Config{}))
	const cookie, same = "Cookie: roomlog_token=" + operator, "Sec-Fetch-Site: same-origin"
	for _, tt := range []struct {
		name, method, path string
		headers            []string
		status             int
	}{
		{"stream", "HEAD", "/events", []string{cookie, same}, 200},
		{"stream for another page", "HEAD", "/events", []string{cookie, "Sec-Fetch-Site: same-site"}, 401},
		{"stream for nobody knows", "HEAD", "/events", []string{cookie}, 401},
		{"stream with another token", "HEAD", "/events", []string{cookie, same, "Authorization: Bearer wrong"}, 401},
		{"read", "GET", "/messages", []string{cookie, same}, 401},
		{"publish", "POST", "/messages", []string{cookie, same}, 401},
		{"token in the URL", "GET", "/messages?token=" + operator, nil, 401},
	} {
		check(t, tt.name, ask(t, a, tt.method, "/v1/rooms/lobby"+tt.path, "", tt.headers...), tt.status, "")
	}
}

func prefixes(all ...string) (out []netip.Prefix) {
	for _, p := range all {
		out = append(out, netip.MustParsePrefix(p))
	}
	return out
}

func TestClientAddress(t *testing.T) {
	cfg := &Config{Proxies: prefixes("10.0.0.0/8", "fd00::/8")}
	for _, tt := range []struct {
		remote, forwarded, want string
	}{
		{"192.0.2.1:80", "", `192.0.2.1/32`},
		{"192.0.2.1:80", "198.51.100.1", `192.0.2.1/32`},
		{"10.0.0.1:80", "198.51.100.1", `198.51.100.1/32`},
		{"[::ffff:10.0.0.1]:80", "203.0.113.9, 198.51.100.1, 10.0.0.2", `198.51.100.1/32`},
		{"10.0.0.1:80", "203.0.113.9, unknown", `10.0.0.1/32`},
		{"[fd00::1%eth0]:80", "2001:db8:1:2:3::1", `2001:db8:1:2::/64`},
		{"@", "", ``},
	} {
		r := &http.Request{RemoteAddr: tt.remote, Header: http.Header{"X-Forwarded-For": strings.SplitAfterN(tt.forwarded, ", ", 2)}}
		if got := rights.UserOf(&rights.Grant{}, cfg.clientOf(r)); got != "\x00"+tt.want {
			t.Errorf("from %s for %q: %q, want %q", tt.remote, tt.forwarded, got, tt.want)
		}
	}
}

// answer is that to a GET.
type answer struct {
	Epoch       string
	First, Last uint64
	Gap         *struct{ From, To uint64 }
	Messages    []struct {
		Seq       uint64
		Time      time.Time
		Publisher string
		Data      json.RawMessage
		Encoding  string
	}
}

func parse(t *testing.T, w *httptest.ResponseRecorder) (a answer) {
	t.Helper()
	fields := json.NewDecoder(bytes.NewReader(w.Body.Bytes()))
	fields.DisallowUnknownFields()
	if err := fields.Decode(&a); err != nil || w.Code != 200 {
		t.Fatalf("status %d, %v: %s", w.Code, err, w.Body)
	}
	return a
}

func TestMessages(t *testing.T) { simtest.Run(t, testMessages) }

func testMessages(t *testing.T) {
	r := openReplica(t, partition.Config{})
	a := newTestAPI(t, r)
	began := time.Now()
	r.publish(t, "lobby", `{ "goal": 1 }`, "hi\r\nyou\u2028\x1b", "\xff")
	const path = "/v1/rooms/lobby/messages"

	all := parse(t, ask(t, a, "GET", path, "", auth))
	var got []string
	for _, m := range all.Messages {
		got = append(got, fmt.Sprintf("%d %s %s %s", m.Seq, m.Publisher, m.Data, m.Encoding))
		if m.Time.Before(began) || m.Time.After(time.Now()) {
			t.Errorf("message %d was published at %v", m.Seq, m.Time)
		}
	}
	want := []string{`1 ada {"goal":1} `, `2 ada "hi\r\nyou` + "\u2028" + `\u001b" `, `3 ada "/w==" base64`}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) || all.Epoch != "e1" || all.First != 1 || all.Last != 3 || all.Gap != nil {
		t.Errorf("%+v: %q, want %q", all, got, want)
	}

	for _, tt := range []struct {
		query  string
		status int
		want   string
	}{
		{"?after=2", 200, `"messages":[{"seq":3,`},
		{"?after=3", 200, `"first":1,"last":3,"messages":[]}`},
		{"?limit=0", 200, `"first":1,"last":3,"messages":[]}`},
		{"?after=3&limit=0&wait=60s", 200, `"messages":[]}`},
		{"?after=0&limit=1", 200, `"messages":[{"seq":1,`},
		{"?after=2&epoch=e1", 200, `"messages":[{"seq":3,`},
		{"?after=2&epoch=e0", 409, "restored from a copy"},
		{"?after=4", 400, "the room has no seq 4, its last one is 3"},
		{"?after=-1", 400, "after must be"},
		{"?after=x", 400, "after must be"},
		{"?after=99999999999999999999", 400, "after must be"},
		{"?limit=1001", 400, "limit must be"},
		{"?limit=-1", 400, "limit must be"},
		{"?wait=20", 400, "wait must be"},
		{"?wait=61s", 400, "wait must be"},
		{"?wait=-1s", 400, "wait must be"},
		{"?after=%zz", 400, "invalid URL escape"},
	} {
		check(t, tt.query, ask(t, a, "GET", path+tt.query, "", auth), tt.status, tt.want)
	}
}

// TestHistoryInPieces checks that an answer ends at its limits, although it is read in pieces.
func TestHistoryInPieces(t *testing.T) { simtest.Run(t, testHistoryInPieces) }

func testHistoryInPieces(t *testing.T) {
	r := openReplica(t, partition.Config{})
	a := newTestAPI(t, r)
	for range 12 {
		r.publish(t, "lobby", strings.Repeat("x", 100<<10))
	}
	r.publish(t, "lobby", strings.Repeat("y", wire.MaxPayload))
	const path = "/v1/rooms/lobby/messages"
	for query, want := range map[string][]uint64{
		"?limit=3":          {1, 2, 3},
		"":                  {1, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"?after=10":         {11, 12},
		"?after=12":         {13},
		"?after=2&limit=10": {3, 4, 5, 6, 7, 8, 9, 10, 11, 12},
	} {
		var got []uint64
		for _, m := range parse(t, ask(t, a, "GET", path+query, "", auth)).Messages {
			got = append(got, m.Seq)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%q: %v, want %v", query, got, want)
		}
	}
}

// TestRedacted: clients of every kind get the seq of a redacted message, and nothing else of it.
func TestRedacted(t *testing.T) { simtest.Run(t, testRedacted) }

func testRedacted(t *testing.T) {
	r := openReplica(t, partition.Config{Level: func() partition.Level { return partition.TopLevel }})
	r.publish(t, "lobby", "a", "secret", "secret", "d")
	if err := r.Redact(t.Context(), "lobby", 2, 3); err != nil {
		t.Fatal(err)
	}
	a := newTestAPI(t, r)
	const auth = "Authorization: Bearer " + operator
	check(t, "messages", ask(t, a, "GET", "/v1/rooms/lobby/messages?after=1", "", auth), 200, `"messages":[{"seq":2,"gap":"redacted"},{"seq":3,"gap":"redacted"},{"seq":4,`)
	batch, err := r.Read("lobby", 3, 1)
	if err != nil {
		t.Fatal(err)
	}
	events, err := appendEvents(nil, &batch)
	if want := "event: gap\nid: 3\ndata: {\"from\":3,\"to\":3,\"reason\":\"redacted\"}\n\n"; err != nil || string(events) != want {
		t.Errorf("events are %q, %v, want %q", events, err, want)
	}
	both := partition.Block{Room: "lobby", First: 2, Last: 3, Redacted: true}
	frame := string(jsonCodec{}.Frame(nil, &both))
	for _, want := range []string{
		`{"push":{"channel":"lobby","pub":{"data":{},"info":{},"offset":2,"tags":{"gap":"redacted"}}}}`,
		`{"push":{"channel":"lobby","pub":{"data":{},"info":{},"offset":3,"tags":{"gap":"redacted"}}}}`,
	} {
		if !strings.Contains(frame, want) {
			t.Errorf("the frame is %q, want %s in it", frame, want)
		}
	}
	frame = string(protobufCodec{}.Frame(nil, &both))
	if strings.Count(frame, "redacted") != 2 || strings.Contains(frame, "secret") {
		t.Errorf("the protobuf frame is %q", frame)
	}
}

func TestTrimmed(t *testing.T) { simtest.Run(t, testTrimmed) }

func testTrimmed(t *testing.T) {
	r := openReplica(t, partition.Config{ChunkBytes: 1, Retention: partition.Retention{Messages: 1}})
	r.trim(t, "lobby")
	a := newTestAPI(t, r)
	const path = "/v1/rooms/lobby/messages"
	got := parse(t, ask(t, a, "GET", path+"?after=0&wait=60s", "", auth))
	if got.Gap == nil || got.Gap.From != 1 || got.Gap.To != got.First-1 {
		t.Errorf("%+v, want a gap", got)
	}
	if got := parse(t, ask(t, a, "GET", path+"?limit=0", "", auth)); got.Gap != nil {
		t.Errorf("%+v has a gap, although the client knows no message", got)
	}
}

//go:build real

package clustertest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/gorilla/websocket"

	"github.com/roomlog/roomlog/internal/devcluster"
)

// moderation fills the room "moderated" with a deleted message, a redacted one, a text and binary data.
func (s *surface) moderation() {
	s.tb.Helper()
	c := s.Client("ada")
	publish := func(payloads ...string) {
		for _, payload := range payloads {
			_, err := c.Publish(s.tb.Context(), "moderated", []byte(payload))
			s.must(err)
		}
	}
	publish("deleted")
	s.json("roomlog room delete", "moderated", "--yes")
	publish("redacted", "text", "\xff")
	s.json("roomlog room redact", "moderated", "2")
}

// web requests every route of the web front. The WebSocket protocol is Centrifugo's, and "make web-conformance" tests it.
func (s *surface) web() {
	s.tb.Helper()
	n1 := s.Layout().Nodes[0]
	out := s.run("roomlog token", "--config", n1.Config, "--sub", "ada", "-o", "json",
		"--room", "moderated=subscribe", "--room", "web=subscribe+publish")
	s.fields("roomlog token", out)
	token := readObjects[struct{ Token string }](s.tb, out)[0].Token

	for _, r := range []struct {
		what, route, token, body string
		header                   http.Header
	}{
		{route: "GET /healthz"},
		{route: "POST /v1/rooms/web/messages", token: token, body: "a", header: http.Header{"Idempotency-Key": {"k"}}},
		{what: "repeated", route: "POST /v1/rooms/web/messages", token: token, body: "a", header: http.Header{"Idempotency-Key": {"k"}}},
		{what: "with a used key", route: "POST /v1/rooms/web/messages", token: token, body: "b", header: http.Header{"Idempotency-Key": {"k"}}},
		{what: "too large", route: "POST /v1/rooms/web/messages", token: token, body: strings.Repeat("x", 1<<20+1)},
		{what: "without the right", route: "POST /v1/rooms/moderated/messages", token: token},
		{what: "without a token", route: "GET /v1/rooms/web/messages"},
		{route: "GET /v1/rooms/moderated/messages?after=3&limit=10&wait=20s", token: token}, // waits until n1 has the last message
		{route: "GET /v1/rooms/moderated/messages?after=0", token: token},
		{route: "GET /v1/rooms/web/messages?after=1&epoch=other", token: token},
		{route: "GET /v1/rooms/web/messages?limit=x", token: token},
		{route: "HEAD /v1/rooms/web/messages", token: token},
		{route: "DELETE /v1/rooms/web/messages", token: token},
		{route: "OPTIONS /v1/rooms/web/messages", header: http.Header{"Origin": {"http://" + n1.Web}}},
		{route: "GET /v1/other", token: token},
	} {
		resp := s.webRequest(s.tb.Context(), n1, r.route, r.token, r.body, r.header)
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		s.must(err)
		s.add("web %s: %d", strings.TrimSpace(r.route+" "+r.what), resp.StatusCode)
		if resp.Header.Get("Content-Type") == "application/json" {
			s.fields("web "+r.route, body)
		}
	}
	s.events(n1, token)

	const socket = "/connection/websocket"
	for _, protocol := range []string{"centrifuge-json", "centrifuge-protobuf"} {
		dialer := websocket.Dialer{Subprotocols: []string{protocol}}
		conn, resp, err := dialer.DialContext(s.tb.Context(), "ws://"+n1.Web+socket, nil)
		s.must(err)
		s.add("web GET %s %s: %d", socket, conn.Subprotocol(), resp.StatusCode)
		s.must(conn.WriteMessage(websocket.TextMessage, []byte("not a command")))
		for err == nil { // the node disconnects the client, and counts that in a metric
			_, _, err = conn.ReadMessage()
		}
		conn.Close()
	}
}

// events adds the types and fields of the events in the room "moderated".
func (s *surface) events(n devcluster.Node, token string) {
	s.tb.Helper()
	const route = "GET /v1/rooms/moderated/events?after=0"
	ctx, cancel := context.WithTimeout(s.tb.Context(), patience)
	defer cancel()
	resp := s.webRequest(ctx, n, route, "", "", http.Header{"Cookie": {"roomlog_token=" + token}, "Sec-Fetch-Site": {"same-origin"}})
	defer resp.Body.Close()
	s.add("web %s with the cookie roomlog_token: %d %s", route, resp.StatusCode, resp.Header.Get("Content-Type"))
	event, id := "message", ""
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		switch key, value, _ := strings.Cut(lines.Text(), ": "); key {
		case "event":
			event = value
		case "id":
			id = value
		case "data":
			s.fields("web event "+event, []byte(value))
			if event = "message"; id == "4" {
				return
			}
		}
	}
	s.tb.Errorf("%s ended after event %q", route, id)
}

// relay subscribes to both partitions on every node, so that a node relays a partition of which it has no replica.
func (s *surface) relay() {
	s.tb.Helper()
	ctx, cancel := context.WithCancel(s.tb.Context())
	defer cancel()
	for _, n := range s.Layout().Nodes {
		for _, room := range []string{"lobby", "café"} {
			route := fmt.Sprintf("GET /v1/rooms/%s/events", url.PathEscape(room))
			resp := s.webRequest(ctx, n, route, s.Layout().Token, "", nil)
			defer resp.Body.Close()
			go io.Copy(io.Discard, resp.Body)
		}
	}
	s.await(func() { s.everyNode("GET /v1/drift", http.StatusOK) }, "json GET /v1/drift: relays[].partition number")
	s.metrics()
}

// webRequest sends a request to a node's web port. It repeats the request while the node is unavailable.
func (s *surface) webRequest(ctx context.Context, n devcluster.Node, route, token, body string, header http.Header) (resp *http.Response) {
	s.tb.Helper()
	method, path, _ := strings.Cut(route, " ")
	s.until(n.Name+" answers "+route, func() bool {
		req, err := http.NewRequestWithContext(ctx, method, "http://"+n.Web+path, strings.NewReader(body))
		s.must(err)
		for key, values := range header {
			req.Header[key] = values
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err = http.DefaultClient.Do(req)
		s.must(err)
		if resp.StatusCode == http.StatusServiceUnavailable {
			resp.Body.Close()
		}
		return resp.StatusCode != http.StatusServiceUnavailable
	})
	return resp
}

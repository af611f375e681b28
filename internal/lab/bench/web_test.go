package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

const connected = `{"id":1,"connect":{"client":"x","ping":25,"pong":true}}`

// webServer returns a client of a server that answers each frame of the client with the frames that
// answer returns.
func webServer(t *testing.T, answer func(frame string) []string) *webClient {
	t.Helper()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer ws.Close()
		for {
			_, frame, err := ws.ReadMessage()
			if err != nil {
				return
			}
			for _, text := range answer(string(frame)) {
				if err := ws.WriteMessage(websocket.TextMessage, []byte(text)); err != nil {
					return
				}
			}
		}
	})
	l, err := simtest.Sockets(t).Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	s.StartTLS()
	t.Cleanup(s.Close)
	pool := x509.NewCertPool()
	pool.AddCert(s.Certificate())
	target := &Target{
		nodes: []client.Node{{Name: "n1"}}, web: []string{s.Listener.Addr().String()}, token: "secret", dialTCP: simtest.DialContext(t),
		// The certificate of httptest expires before simtest.Start.
		tls: &tls.Config{RootCAs: pool, Time: func() time.Time { return s.Certificate().NotBefore }},
	}
	c, err := target.dialWeb(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// publication is message number n as servers send it.
func publication(n uint64) string {
	b := make([]byte, MinWebPayload)
	header{number: n}.putText(b)
	return fmt.Sprintf(`{"data":%s,"offset":%d}`, b, n+1)
}

func push(n uint64) string { return `{"push":{"channel":"r","pub":` + publication(n) + `}}` }

// TestWebMessages: messages may come in the reply to subscribe, several in a frame, and beside pings.
func TestWebMessages(t *testing.T) { simtest.Run(t, testWebMessages) }

func testWebMessages(t *testing.T) {
	frames, pongs := make(chan string, 10), 0
	c := webServer(t, func(frame string) []string {
		frames <- frame
		switch {
		case strings.Contains(frame, "connect"):
			return []string{connected, "{}"}
		case strings.Contains(frame, "subscribe"):
			return []string{
				`{"id":2,"subscribe":{"recovered":true,"publications":[` + publication(0) + "," + publication(1) + `]}}`,
				push(2) + "\n{}\n" + push(3),
			}
		}
		if pongs++; pongs == 1 {
			return nil
		}
		return []string{`{"push":{"channel":"r","unsubscribe":{"code":2500,"reason":"enough"}}}`}
	})
	for len(frames) < 2 { // a client must answer pings before it subscribes, too
		time.Sleep(time.Millisecond)
	}
	var next uint64
	for h, err := range c.messages(t.Context(), "r") {
		if err != nil {
			if next != 4 || !strings.Contains(err.Error(), "2500: enough") {
				t.Errorf("after %d messages: %v", next, err)
			}
			break
		}
		if h.number != next {
			t.Errorf("message %d, want %d", h.number, next)
		}
		next++
	}
	for _, want := range []string{
		`{"id":1,"connect":{"token":"secret"}}`, `{}`, `{"id":2,"subscribe":{"channel":"r","recover":true}}`, `{}`,
	} {
		if got := <-frames; got != want {
			t.Errorf("the client sent %s, want %s", got, want)
		}
	}
}

// TestWebRefused: the error of a server must end the subscription.
func TestWebRefused(t *testing.T) { simtest.Run(t, testWebRefused) }

func testWebRefused(t *testing.T) {
	c := webServer(t, func(frame string) []string {
		if strings.Contains(frame, "connect") {
			return []string{connected}
		}
		return []string{`{"id":2,"error":{"code":103,"message":"permission denied"}}`}
	})
	for _, err := range c.messages(t.Context(), "r") {
		if err == nil || !strings.Contains(err.Error(), "103: permission denied") {
			t.Errorf("%v", err)
		}
	}
}

// TestWebOutlet: Flush must wait for the ack of every message, and end with the connection.
func TestWebOutlet(t *testing.T) { simtest.Run(t, testWebOutlet) }

func testWebOutlet(t *testing.T) {
	acks := make(chan struct{})
	c := webServer(t, func(frame string) []string {
		if strings.Contains(frame, "publish") {
			<-acks
			return []string{`{"id":2,"publish":{}}`}
		}
		return []string{connected}
	})
	o := newWebOutlet(c)
	for range 2 {
		if err := o.send(t.Context(), "r", []byte(`"x"`)); err != nil {
			t.Fatal(err)
		}
	}
	acks <- struct{}{}
	short, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := o.Flush(short); err != context.DeadlineExceeded {
		t.Errorf("with an ack missing: %v", err)
	}
	acks <- struct{}{}
	if err := o.Flush(t.Context()); err != nil {
		t.Error(err)
	}
	if err := o.send(t.Context(), "r", []byte(`"x"`)); err != nil {
		t.Fatal(err)
	}
	o.Close()
	close(acks)
	if err := o.Flush(t.Context()); err == nil {
		t.Error("Flush succeeded after the end of the connection")
	}
}

package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

// webClient is a WebSocket that speaks Centrifugo's client protocol, in JSON. It does little more
// than to read, because it shares the machine with the servers. One goroutine may read, and
// another may send.
type webClient struct {
	ws    *websocket.Conn
	frame bytes.Buffer  // the last one that was read
	ready chan struct{} // closed when idle has ended
	err   error         // of idle, set before that

	mu sync.Mutex // held while something is written
}

// webReply is what the client reads of a reply without messages. A ping is an empty one.
type webReply struct {
	ID    uint32
	Error *struct {
		Code    uint32
		Message string
	}
	Push *struct{ Unsubscribe, Disconnect *webEnd }
}

type webEnd struct {
	Code   uint32
	Reason string
}

// dialWeb connects to the web listener of a node.
func (t *Target) dialWeb(ctx context.Context, node string) (*webClient, error) {
	dialer := websocket.Dialer{TLSClientConfig: t.tls, NetDialContext: t.dialTCP}
	ws, _, err := dialer.DialContext(ctx, "wss://"+t.web[t.place(node)]+"/connection/websocket", nil)
	if err != nil {
		return nil, fmt.Errorf("connect to the web listener of %s: %w", node, err)
	}
	c := &webClient{ws: ws, ready: make(chan struct{})}
	if err := c.begin(t.token); err != nil {
		return nil, errors.Join(fmt.Errorf("connect to the web listener of %s: %w", node, err), ws.Close())
	}
	go c.idle()
	return c, nil
}

func (c *webClient) begin(token string) error {
	c.ws.SetReadDeadline(time.Now().Add(patience))
	defer c.ws.SetReadDeadline(time.Time{})
	if err := c.write(`{"id":1,"connect":{"token":%q}}`, token); err != nil {
		return err
	}
	if err := c.next(); err != nil {
		return err
	}
	_, err := c.control(c.frame.Bytes())
	return err
}

// idle answers pings until something else comes, which is left in frame for replies. It may take a
// minute until thousands of clients are connected and the first of them subscribes.
func (c *webClient) idle() {
	defer close(c.ready)
	for {
		if c.err = c.next(); c.err != nil || string(bytes.TrimSpace(c.frame.Bytes())) != "{}" {
			return
		}
		if c.err = c.write("{}"); c.err != nil {
			return
		}
	}
}

// next reads the next frame.
func (c *webClient) next() error {
	_, r, err := c.ws.NextReader()
	if err != nil {
		return err
	}
	c.frame.Reset()
	_, err = c.frame.ReadFrom(r)
	return err
}

func (c *webClient) write(format string, args ...any) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ws.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, format, args...))
}

// replies yields the lines that the server sends, one reply each. They are valid until the next one.
// An error is the last thing that it yields.
func (c *webClient) replies(yield func([]byte, error) bool) {
	<-c.ready
	for err := c.err; ; err = c.next() {
		if err != nil {
			yield(nil, err)
			return
		}
		for line := range bytes.Lines(c.frame.Bytes()) {
			if !yield(line, nil) {
				return
			}
		}
	}
}

// messages implements inlet. The protocol calls it a recovery from the beginning: old messages
// come in the reply to the subscribe command, or after it.
func (c *webClient) messages(_ context.Context, room string) iter.Seq2[header, error] {
	return func(yield func(header, error) bool) {
		if err := c.write(`{"id":2,"subscribe":{"channel":%q,"recover":true}}`, room); err != nil {
			yield(header{}, err)
			return
		}
		payload := []byte(`"data":"`)
		for line, err := range c.replies {
			if err != nil {
				yield(header{}, err)
				return
			}
			_, rest, found := bytes.Cut(line, payload)
			if !found {
				if _, err := c.control(line); err != nil {
					yield(header{}, err)
					return
				}
			}
			for found {
				h, err := parseHeaderText(rest)
				if !yield(h, err) || err != nil {
					return
				}
				_, rest, found = bytes.Cut(rest, payload)
			}
		}
	}
}

// control reads a reply without messages, and answers a ping.
func (c *webClient) control(line []byte) (r webReply, err error) {
	if err := json.Unmarshal(line, &r); err != nil {
		return r, fmt.Errorf("cannot read the reply %.200q: %w", line, err)
	}
	switch {
	case r.Error != nil:
		return r, fmt.Errorf("error %d: %s", r.Error.Code, r.Error.Message)
	case r.Push != nil && r.Push.Unsubscribe != nil:
		return r, fmt.Errorf("unsubscribed with code %d: %s", r.Push.Unsubscribe.Code, r.Push.Unsubscribe.Reason)
	case r.Push != nil && r.Push.Disconnect != nil:
		return r, fmt.Errorf("disconnected with code %d: %s", r.Push.Disconnect.Code, r.Push.Disconnect.Reason)
	case r.ID == 0 && r.Push == nil:
		return r, c.write("{}")
	}
	return r, nil
}

func (c *webClient) Close() error {
	err := c.ws.Close()
	<-c.ready
	return err
}

// webOutlet publishes over a WebSocket.
type webOutlet struct {
	client   *webClient
	unacked  chan struct{} // a token for each message without an ack
	ended    chan struct{} // closed when nothing more is read
	endedFor error         // why; set before that
}

func newWebOutlet(c *webClient) *webOutlet {
	o := &webOutlet{client: c, unacked: make(chan struct{}, 4096), ended: make(chan struct{})}
	go func() {
		defer close(o.ended)
		o.endedFor = o.read()
	}()
	return o
}

func (o *webOutlet) read() error {
	for line, err := range o.client.replies {
		if err != nil {
			return err
		}
		r, err := o.client.control(line)
		if err != nil {
			return err
		}
		if r.ID != 0 {
			<-o.unacked
		}
	}
	return nil
}

func (o *webOutlet) send(ctx context.Context, room string, payload []byte) error {
	select {
	case o.unacked <- struct{}{}:
		return o.client.write(`{"id":2,"publish":{"channel":%q,"data":%s}}`, room, payload)
	case <-o.ended:
		return o.endedFor
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Flush returns when everything is acked. It is called only between two rounds, so it may look now
// and then.
func (o *webOutlet) Flush(ctx context.Context) error {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for len(o.unacked) > 0 {
		select {
		case <-tick.C:
		case <-o.ended:
			return o.endedFor
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (o *webOutlet) Close() error {
	err := o.client.Close()
	<-o.ended
	return err
}

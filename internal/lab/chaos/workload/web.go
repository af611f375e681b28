package workload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/gorilla/websocket"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
)

// webTimeout is how long a web client waits for a node before it connects to another one.
const webTimeout = 3 * time.Second

// webConn is a WebSocket that speaks the JSON form of Centrifugo's client protocol.
type webConn struct {
	node    string
	ws      *websocket.Conn
	stop    func() bool
	lastID  int
	pending [][]byte // replies that have arrived but have not been returned yet
}

// webReply holds the parts of a reply or push that the clients use.
type webReply struct {
	ID    int
	Error *struct {
		Code    int
		Message string
	}
	Subscribe struct {
		Epoch  string
		Offset uint64
	}
	RPC struct {
		Data struct {
			Seq       uint64
			Time      time.Time
			Duplicate bool
		}
	}
	Push struct {
		Channel string
		Pub     *struct {
			Offset uint64
			Data   json.RawMessage
		}
		Unsubscribe *struct{}
	}
}

type object = map[string]any

// connectWeb connects to a random node. The connection is closed when ctx ends.
func (l *Load) connectWeb(ctx context.Context, rng *rand.Rand) (*webConn, error) {
	node := l.cluster.Nodes[rng.IntN(len(l.cluster.Nodes))]
	dialing, cancel := context.WithTimeout(ctx, webTimeout)
	defer cancel()
	ws, err := l.cluster.DialWeb(dialing, node)
	if err != nil {
		return nil, err
	}
	c := &webConn{node: node, ws: ws, stop: context.AfterFunc(ctx, func() { ws.Close() })}
	if _, err := c.call("connect", object{"token": l.cluster.WebToken}); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *webConn) close() {
	c.stop()
	c.ws.Close()
}

// send sends a command and returns its id.
func (c *webConn) send(method string, params object) (int, error) {
	c.lastID++
	return c.lastID, c.ws.WriteJSON(object{"id": c.lastID, method: params})
}

// call sends a command and returns its reply. The connection must have no subscriptions.
func (c *webConn) call(method string, params object) (webReply, error) {
	if _, err := c.send(method, params); err != nil {
		return webReply{}, err
	}
	return c.next()
}

// next returns the next reply or push, and answers any pings before it. A reply with an error is returned as an error.
func (c *webConn) next() (reply webReply, err error) {
	for {
		if len(c.pending) == 0 {
			c.ws.SetReadDeadline(time.Now().Add(webTimeout))
			_, message, err := c.ws.ReadMessage()
			if err != nil {
				return reply, err
			}
			c.pending = bytes.Split(bytes.TrimSpace(message), []byte("\n"))
		}
		line := c.pending[0]
		c.pending = c.pending[1:]
		if string(line) == "{}" {
			if err := c.ws.WriteMessage(websocket.TextMessage, line); err != nil {
				return reply, err
			}
			continue
		}
		if err = json.Unmarshal(line, &reply); err == nil && reply.Error != nil {
			err = fmt.Errorf("error %d: %s", reply.Error.Code, reply.Error.Message)
		}
		return reply, err
	}
}

// webPublisher publishes one message at a time. After any failure it reconnects and retries the message with the same
// message ID, so the message must be stored exactly once.
type webPublisher struct {
	load    *Load
	process history.Process
	rng     *rand.Rand
	conn    *webConn // nil while disconnected
}

func (p *webPublisher) run(ctx, publishing context.Context) {
	defer p.disconnect()
	for n := uint64(1); wait(publishing, p.load.cfg.WebEvery) == nil; n++ {
		room, id := p.load.Rooms[p.rng.IntN(len(p.load.Rooms))], history.ID(p.process, n)
		p.load.rec.publishing(p.process, room, id)
		receipt, err := p.try(ctx, room, id)
		for err != nil && publishing.Err() == nil {
			p.disconnect()
			_ = wait(publishing, again)
			receipt, err = p.try(ctx, room, id)
		}
		if err != nil {
			err = fmt.Errorf("%w: %w", client.ErrOutcomeUnknown, err)
		} else {
			p.load.webAcked.Add(1)
		}
		p.load.rec.published(p.process, room, id, receipt, err)
	}
}

func (p *webPublisher) try(ctx context.Context, room, id string) (_ client.Receipt, err error) {
	if p.conn == nil {
		if p.conn, err = p.load.connectWeb(ctx, p.rng); err != nil {
			return client.Receipt{}, err
		}
	}
	reply, err := p.conn.call("rpc", object{"method": "publish", "data": object{"room": room, "id": id, "data": string(payloadOf(id))}})
	r := reply.RPC.Data
	return client.Receipt{Seq: r.Seq, Time: r.Time, Duplicate: r.Duplicate}, err
}

func (p *webPublisher) disconnect() {
	if p.conn != nil {
		p.conn.close()
		p.conn = nil
	}
}

// webReader follows all rooms on one connection. After any failure it reconnects and asks to recover what it has missed.
type webReader struct {
	load      *Load
	rng       *rand.Rand
	positions map[string]webPosition // by room
}

type webPosition struct {
	epoch  string
	offset uint64
}

func (r *webReader) run(ctx context.Context) {
	for wait(ctx, again) == nil {
		conn, err := r.load.connectWeb(ctx, r.rng)
		if err != nil {
			continue
		}
		subs := map[string]*sub{}
		err = r.follow(conn, subs)
		for _, s := range subs {
			s.end(err)
		}
		conn.close()
	}
}

// follow reads until the connection or a subscription fails. It adds the subscriptions that it records to subs.
func (r *webReader) follow(conn *webConn, subs map[string]*sub) error {
	requested := map[int]string{}
	for _, room := range r.load.Rooms {
		at := r.positions[room]
		id, err := conn.send("subscribe", object{"channel": room, "recover": true, "epoch": at.epoch, "offset": at.offset})
		if err != nil {
			return err
		}
		requested[id] = room
	}
	for {
		reply, err := conn.next()
		switch push := reply.Push; {
		case err != nil:
			return err
		case reply.ID != 0:
			room := requested[reply.ID]
			subs[room] = r.subscribed(room, conn.node, webPosition{reply.Subscribe.Epoch, reply.Subscribe.Offset})
		case push.Unsubscribe != nil:
			return errors.New("unsubscribed by the server")
		case push.Pub != nil:
			r.load.webRead.Add(1)
			subs[push.Channel].got(client.Message{Seq: push.Pub.Offset, Payload: push.Pub.Data})
			r.positions[push.Channel] = webPosition{r.positions[push.Channel].epoch, push.Pub.Offset}
		}
	}
}

// subscribed records a subscription that the server started after the given position. If that position is ahead of the
// reader's own, the server is claiming that retention has removed the next message. The claim is recorded as a gap so that
// the checker can verify it.
func (r *webReader) subscribed(room, node string, at webPosition) *sub {
	own := r.positions[room].offset
	if at.offset > own {
		s := r.load.rec.subscribing("web", room, node, place{after: own})
		s.got(client.Message{Gap: &client.Gap{From: own + 1, To: own + 1, Reason: client.ReasonTrimmed}})
		s.end(nil)
	}
	at.offset = max(at.offset, own)
	r.positions[room] = at
	return r.load.rec.subscribing("web", room, node, place{after: at.offset})
}

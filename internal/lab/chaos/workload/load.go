// Package workload runs the clients of a chaos run or a simulation, and records what they see as a history for package
// check. There are several kinds of client:
//
//	publishers      publish to all rooms with the SDK, and request each room's head (its last seq)
//	readers         follow all rooms from the beginning with the SDK, on any available node
//	witnesses       follow all rooms frame by frame; each node has one witness
//	seekers         keep opening new subscriptions
//	web publishers  publish over WebSocket, and retry with a message ID
//	web readers     follow all rooms over WebSocket, and recover after a reconnect
package workload

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/client"
)

// Cluster describes how to reach the cluster under test.
type Cluster struct {
	Nodes []string // including those that may join later
	Token string
	TLS   *tls.Config

	// Dial connects an SDK client with the given name, preferably to the given node.
	Dial func(ctx context.Context, name, node string) (*client.Client, error)
	// DialQUIC opens a bare QUIC connection to a node.
	DialQUIC func(ctx context.Context, node string, tlsConf *tls.Config, conf *quic.Config) (*quic.Conn, error)

	// DialWeb opens a WebSocket to a node, and WebToken authenticates it. Only web clients need them.
	DialWeb  func(ctx context.Context, node string) (*websocket.Conn, error)
	WebToken string
}

// Config describes the load.
type Config struct {
	Seed       uint64
	Rooms      int
	Publishers int
	Readers    int
	Seekers    int
	WebClients int // the number of web publishers, and also of web readers

	Rate      float64       // messages per second from all SDK publishers together
	WebEvery  time.Duration // the interval between a web publisher's messages
	HeadEvery time.Duration // the interval between a publisher's head requests
	SeekEvery time.Duration // the interval between a seeker's subscriptions
}

// Load is the set of running clients.
type Load struct {
	Rooms []string

	cluster Cluster
	cfg     Config
	rec     *Recorder

	witnesses      []*witness
	writeClients   []*client.Client
	readClients    []*client.Client
	stopPublishing context.CancelFunc
	publishers     sync.WaitGroup
	stopReading    context.CancelFunc
	readers        sync.WaitGroup

	webAcked, webRead atomic.Int64 // messages
}

// Start connects all clients and starts their work. The caller must close the Load, even after an error.
func Start(ctx context.Context, c Cluster, rec *Recorder, cfg Config) (*Load, error) {
	publishing, stopPublishing := context.WithCancel(ctx)
	reading, stopReading := context.WithCancel(ctx)
	l := &Load{cluster: c, cfg: cfg, rec: rec, stopPublishing: stopPublishing, stopReading: stopReading}
	for i := range cfg.Rooms {
		l.Rooms = append(l.Rooms, fmt.Sprintf("room/%d", i+1))
	}
	for _, node := range c.Nodes {
		w := &witness{load: l, node: node, last: map[string]uint64{}}
		l.witnesses = append(l.witnesses, w)
		l.readers.Go(func() { w.run(reading) })
	}
	for i := range cfg.Readers {
		node := c.Nodes[i%len(c.Nodes)]
		cl, err := c.Dial(ctx, "chaos", node)
		if err != nil {
			return l, err
		}
		l.readClients = append(l.readClients, cl)
		r := &reader{load: l, node: node, client: cl}
		l.readers.Go(func() { r.run(reading) })
	}
	for i := range cfg.Publishers {
		cl, err := c.Dial(ctx, "chaos", c.Nodes[i%len(c.Nodes)])
		if err != nil {
			return l, err
		}
		l.writeClients = append(l.writeClients, cl)
		p := &publisher{
			load: l, process: rec.newProcess(), rng: l.stream(200 + i), client: cl,
			every: time.Duration(float64(time.Second) * float64(cfg.Publishers) / cfg.Rate),
		}
		l.publishers.Go(func() { p.run(ctx, publishing) })
		h := &header{load: l, process: p.process, rng: l.stream(100 + i), client: cl}
		l.publishers.Go(func() { h.run(ctx, publishing) })
	}
	for i := range cfg.Seekers {
		s := &seeker{load: l, rng: l.stream(300 + i)}
		l.readers.Go(func() { s.run(reading) })
	}
	for i := range cfg.WebClients {
		p := &webPublisher{load: l, process: rec.newProcess(), rng: l.stream(400 + i)}
		l.publishers.Go(func() { p.run(ctx, publishing) })
		r := &webReader{load: l, rng: l.stream(500 + i), positions: map[string]webPosition{}}
		l.readers.Go(func() { r.run(reading) })
	}
	l.readers.Go(func() { rec.flush(reading) })
	return l, nil
}

// stream returns an independent source of random numbers.
func (l *Load) stream(n int) *rand.Rand { return rand.New(rand.NewPCG(l.cfg.Seed, uint64(n))) }

// WebMessages returns the number of acknowledged web publishes and the number of messages that web clients have read.
func (l *Load) WebMessages() (acked, read int64) { return l.webAcked.Load(), l.webRead.Load() }

// StopPublishing stops the publishers and waits until each publish has an outcome. It then closes their clients, which
// ends the publishes whose outcome nobody waits for.
func (l *Load) StopPublishing() {
	l.stopPublishing()
	l.publishers.Wait()
	for _, c := range l.writeClients {
		c.Close()
	}
}

// Close stops all clients. It may be called more than once.
func (l *Load) Close() {
	l.StopPublishing()
	l.stopReading()
	l.readers.Wait()
	for _, c := range l.readClients {
		c.Close()
	}
}

// wait waits for d. It returns the context's error if ctx ends first.
func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

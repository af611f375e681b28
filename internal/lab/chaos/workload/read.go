package workload

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
)

// reader follows all rooms from their start with one client of the SDK, which continues on
// any node that works.
type reader struct {
	load   *Load
	node   string // where it connects first
	client *client.Client
}

func (r *reader) run(ctx context.Context) {
	var rooms sync.WaitGroup
	for _, room := range r.load.Rooms {
		rooms.Go(func() { r.follow(ctx, room) })
	}
	rooms.Wait()
}

// follow reads a room until ctx ends. If the subscription ends with another error, follow records
// it and continues after the last message.
func (r *reader) follow(ctx context.Context, room string) {
	for after := uint64(0); ctx.Err() == nil; {
		s := r.load.rec.subscribing("sdk", room, r.node, place{after: after})
		for m, err := range r.client.Subscribe(ctx, room, client.After(after)) {
			if err != nil {
				s.end(err)
				break
			}
			s.got(m)
			after = m.Seq
		}
		s.end(ctx.Err())
		_ = wait(ctx, again)
	}
}

// seeker keeps opening subscriptions at any node, on behalf of the publisher that received the last
// ack. They begin after its message or from now on. The answer of a replica then depends on how
// much it knows.
type seeker struct {
	load *Load
	rng  *rand.Rand
}

const seekFor = 300 * time.Millisecond

func (s *seeker) run(ctx context.Context) {
	clients := map[string]*client.Client{}
	defer func() {
		for _, c := range clients {
			c.Close()
		}
	}()
	for wait(ctx, s.load.cfg.SeekEvery) == nil {
		node := s.load.cluster.Nodes[s.rng.IntN(len(s.load.cluster.Nodes))]
		if clients[node] == nil {
			c, err := s.load.cluster.Dial(ctx, "seeker", node)
			if err != nil {
				continue // the node is down; or all are, if the SDK can reach none
			}
			clients[node] = c
		}
		s.seek(ctx, clients[node], node, s.load.Rooms[s.rng.IntN(len(s.load.Rooms))])
		if s.rng.IntN(8) == 0 { // the next client begins at the seeker's node again
			clients[node].Close()
			delete(clients, node)
		}
	}
}

// seek subscribes once.
func (s *seeker) seek(ctx context.Context, c *client.Client, node, room string) {
	ctx, cancel := context.WithTimeout(ctx, seekFor)
	defer cancel()
	last := s.load.rec.lastAck(room)
	at, option := place{now: true, whose: last.process}, client.FromNow()
	if s.rng.IntN(3) > 0 {
		at, option = place{after: last.seq, whose: last.process}, client.After(last.seq)
	}
	sub := s.load.rec.subscribing("seeker", room, node, at)
	for m, err := range c.Subscribe(ctx, room, option) {
		if err != nil {
			sub.end(err)
			return
		}
		if sub.got(m); s.rng.IntN(20) == 0 {
			break
		}
	}
	sub.end(nil)
}

// header repeatedly asks leaders for the heads of rooms, as the client of a publisher.
type header struct {
	load    *Load
	process history.Process
	rng     *rand.Rand
	client  *client.Client
}

func (h *header) run(ctx, publishing context.Context) {
	tick := time.NewTicker(h.load.cfg.HeadEvery)
	defer tick.Stop()
	for publishing.Err() == nil {
		select {
		case <-tick.C:
		case <-publishing.Done():
			return
		}
		room := h.load.Rooms[h.rng.IntN(len(h.load.Rooms))]
		h.load.rec.asking(h.process, room)
		ask, cancel := context.WithTimeout(ctx, publishPatience)
		info, err := h.client.Room(ask, room)
		cancel()
		h.load.rec.told(h.process, room, info, err)
	}
}

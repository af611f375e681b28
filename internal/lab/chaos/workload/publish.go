package workload

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
)

// publisher publishes its own messages at a fixed rate, each once. If an ack is lost, the SDK
// retries, so each message has one outcome.
type publisher struct {
	load    *Load
	process history.Process
	rng     *rand.Rand
	every   time.Duration

	client *client.Client
	number uint64 // of publishes so far
	open   sync.WaitGroup
}

// The time limit of most publishes is longer than any fault. Some publishes give up early, and may
// or may not leave their message in the log.
const (
	publishPatience = 60 * time.Second
	publishHurry    = 400 * time.Millisecond
	hurried         = 10 // one publish in this many gives up early
)

// run publishes until publishing ends, and then waits for the open publishes.
func (p *publisher) run(ctx, publishing context.Context) {
	defer p.open.Wait()
	tick := time.NewTicker(p.every)
	defer tick.Stop()
	for publishing.Err() == nil {
		select {
		case <-tick.C:
			p.publish(ctx, p.load.Rooms[p.rng.IntN(len(p.load.Rooms))])
		case <-publishing.Done():
		}
	}
}

func (p *publisher) publish(ctx context.Context, room string) {
	p.number++
	id := history.ID(p.process, p.number)
	patience := publishPatience
	if p.rng.IntN(hurried) == 0 {
		patience = publishHurry
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	rec := p.load.rec
	rec.publishing(p.process, room, id)
	pending, err := p.client.PublishAsync(ctx, room, payloadOf(id))
	if err != nil {
		cancel()
		rec.published(p.process, room, id, client.Receipt{}, err)
		return
	}
	p.open.Go(func() {
		defer cancel()
		receipt, err := pending.Wait(context.WithoutCancel(ctx)) // ends with the context of the publish
		rec.published(p.process, room, id, receipt, err)
	})
}

// FillerSize is the number of bytes that follow the id in each message.
const FillerSize = 1 << 10

// payloadOf returns an id followed by filler.
func payloadOf(id string) []byte { return []byte(id + " " + wholeFiller) }

// idOf returns the id in a payload. One whose filler has changed gets an id that nobody has published.
func idOf(payload []byte) string {
	id, rest, _ := strings.Cut(strings.Trim(string(payload), `"`), " ") // Web clients publish JSON strings.
	if rest != wholeFiller {
		return id + " damaged"
	}
	return id
}

var wholeFiller = strings.Repeat(".", FillerSize)

package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
	"github.com/roomlog/roomlog/internal/lab/faultnet"
	"github.com/roomlog/roomlog/transport/admin"
)

// strikeSlowLink returns a node that lacks some MiB. Until it has caught up, the links between
// nodes have little more capacity than the publishes need. So a single request with all the missing
// data would take seconds.
func strikeSlowLink(ctx context.Context, e *episode) (took int, err error) {
	node := e.one()
	e.began(node)
	e.Stop(node)
	if err := firstOf(e.publishLarge(ctx), wait(ctx, e.hold/2)); err != nil {
		return 0, err
	}
	rate := int64(e.run.opts.Rate*workload.FillerSize) + 500<<10 + e.rng.Int64N(500<<10)
	slow := e.Net.Inject(faultnet.Fault{From: e.names, To: e.names, Rate: rate, Delay: e.upTo(30 * time.Millisecond)})
	defer slow.Off()
	began := time.Now()
	err = firstOf(e.start(node), e.catchesUp(ctx, node))
	e.cost = fmt.Sprintf("%s lacked %d MiB: %.1f s over links of %d KiB/s", node, large*largeCount>>20, time.Since(began).Seconds(), rate>>10)
	return slow.Count(), err
}

// The messages of publishLarge.
const (
	large      = 64 << 10 // bytes in each message
	largeCount = 48
)

// publishLarge publishes large messages to one room, all at once, so that few entries hold them.
func (e *episode) publishLarge(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	c, err := e.dial(ctx, "large", e.one())
	if err != nil {
		return stuck(err)
	}
	defer c.Close()
	room, payload := e.roomIn(e.rng.IntN(e.partitions)), make([]byte, large)
	var pending []*client.Pending
	for range largeCount {
		p, err := c.PublishAsync(ctx, room, payload)
		if err != nil {
			return stuck(err)
		}
		pending = append(pending, p)
	}
	for _, p := range pending {
		if _, err := p.Wait(ctx); err != nil {
			return stuck(err)
		}
	}
	return nil
}

// catchesUp waits until a node has everything that another one had at the start.
func (e *episode) catchesUp(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	var had map[int]admin.PartitionStatus
	for wait(ctx, 100*time.Millisecond) == nil {
		if len(had) < e.partitions {
			had = e.replicasOf(ctx, e.others(node))
		}
		now, err := e.replicas(ctx, node)
		whole := e.changes != nil || len(now) == e.partitions
		lacks := func(p admin.PartitionStatus) bool { return p.Last < had[p.Partition].Last }
		if err == nil && whole && len(had) == e.partitions && !slices.ContainsFunc(now, lacks) {
			return nil
		}
	}
	return stuck(fmt.Errorf("%s has not caught up over slow links", node))
}

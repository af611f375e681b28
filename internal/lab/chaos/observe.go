package chaos

import (
	"context"
	"sync"
	"time"
)

const observeEvery = 200 * time.Millisecond

// observe records what each node reports about leaders, until ctx ends.
func (r *run) observe(ctx context.Context) {
	var nodes sync.WaitGroup
	for _, n := range r.cluster.Names() {
		nodes.Go(func() { r.observeOne(ctx, n) })
	}
	nodes.Wait()
}

// observeOne records every answer in which the node claims to lead, and other answers when
// they change.
func (r *run) observeOne(ctx context.Context, node string) {
	type view struct {
		term   uint64
		leader string
	}
	last := map[int]view{}
	for wait(ctx, observeEvery) == nil {
		all, _ := r.cluster.replicas(ctx, node) // the node may be down
		for _, replica := range all {
			now := view{replica.Term, replica.Leader}
			if now.leader == node || last[replica.Partition] != now {
				r.rec.Leader(node, replica)
			}
			last[replica.Partition] = now
		}
	}
}

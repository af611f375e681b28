package workload

import (
	"context"
	"fmt"
	"time"

	"github.com/roomlog/roomlog/client"
)

// Heads returns the first and last seq of every room.
func (l *Load) Heads(ctx context.Context) (map[string]client.RoomInfo, error) {
	c, err := l.cluster.Dial(ctx, "operator", l.cluster.Nodes[0])
	if err != nil {
		return nil, err
	}
	defer c.Close()
	heads := map[string]client.RoomInfo{}
	for _, room := range l.Rooms {
		if heads[room], err = c.Room(ctx, room); err != nil {
			return nil, fmt.Errorf("head of %s after all faults: %w", room, err)
		}
	}
	return heads, nil
}

// Finish waits for the readers to reach the heads and closes the Load. It then reads every room from each node that
// holds it, and records the result. Each of these steps may take up to timeout. If a node does not deliver a room in
// time, that is an anomaly in the history, not an error.
func (l *Load) Finish(ctx context.Context, heads map[string]client.RoomInfo, holds func(node, room string) bool, timeout time.Duration) error {
	l.waitForReaders(ctx, heads, holds, timeout)
	l.Close()
	for _, w := range l.witnesses {
		for _, room := range l.Rooms {
			if !holds(w.node, room) {
				continue
			}
			if l.readWhole(ctx, w, room, heads[room].Last, timeout); ctx.Err() != nil {
				return ctx.Err()
			}
		}
	}
	return nil
}

func (l *Load) waitForReaders(ctx context.Context, heads map[string]client.RoomInfo, holds func(node, room string) bool, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, w := range l.witnesses {
		for _, room := range l.Rooms {
			for holds(w.node, room) && w.lastOf(room) < heads[room].Last && wait(ctx, pollTime) == nil {
			}
		}
	}
	_ = wait(ctx, time.Second) // The other readers are about as fast as the witnesses.
}

func (l *Load) readWhole(ctx context.Context, w *witness, room string, last uint64, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p := l.rec.askingWhole(room, w.node)
	for {
		all, err := w.whole(ctx, room, last)
		if err == nil {
			l.rec.whole(p, room, w.node, all)
			return
		}
		if wait(ctx, again) != nil {
			l.rec.notWhole(p, room, w.node, err)
			return
		}
	}
}

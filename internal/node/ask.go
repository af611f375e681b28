package node

import (
	"context"
	"time"

	"github.com/roomlog/roomlog/transport/peer"
)

// quickAnswer is the time that a nearby node has to tell what it knows of a group.
const quickAnswer = 50 * time.Millisecond

// askState asks another node about a group. It is for callers in a hurry, who can do without the answer: a distant
// node never answers in time.
func (n *Node) askState(ctx context.Context, name string, group uint32) (peer.State, error) {
	ctx, cancel := context.WithTimeout(ctx, quickAnswer)
	defer cancel()
	return n.network.Ask(ctx, name, group)
}

// askDistantState is like askState, but allows for the way to the node and back.
func (n *Node) askDistantState(ctx context.Context, name string, group uint32) (peer.State, error) {
	ctx, cancel := context.WithTimeout(ctx, n.askLimit(name, 1))
	defer cancel()
	return n.network.Ask(ctx, name, group)
}

// askLimit is how long to wait for a quick answer that takes some round trips to a node. It allows for one more,
// since the measured round trip is the shortest of the last ones.
func (n *Node) askLimit(name string, trips int) time.Duration {
	p, _ := n.network.StatusOf(name)
	return quickAnswer + time.Duration(trips+1)*time.Duration(p.RTTMs*float64(time.Millisecond))
}

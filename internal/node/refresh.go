package node

import (
	"context"
	"sync"

	"github.com/roomlog/roomlog/internal/control"
)

// A node normally learns the members from the leader of the control group. That fails if the leader joined while the
// node was down, because the node refuses a link from a member that it does not know. So after every refreshAfter
// failed reports in a row, the node asks its other peers for their state.
const refreshAfter = 3

// refreshState adopts the newest state of the control group that a linked node knows.
func (n *Node) refreshState() {
	ctx, cancel := context.WithTimeout(n.ctx, reportLimit)
	defer cancel()
	version := n.state().Version
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, p := range n.network.Status() {
		if !p.Alive {
			continue
		}
		asking.Go(func() {
			var newer *control.State
			if err := n.questions.post(ctx, p.Node, "/state", version, &newer); err != nil || newer == nil {
				return // Earlier versions do not know this request.
			}
			if err := n.adopt(newer); err != nil {
				n.fail(err)
			}
		})
	}
}

// stateAfter returns this node's state of the control group if it is newer than the given version, and nil otherwise.
func (n *Node) stateAfter(_ context.Context, version uint64) (*control.State, error) {
	if s := n.state(); s != nil && s.Version > version {
		return s, nil
	}
	return nil, nil
}

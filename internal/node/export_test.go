package node

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/raftlog"
)

const ControlGroup = controlGroup

func (n *Node) Group(id uint32) *raftlog.Group { return n.group(id) }

// LateClear prepares the first request of an invitation and returns a function that sends it.
func (n *Node) LateClear(ctx context.Context, group uint32, to string) (send func() error, err error) {
	end, err := n.group(group).Invite(ctx, to)
	inv := invitation{Group: group, Leader: n.cfg.Name, End: end, State: n.state()}
	return func() error { return n.questions.post(ctx, to, "/clear", inv, nil) }, err
}

// ClearWithNews answers the first request of an invitation that brings a newer state of the cluster.
// It reports whether the node took that state.
func (n *Node) ClearWithNews(ctx context.Context) (taken bool, err error) {
	news := *n.state()
	news.Version++
	err = n.clearInvited(ctx, invitation{State: &news})
	return n.state().Version == news.Version, err
}

// AskOlder asks a node as if it had an earlier version.
func (n *Node) AskOlder(ctx context.Context, node string) (overview.Part, error) {
	for _, p := range n.network.Status() {
		var told info
		if json.Unmarshal(p.Info, &told); p.Node == node {
			return n.askOlder(ctx, node, told)
		}
	}
	return overview.Part{}, errors.New("no such node")
}

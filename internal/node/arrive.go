package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// invitation asks a node to open a replica of a group, which its leader is about to add.
type invitation struct {
	Group  uint32         `json:"group"`
	Leader string         `json:"leader"`
	End    raftlog.End    `json:"end"`
	Bytes  int64          `json:"bytes,omitempty"` // of the leader's replica
	State  *control.State `json:"state"`           // of the control group, as far as the leader knows
}

// invite makes another node open an empty replica of a group that this node leads. That comes before
// the group adds it: Raft would leave a node that refuses its requests alone for up to 10 s.
func (n *Node) invite(ctx context.Context, g *raftlog.Group, id uint32, node string) error {
	inv := invitation{Group: id, Leader: n.cfg.Name, Bytes: g.Status().Bytes, State: n.state()}
	for _, path := range []string{"/clear", "/open"} { // what the node has left must be gone before the invitation that counts
		end, err := g.Invite(ctx, node)
		if err != nil {
			return err
		}
		inv.End = end
		if err := n.questions.post(ctx, node, path, inv, nil); err != nil {
			return err
		}
	}
	return nil
}

// clearInvited removes what this node has of a group. It is outdated: the group's leader has just confirmed
// that the node is no member.
func (n *Node) clearInvited(ctx context.Context, inv invitation) error {
	if inv.State == nil || inv.Group != controlGroup && int64(inv.Group) >= int64(n.replicas.Partitions()) {
		return fmt.Errorf("the invitation to group %s makes no sense", groupName(inv.Group))
	}
	if n.lives.get().Cluster == "" { // joinLate removes the replicas that this node has
		return fmt.Errorf("%s is still joining", n.cfg.Name)
	}
	defer n.control.opening.lock(inv.Group)()
	if err := n.ctx.Err(); err != nil { // the node may have unlocked its data directory
		return err
	}
	if err := n.adopt(inv.State); err != nil {
		return err
	}
	if err := cmp.Or(ctx.Err(), n.ctx.Err()); err != nil { // the leader has given up, and the node may have become a member since
		return err
	}
	if g := n.group(inv.Group); g != nil { // a request of an earlier leader may come late
		if m := g.Members(); m.Index > inv.End.Last && contains(n.cfg.Name, m.Voters, m.Nonvoters) {
			return fmt.Errorf("the invitation to group %s is outdated: %s has become a member since", groupName(inv.Group), n.cfg.Name)
		}
	}
	return n.drop(n.ctx, inv.Group)
}

// openInvited opens an empty replica.
func (n *Node) openInvited(ctx context.Context, inv invitation) error {
	defer n.control.opening.lock(inv.Group)()
	if err := cmp.Or(ctx.Err(), n.ctx.Err()); err != nil { // the leader has given up, and where its log ended is outdated
		return err
	}
	dir := n.controlDir()
	if inv.Group != controlGroup {
		dir = n.data.partition(int(inv.Group))
	}
	if n.group(inv.Group) != nil {
		return fmt.Errorf("group %s is open already", groupName(inv.Group))
	}
	if inv.Group != controlGroup {
		if err := n.expect(inv.Group, inv.Bytes); err != nil {
			return err
		}
	}
	if err := raftlog.Join(dir, n.stable, inv.Group, inv.Leader, inv.End); err != nil {
		return err
	}
	if inv.Group == controlGroup {
		return n.startControl(nil)
	}
	return n.openPartition(int(inv.Group))
}

// openHeld opens the replicas that this node has on disk, and removes those that are to be rebuilt:
// their groups notice, and bring them back like those of a new node.
func (n *Node) openHeld() error {
	errs := make([]error, n.cfg.Partitions)
	each(n.cfg.Partitions, func(id int) {
		dir := n.data.partition(id)
		if !onDisk(n.cfg.FS, dir) || slices.Contains(n.cfg.Rebuild, id) {
			return
		}
		if errs[id] = n.openPartition(id); errors.Is(errs[id], raftlog.ErrLeft) { // the node ended while it removed the replica
			errs[id] = raftlog.Leave(dir, n.stable, uint32(id))
		}
	})
	if err := errors.Join(n.withRequested(n.whatFailed(errs)), n.openControl()); err != nil || len(n.cfg.Rebuild) == 0 {
		return err
	}
	if err := n.askFirst(); err != nil {
		return err
	}
	for _, id := range n.cfg.Rebuild {
		if err := raftlog.Leave(n.data.partition(id), n.stable, uint32(id)); err != nil {
			return err
		}
	}
	return nil
}

// holds tells a group's leader whether this node has a replica.
func (n *Node) holds(group uint32) bool {
	defer n.control.opening.lock(group)()
	g := n.group(group)
	return g != nil && (group != controlGroup || g.Status().Fenced == "")
}

// lacks asks another node whether it has lost its replica of a group. Without an answer it has not.
func (n *Node) lacks(ctx context.Context, node string, group uint32) bool {
	ctx, cancel := context.WithTimeout(ctx, n.askLimit(node, 4)) // a new stream takes three: TCP, TLS and our handshake
	defer cancel()
	held := true
	err := n.questions.post(ctx, node, "/holds", group, &held)
	if err != nil {
		n.log.Debug("a node does not tell whether it has a replica", "of", node, "partition", groupName(group), "err", err)
	}
	return err == nil && !held
}

// onDisk reports whether a replica's folder has anything but unfinished files.
func onDisk(fsys vfs.FS, dir string) bool {
	names, err := fsys.List(dir)
	return err == nil && slices.ContainsFunc(names, func(name string) bool { return !vfs.IsAside(name) })
}

package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/raftlog"
)

// A replica that its group has removed closes, and its files go after Config.KeepLeft. Both need the word of
// the group's leader, who confirms that he leads and that the newest committed configuration lacks this
// node. The replica itself may only know an old one, and the control group only what was reported to it.
const (
	departLook  = 2 * time.Second
	retireLimit = 10 * time.Second // for readers, to leave a replica that closes
)

// membership asks the leader of a group whether a node belongs to it.
type membership struct {
	Group uint32 `json:"group"`
	Node  string `json:"node"`
}

// watchDepartures closes the replicas that have left this node, and removes their files later.
func (n *Node) watchDepartures() {
	every := time.NewTicker(departLook)
	defer every.Stop()
	closed := map[int]time.Time{} // since when replicas are closed, but not removed
	for {
		select {
		case <-every.C:
		case <-n.ctx.Done():
			return
		}
		if !n.managed() {
			continue
		}
		for id := range n.replicas.Partitions() {
			p, at := n.replicas.Get(id), closed[id]
			switch {
			case p != nil:
				delete(closed, id)
				if n.seemsRemoved(p) && n.hasLeft(uint32(id)) {
					n.closeLeft(id, p)
				}
			case at.IsZero():
				if onDisk(n.cfg.FS, n.data.partition(id)) {
					closed[id] = time.Now()
				}
			case (time.Since(at) >= cmp.Or(n.cfg.KeepLeft, time.Hour) || n.space.filling()) && n.hasLeft(uint32(id)):
				n.removeLeft(id)
				delete(closed, id)
			}
		}
	}
}

// seemsRemoved reports whether a replica has perhaps left its group: the group's log says so here, or the
// control group has heard it.
func (n *Node) seemsRemoved(p *partition.Partition) bool {
	m, s := p.Group().Members(), n.state()
	told := &s.Groups[p.ID()]
	if st := p.Group().Status(); st.Rebuilding {
		return unwanted(n.cfg.Name, st, s, p.ID())
	}
	return m.Index > 0 && !contains(n.cfg.Name, m.Voters, m.Nonvoters) || !contains(n.cfg.Name, told.Voters, told.Nonvoters)
}

// unwanted reports whether a replica that is still being copied is not to come any more. Its own log has old
// configurations. The group's leader adds it a moment after it was opened, but only if the configuration
// has not changed since, and the plan still wants it.
func unwanted(node string, st raftlog.Status, s *control.State, group int) bool {
	told := &s.Groups[group]
	return !contains(node, told.Voters, told.Nonvoters) && (told.Conf > uint64(st.Until) || !s.Keeps(group, node))
}

func contains(name string, lists ...[]string) bool {
	return slices.ContainsFunc(lists, func(list []string) bool { return slices.Contains(list, name) })
}

// hasLeft asks the group's leader whether this node belongs to the group. Without an answer it does.
func (n *Node) hasLeft(group uint32) bool {
	ctx, cancel := context.WithTimeout(n.ctx, askTimeout)
	defer cancel()
	leader := n.leads.of(group).node
	if leader == "" || leader == n.cfg.Name {
		return false
	}
	var member bool
	err := n.questions.post(ctx, leader, "/member", membership{group, n.cfg.Name}, &member)
	return err == nil && !member
}

// isMember answers hasLeft.
func (n *Node) isMember(ctx context.Context, q membership) (bool, error) {
	g := n.group(q.Group)
	if g == nil {
		return true, raftlog.ErrNotLeader
	}
	if err := g.Confirm(ctx); err != nil {
		return true, err
	}
	m := g.Members()
	if m.Index == 0 {
		return true, errors.New("the group's members are not known yet")
	}
	st := g.Status() // a replica just added is not in m yet
	return contains(q.Node, m.Voters, m.Nonvoters, st.Voters, st.Nonvoters), nil
}

// closeReplica sends the readers of a replica to other nodes and closes it.
func (n *Node) closeReplica(ctx context.Context, id int) error {
	p := n.replicas.Get(id)
	if p == nil {
		return nil
	}
	n.replicas.Set(id, nil)
	n.mapChanged()
	ctx, cancel := context.WithTimeout(ctx, retireLimit)
	defer cancel()
	p.Retire(ctx)
	return p.Close()
}

// left is called when a group's leader says that it has removed this node.
func (n *Node) left(group uint32) error {
	if p := n.replicas.Get(int(group)); p != nil && n.hasLeft(group) {
		n.tasks.Go(func() { n.closeLeft(int(group), p) })
	}
	return nil
}

func (n *Node) closeLeft(id int, p *partition.Partition) {
	defer n.control.opening.lock(uint32(id))()
	if n.replicas.Get(id) != p { // another one has come meanwhile
		return
	}
	n.log.Info("replica has left this node", "partition", id)
	if err := n.closeReplica(n.ctx, id); err != nil {
		n.log.Warn("closing a replica that has left failed", "partition", id, "err", err)
	}
}

func (n *Node) removeLeft(id int) {
	defer n.control.opening.lock(uint32(id))()
	if n.replicas.Get(id) != nil { // it has come back
		return
	}
	if err := raftlog.Leave(n.data.partition(id), n.stable, uint32(id)); err != nil {
		n.log.Warn("removing the files of a replica that has left failed", "partition", id, "err", err)
		return
	}
	n.log.Info("removed the files of a replica that has left this node", "partition", id)
}

// drop closes a group's replica, if it is open, and removes its files. The caller holds the group's lock.
func (n *Node) drop(ctx context.Context, group uint32) error {
	if group == controlGroup {
		if err := n.closeControl(); err != nil {
			return err
		}
		return raftlog.Leave(n.controlDir(), n.stable, group)
	}
	if err := n.closeReplica(ctx, int(group)); err != nil {
		return err
	}
	return raftlog.Leave(n.data.partition(int(group)), n.stable, group)
}

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// The control group is one more Raft group. Its state says who the members of the cluster are and
// where replicas should be (package control). Every member has a replica of it, and a few have a vote.
//
//	control.go   this node's replica, and what a new state changes here
//	found.go     the first state, made of a cluster whose members were fixed
//	join.go      how a new node becomes a member
//	look.go      the same for one that has waited to found a cluster
//	steer.go     what the leader of the control group does
//	report.go    what the leader of any group tells it, and the steps that it gets for an answer
//	arrive.go    a replica comes to this node
//	incoming.go  whether there is room for it
//	depart.go    a replica has left this node
//	operate.go   what operators can ask for

// controls is this node's part in the control group.
type controls struct {
	machine  *control.Machine
	group    atomic.Pointer[raftlog.Group] // nil until this node has a replica
	opening  groupLocks                    // held while a replica is opened or closed
	adopting sync.Mutex                    // held by adopt
	steerer  steerer
	incoming incoming
}

// groupLocks are a mutex for each Raft group.
type groupLocks struct {
	mu sync.Mutex
	by map[uint32]*sync.Mutex
}

func (l *groupLocks) lock(group uint32) (unlock func()) {
	l.mu.Lock()
	if l.by == nil {
		l.by = map[uint32]*sync.Mutex{}
	}
	m := l.by[group]
	if m == nil {
		m = &sync.Mutex{}
		l.by[group] = m
	}
	l.mu.Unlock()
	m.Lock()
	return m.Unlock
}

// errFixed: the members of this cluster cannot change yet.
var errFixed = errors.New("the members of this cluster are fixed: run roomlog cluster init first")

func (n *Node) controlDir() string { return controlFolder(n.data.path) }

func controlFolder(data string) string { return filepath.Join(data, "raft", "control") }

// openControl opens the control group's replica if this node has one.
func (n *Node) openControl() error {
	if !onDisk(n.cfg.FS, n.controlDir()) {
		return nil // the others will invite this node
	}
	err := n.startControl(nil)
	switch {
	case errors.Is(err, raftlog.ErrLeft): // the node ended while it removed the replica
		return raftlog.Leave(n.controlDir(), n.stable, controlGroup)
	case isDamage(err) && othersVote(n.cfg.Name, n.state()): // it has nothing that the others lack, and they make it anew
		n.log.Warn("the replica of the control group is damaged and is put aside: the others bring a new one", "err", err)
		aside := n.controlDir() + ".damaged"
		return errors.Join(vfs.RemoveAll(n.cfg.FS, aside), n.cfg.FS.Rename(n.controlDir(), aside))
	}
	return err
}

// othersVote reports whether the control group can go on without a node.
func othersVote(node string, s *control.State) bool {
	return slices.ContainsFunc(s.Control.Voters, func(voter string) bool { return voter != node })
}

// startControl opens the control group's replica. voters is nil unless this node founds the group.
func (n *Node) startControl(voters []string) error {
	n.control.machine.Reset() // it may have served a replica that this node had before
	cfg := n.groupConfig(controlGroup, n.controlDir())
	cfg.Voters, cfg.Machine = voters, n.control.machine
	cfg.SegmentBytes = controlSegment
	cfg.LeaderChanged, cfg.Logger = n.leaderChanged(controlGroup), n.log.With("partition", "control")
	g, err := raftlog.Open(cfg)
	if err != nil {
		if isDamage(err) {
			err = fmt.Errorf("%w; roomlog verify %s says what to do", err, n.data.path)
		}
		return fmt.Errorf("control group: %w", err)
	}
	n.control.group.Store(g)
	return nil
}

const (
	controlSegment = 4 << 20
	// controlEntries is how many entries the control group's log may have beyond its snapshot.
	controlEntries = 1000
)

// closeControl closes the control group's replica.
func (n *Node) closeControl() error {
	if g := n.control.group.Swap(nil); g != nil {
		return g.Close()
	}
	return nil
}

// watchControl follows the state of the control group.
func (n *Node) watchControl() {
	for {
		s, changed := n.control.machine.Watch()
		if err := n.adopt(s); err != nil {
			n.fail(err)
			return
		}
		if err := n.trimControl(); err != nil {
			n.log.Warn("the control group's log cannot be trimmed", "err", err)
		}
		select {
		case <-changed:
		case <-n.ctx.Done():
			return
		}
	}
}

// trimControl keeps the control group's log short.
func (n *Node) trimControl() error {
	g := n.control.group.Load()
	if g == nil {
		return nil
	}
	index, write := n.control.machine.Snapshot()
	if index < g.Status().SnapshotIndex+controlEntries {
		return nil
	}
	err := g.SaveSnapshot(index, func(w io.Writer) error { return write(w) })
	if err == nil {
		err = g.Trim(index)
	}
	if errors.Is(err, raftlog.ErrOvertaken) || errors.Is(err, raftlog.ErrNotYet) {
		return nil
	}
	return err
}

// adopt makes a state of the control group that of this node, unless it knows a newer one. An error
// means that this node does not belong to the cluster any more.
func (n *Node) adopt(s *control.State) error {
	n.control.adopting.Lock()
	defer n.control.adopting.Unlock()
	if old := n.state(); s.Version == 0 || old != nil && old.Version >= s.Version {
		return nil
	}
	if s.Dead[n.lives.get().Life] != "" {
		if err := n.noteRemoved(); err != nil {
			n.log.Warn("cannot save that this node was removed: it learns that again when it starts", "err", err)
		}
		return &RemovedError{Node: n.cfg.Name}
	}
	if err := n.saveState(s); err != nil {
		if !n.managed() {
			return err
		}
		n.log.Warn("cannot save who the members are: the node keeps an older state for its next start", "err", err) // the disk may be full
	}
	r := rosterOf(s, n.cfg.Reach)
	if _, here := r.members[n.cfg.Name]; !here {
		return fmt.Errorf("node %s was removed from the cluster", n.cfg.Name)
	}
	n.roster.Store(r)
	n.copies.SetRate(s.Policy.MoveRate)
	if err := n.network.SetMembers(r.members); err != nil {
		n.log.Warn("cannot link to the members", "err", err)
	}
	n.mapChanged()
	return nil
}

// saveState writes the state for the next start. The format comes last: a directory of that format without a list of
// members cannot be opened before others have told them.
func (n *Node) saveState(s *control.State) error {
	if err := writeMembers(n.cfg.FS, n.data.path, s); err != nil {
		return err
	}
	return n.data.upgrade(managedFormat)
}

// propose proposes a command to the control group, which this node must lead, and returns the
// version of the state after it. An error without a version says nothing about the command itself.
func (n *Node) propose(ctx context.Context, c control.Command) (version uint64, err error) {
	g := n.control.group.Load()
	if g == nil {
		return 0, raftlog.ErrNotLeader
	}
	result, err := g.Propose(c.Encode()).Wait(ctx)
	if err != nil {
		return 0, err
	}
	applied := result.(control.Applied)
	return applied.Version, applied.Err
}

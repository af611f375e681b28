package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog"
)

// Every second each node tells the leader of the control group what it leads, and gets the next step
// for each group as an answer. A step names the configuration that was reported. So a late answer, even
// of a control leader that has been deposed since, does nothing once the group has changed.
const (
	reportEvery = time.Second
	reportLimit = 2 * time.Second
	stepLimit   = 30 * time.Second
	stepRetry   = 50 * time.Millisecond // how long to wait after a step that is not currently possible
	youngNode   = time.Minute           // a node that started later gets no leaderships to even them out
)

// nodeState is what a node tells of itself.
type nodeState struct {
	Name   string `json:"name"`
	Full   bool   `json:"full,omitempty"`    // its disk has no room for further replicas
	NoLead bool   `json:"no_lead,omitempty"` // it should get no leaderships now
	Life   string `json:"life"`
	Peer   string `json:"peer"`
	Rack   string `json:"rack,omitempty"`
}

type report struct {
	Node   nodeState        `json:"node"`
	Groups []control.Report `json:"groups"` // those that the node leads
}

type groupStep struct {
	Group int          `json:"group"`
	Step  control.Step `json:"step"`
}

func (n *Node) nodeState() nodeState {
	return nodeState{
		Name: n.cfg.Name, Full: n.space.filling() || n.control.incoming.tight(), NoLead: n.shunsLeading() || time.Since(n.started) < youngNode,
		Life: n.lives.get().Life, Peer: n.cfg.peerAddress(), Rack: n.cfg.Rack,
	}
}

// idOf and groupOf translate between the numbers of Raft groups and those of package control.
func idOf(group int) uint32 {
	if group == control.ControlGroup {
		return controlGroup
	}
	return uint32(group)
}

func groupOf(id uint32) int {
	if id == controlGroup {
		return control.ControlGroup
	}
	return int(id)
}

// reportLoop reports what this node leads, once a second and after each step.
func (n *Node) reportLoop() {
	next := time.NewTimer(reportEvery)
	defer next.Stop()
	moving := &moving{now: map[int]bool{}, done: make(chan struct{}, 1)}
	for failures := 0; ; {
		select {
		case <-next.C:
		case <-moving.done:
		case <-n.ctx.Done():
			return
		}
		next.Reset(reportEvery)
		ctx, cancel := context.WithTimeout(n.ctx, reportLimit)
		steps, err := n.report(ctx)
		cancel()
		if err == nil {
			failures = 0
		} else if n.ctx.Err() == nil {
			n.log.Debug("the control group's leader took no report", "err", err)
			if failures++; failures%refreshAfter == 0 {
				n.tasks.Go(n.refreshState)
			}
		}
		for _, s := range steps {
			if moving.begin(s.Group) {
				n.tasks.Go(func() { moving.end(s.Group, n.take(s)) })
			}
		}
	}
}

// moving are the groups for which a step is under way.
type moving struct {
	done chan struct{} // one token: a step has ended

	mu  sync.Mutex
	now map[int]bool
}

func (m *moving) begin(group int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.now[group] {
		return false
	}
	m.now[group] = true
	return true
}

// end ends a step. The next report follows at once, unless the same step would only fail again.
func (m *moving) end(group int, again bool) {
	m.mu.Lock()
	delete(m.now, group)
	m.mu.Unlock()
	if !again {
		return
	}
	select {
	case m.done <- struct{}{}:
	default:
	}
}

func (n *Node) report(ctx context.Context) ([]groupStep, error) {
	if !n.managed() {
		return nil, nil
	}
	r := report{Node: n.nodeState()}
	asking, enough := context.WithTimeout(ctx, reportLimit/2) // nodes that do not answer must not keep the report from being sent
	defer enough()
	for id, g := range n.groups() {
		if g.Leading() {
			r.Groups = append(r.Groups, n.reportOf(asking, id, g))
		}
	}
	r.Groups = slices.DeleteFunc(r.Groups, func(one control.Report) bool { return one.Conf == 0 })
	leader, err := n.controlLeader()
	switch {
	case err != nil:
		return nil, err
	case leader == n.cfg.Name:
		return n.answer(ctx, r)
	}
	var steps []groupStep
	return steps, n.questions.post(ctx, leader, "/report", r, &steps)
}

// controlLeader returns who leads the control group.
func (n *Node) controlLeader() (string, error) {
	if g := n.control.group.Load(); g != nil {
		if leader, _ := g.Leader(); leader != "" {
			return leader, nil
		}
	} else if l := n.leads.of(controlGroup); l.node != "" { // this node has no replica of it yet
		return l.node, nil
	}
	return "", errors.New("no leader of the control group is known")
}

// reportOf describes a group that this node leads.
func (n *Node) reportOf(ctx context.Context, id uint32, g *raftlog.Group) control.Report {
	m := g.Members()
	r := control.Report{
		Group: groupOf(id), Leader: n.cfg.Name, Conf: uint64(m.Index), Voters: m.Voters, Nonvoters: m.Nonvoters, Copied: map[string]int{},
	}
	for _, other := range slices.Concat(m.Voters, m.Nonvoters) {
		switch {
		case other == n.cfg.Name || g.Level(other):
			r.Level = append(r.Level, other)
		case !n.network.Up(other):
		case n.lacks(ctx, other, id):
			r.Missing = append(r.Missing, other)
		default:
			r.Copied[other] = n.copied(ctx, other, id, g)
		}
	}
	return r
}

// copied returns how many per cent of the log another node has.
func (n *Node) copied(ctx context.Context, node string, id uint32, g *raftlog.Group) int {
	theirs, err := n.askDistantState(ctx, node, id)
	mine, err2 := g.PeerState()
	if err != nil || err2 != nil || mine.Last == 0 {
		return 0
	}
	first := min(uint64(g.First()), theirs.Last)
	return int(math.Floor(100 * float64(theirs.Last-first) / float64(max(uint64(mine.Last)-first, 1))))
}

// take makes one step for a group that this node leads. It returns false if that would fail again at once.
func (n *Node) take(s groupStep) bool {
	ctx, cancel := context.WithTimeout(n.ctx, stepLimit)
	defer cancel()
	err := n.tryStep(ctx, s)
	log := n.log.With("partition", groupName(idOf(s.Group)), "step", s.Step.Do, "node", s.Step.Node, "why", s.Step.Why)
	switch {
	case err == nil:
		log.Info("replica moved")
	case errors.Is(err, raftlog.ErrChanged), errors.Is(err, raftlog.ErrNotNow), errors.Is(err, raftlog.ErrNotLeader), n.ctx.Err() != nil:
		log.Debug("a replica cannot move now", "err", err)
		select { // The next report would most likely produce the same step, which would be refused again.
		case <-time.After(stepRetry):
		case <-ctx.Done():
		}
	default:
		log.Warn("a replica cannot move", "err", err)
		return false
	}
	return true
}

func (n *Node) tryStep(ctx context.Context, s groupStep) error {
	id, seen := idOf(s.Group), raftlog.Index(s.Step.Conf)
	g := n.group(id)
	if g == nil {
		return raftlog.ErrNotLeader
	}
	if g.Members().Index != seen { // the answer to an old report
		return raftlog.ErrChanged
	}
	switch s.Step.Do {
	case control.StepAdd:
		if err := n.invite(ctx, g, id, s.Step.Node); err != nil {
			return err
		}
		_, err := g.Change(ctx, raftlog.AddNonvoter, s.Step.Node, seen)
		return err
	case control.StepPromote:
		_, err := g.Change(ctx, raftlog.Promote, s.Step.Node, seen)
		return err
	case control.StepRemove:
		_, err := g.Change(ctx, raftlog.Remove, s.Step.Node, seen)
		if err == nil && n.network.Up(s.Step.Node) { // its readers should not wait until it notices
			_ = n.questions.post(ctx, s.Step.Node, "/left", id, nil)
		}
		return err
	case control.StepHandOver:
		if p := n.replicas.Get(s.Group); p != nil {
			return n.handPartitionOver(ctx, p, s.Step.Node, false)
		}
		return g.Transfer(ctx, s.Step.Node)
	}
	return fmt.Errorf("the control group's leader wants %q, which this version does not know", s.Step.Do)
}

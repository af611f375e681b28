package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/transport/admin"
)

// A cluster whose members change has more nodes than it begins with.
const (
	spareNodes = 2
	grace      = 3 * time.Second // for which a node may be down until others take over its share

	// restLimit is how long such a cluster may take until every node has what it should have. A node
	// notices only after 10 s that it was removed while it was down.
	restLimit = 2 * recovery
	// persuade is how long a change is repeated that is refused. The leader of the control group needs
	// some seconds to hear from all nodes, and 5 s more before it gives up a node.
	persuade = 15 * time.Second
)

// membership is what a run knows about a cluster whose members change. The members themselves, without
// those that are being removed, are in cluster.names.
type membership struct {
	open   bool     // the members can change; until the first strike they are fixed, as in other runs
	copies int      // of each partition
	spares []string // nodes that may join, with an empty disk
	round  []string // what this round of changes still lacks

	mu      sync.Mutex
	leaving map[string]bool // nodes that are being removed; false: they are gone for good
	emptied map[string]bool // nodes that have no data, or had none when the cluster was last at rest
}

// newMembership returns nil if a plan does not change the members.
func newMembership(strikes []strike, nodes int) *membership {
	if !slices.Contains(named(strikes), membershipName) {
		return nil
	}
	return &membership{copies: nodes, spares: nodeNames(nodes + spareNodes)[nodes:], leaving: map[string]bool{}, emptied: map[string]bool{}}
}

// What can happen to the members.
const (
	joins     = "joins"
	leaves    = "is removed"
	emptied   = "loses its disk"
	outlasted = "is down until others have its share"
	lost      = "is lost for good"
	moves     = "gives a replica to another"
	recopied  = "gets more or fewer replicas"
)

// aRound has everything once, except that nodes join when others need them.
var aRound = []string{leaves, emptied, outlasted, lost, moves, recopied}

// next returns what happens next, and to which of the members. If the next change of the round is not
// possible, another one comes first that makes it so.
func (m *membership) next(rng *rand.Rand, members []string) (what, node string) {
	if len(m.round) == 0 {
		m.round = slices.Clone(aRound)
		rng.Shuffle(len(m.round), func(i, j int) { m.round[i], m.round[j] = m.round[j], m.round[i] })
	}
	what = m.round[0]
	switch {
	case m.may(what, len(members)):
		m.round = m.round[1:]
	case m.may(joins, len(members)):
		what = joins
	case m.may(recopied, len(members)):
		what = recopied
	default: // some nodes have yet to leave
		what = emptied
	}
	from := members
	if what == joins {
		from = m.spares
	}
	return what, from[rng.IntN(len(from))]
}

// may reports whether something can happen to a cluster of so many members.
func (m *membership) may(what string, members int) bool {
	switch what {
	case joins:
		return len(m.spares) > 0
	case leaves, outlasted, lost, moves:
		return members > max(m.copies, 3)
	case recopied:
		return members >= 5
	}
	return true
}

// otherCopies returns the number of copies to change to.
func (m *membership) otherCopies() int {
	if m.copies == 3 {
		return 5
	}
	return 3
}

// mayEnd reports whether a node may end by itself: it is being removed, or it has started with an empty disk
// while nobody could tell it that it has to join.
func (m *membership) mayEnd(node string) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.emptied[node] || m.leavesLocked(node)
}

// leaves reports whether a node is being removed. Then it may not serve any more.
func (m *membership) leaves(node string) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leavesLocked(node)
}

func (m *membership) leavesLocked(node string) bool {
	_, leaves := m.leaving[node]
	return leaves
}

// rested notes that all members have their data.
func (m *membership) rested(members []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, node := range members {
		delete(m.emptied, node)
	}
}

// replaceDisk replaces the disk of a stopped node by an empty one.
func (c *cluster) replaceDisk(node string) (lost int64, err error) {
	if m := c.changes; m != nil && m.open {
		m.mu.Lock()
		m.emptied[node] = true
		m.mu.Unlock()
	}
	return c.Disks[node].Replace()
}

// leave notes that a node is being removed. It has to run until then, unless it is gone for good.
func (m *membership) leave(node string, runs bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaving[node] = runs
}

// stay notes that a node is not being removed after all.
func (m *membership) stay(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.leaving, node)
}

// left notes that a node was removed and has ended. It may join again.
func (m *membership) left(node string) {
	m.spares = append(m.spares, node)
	slices.Sort(m.spares)
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.leaving, node)
	m.emptied[node] = true // its end may not have been recorded yet
}

// leavers returns the nodes that are being removed, and whether they have to run.
func (m *membership) leavers() map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]bool{}
	for node, runs := range m.leaving {
		all[node] = runs
	}
	return all
}

// letChange lets the members of the cluster change from now on.
func (c *cluster) letChange(ctx context.Context) error {
	if c.changes.open {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	for {
		err := c.steer(ctx, persuade, func(ctx context.Context, o admin.Client) error {
			return o.Do(ctx, http.MethodPost, "/v1/cluster/init", new(struct{}))
		})
		if _, unknown := c.status(ctx); unknown == nil {
			c.changes.open = true
			return stuck(c.decide(ctx, admin.Change{Do: admin.ChangeSet, Grace: new(grace)}))
		}
		if wait(ctx, again) != nil {
			return stuck(fmt.Errorf("the members cannot change: %w", err))
		}
	}
}

// steer asks one node after the other, until the leader of the control group agrees.
func (c *cluster) steer(ctx context.Context, limit time.Duration, ask func(context.Context, admin.Client) error) error {
	var errs, elsewhere []error
	for _, o := range c.Operators {
		if _, runs := c.PID(o.Node); !runs {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, limit)
		err := ask(asking, o)
		cancel()
		if err == nil {
			return nil
		}
		err = fmt.Errorf("%s: %w", o.Node, err)
		if status, ok := errors.AsType[*admin.StatusError](err); ok && status.Leader != "" {
			elsewhere = append(elsewhere, err)
		} else {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		errs = append(elsewhere, errors.New("no node leads the control group"))
	}
	return errors.Join(errs...)
}

// status returns what the leader of the control group knows.
func (c *cluster) status(ctx context.Context) (st admin.ClusterStatus, err error) {
	err = c.steer(ctx, askLimit, func(ctx context.Context, o admin.Client) error { return o.Get(ctx, "/v1/cluster", &st) })
	return st, err
}

// decide makes an operator's decision. It returns an error if the cluster refuses it again and again.
func (c *cluster) decide(ctx context.Context, what admin.Change) error {
	ctx, cancel := context.WithTimeout(ctx, persuade)
	defer cancel()
	for last := error(nil); ; {
		err := c.steer(ctx, persuade, func(ctx context.Context, o admin.Client) error {
			return o.Do(ctx, http.MethodPost, "/v1/cluster/change?"+what.Query().Encode(), new(admin.Changed))
		})
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if wait(ctx, again) != nil {
			return last
		}
	}
}

// joinAt returns the arguments with which a node finds the cluster if its disk is empty. The founders
// find it by their configuration, as long as that has another member.
func (c *cluster) joinAt(node string) []string {
	if c.changes == nil {
		return nil
	}
	at := ""
	self, _ := c.Layout().Node(node)
	for _, name := range c.names {
		other, _ := c.Layout().Node(name)
		_, runs := c.PID(name)
		switch {
		case name == node:
		case !self.Joins && !other.Joins:
			return nil
		case at == "" || runs:
			at = other.Peer
		}
	}
	return []string{"--join", at}
}

// tend keeps nodes running until they are removed. Those that are gone may join again.
func (c *cluster) tend(st admin.ClusterStatus) error {
	for node, runs := range c.changes.leavers() {
		member := slices.ContainsFunc(st.Members, func(m admin.MemberStatus) bool { return m.Node == node })
		_, up := c.PID(node)
		switch {
		case member && runs && !up:
			if err := c.start(node); err != nil {
				return err
			}
		case !member && !up:
			c.changes.left(node)
		}
	}
	return nil
}

// rest waits until every member has what it should have, and those that were removed have ended. It
// does nothing if the members are fixed.
func (c *cluster) rest(ctx context.Context) error {
	if c.changes == nil || !c.changes.open {
		return nil
	}
	resting, cancel := context.WithTimeout(ctx, restLimit)
	defer cancel()
	for last := error(nil); ; {
		st, err := c.status(resting)
		if err == nil {
			err = errors.Join(c.tend(st), c.restless(st))
		}
		if err == nil {
			c.changes.rested(c.names)
			return nil
		}
		if last == nil || resting.Err() == nil {
			last = err
		}
		if wait(resting, again) != nil {
			return firstOf(ctx.Err(), stuck(fmt.Errorf("the cluster does not come to rest: %w", last)))
		}
	}
}

// restless returns why the cluster is not at rest.
func (c *cluster) restless(st admin.ClusterStatus) error {
	var names []string
	var errs []error
	for _, m := range st.Members {
		names = append(names, m.Node)
		if m.Replicas != m.Wanted {
			errs = append(errs, fmt.Errorf("%s has %d replicas instead of %d", m.Node, m.Replicas, m.Wanted))
		}
	}
	for _, p := range st.Problems {
		errs = append(errs, errors.New(p.What))
	}
	if !slices.Equal(names, c.names) {
		errs = append(errs, fmt.Errorf("its members are %v instead of %v", names, c.names))
	}
	for node := range c.changes.leavers() {
		errs = append(errs, fmt.Errorf("%s has not ended after its removal", node))
	}
	return errors.Join(errs...)
}

// copies returns how many nodes hold each partition.
func (c *cluster) copies() int {
	if c.changes == nil {
		return len(c.names)
	}
	return c.changes.copies
}

// change replaces the names of the members, which others may be reading.
func (c *cluster) change(without, with string) {
	names := slices.DeleteFunc(slices.Clone(c.names), func(n string) bool { return n == without })
	if with != "" {
		names = append(names, with)
	}
	slices.Sort(names)
	c.names = names
}

// nodeNames returns the names of the first nodes.
func nodeNames(count int) (names []string) {
	for i := range count {
		names = append(names, devcluster.NodeName(i))
	}
	return names
}

// settle waits until a cluster whose members change is at rest, and stops all moves. To even out leaders the
// cluster would hand some of them over later, which looks like an election.
func (r *run) settle(ctx context.Context) error {
	if r.changes == nil || !r.changes.open {
		return nil
	}
	r.opts.Progress("nothing, until the members are at rest", 1)
	r.rec.Nemesis(membershipName, history.Fault{Phase: history.Start})
	defer r.rec.Nemesis(membershipName, history.Fault{Phase: history.Stop})
	err := r.cluster.rest(ctx)
	if err == nil {
		err = stuck(r.cluster.decide(ctx, admin.Change{Do: admin.ChangeSet, Paused: new(true)}))
	}
	if err != nil && ctx.Err() == nil {
		r.rec.Ready([]string{membershipName}, err)
	}
	return firstOf(ctx.Err(), err)
}

package simulator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// requestTimeout is how long an operator retries a request that the cluster refuses. A node must have been down for 5
// seconds before it can be declared lost.
const requestTimeout = 10 * time.Second

// request sends an operator's request to one node after another until one accepts it, or until requestTimeout has passed.
func (c *cluster) request(ctx context.Context, send func(context.Context, *node.Node) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		var errs []error
		for _, name := range c.members() {
			if n := c.node(name); n != nil {
				err := send(ctx, n)
				if err == nil {
					return nil
				}
				errs = append(errs, fmt.Errorf("%s: %w", name, err))
			}
		}
		if time.Sleep(pollInterval); ctx.Err() != nil {
			return errors.Join(append(errs, ctx.Err())...)
		}
	}
}

func (c *cluster) change(ctx context.Context, change admin.Change) error {
	return c.request(ctx, func(ctx context.Context, n *node.Node) error {
		_, err := n.Change(ctx, change)
		return err
	})
}

// enableMembership switches the cluster to dynamic membership. With the given grace period, some faults last long enough
// for other nodes to take over a node's replicas.
func (c *cluster) enableMembership(ctx context.Context, grace time.Duration) error {
	if err := c.request(ctx, func(ctx context.Context, n *node.Node) error { return n.InitCluster(ctx) }); err != nil {
		return err
	}
	return c.change(ctx, admin.Change{Do: admin.ChangeSet, Grace: &grace})
}

// status returns the status of a cluster with dynamic membership, which only the leader of the control group knows.
func (c *cluster) status() (admin.ClusterStatus, error) {
	for _, name := range c.members() {
		if n := c.node(name); n != nil {
			if st, err := n.Cluster(); err == nil {
				return st, nil
			}
		}
	}
	return admin.ClusterStatus{}, errors.New("the control group has no leader")
}

// checkPlacement returns an error unless the members are the nodes in use, and each has the replicas that it should have.
func (c *cluster) checkPlacement() error {
	st, err := c.status()
	if err != nil {
		return err
	}
	var members []string
	var errs []error
	for _, m := range st.Members {
		members = append(members, m.Node)
		if m.State != "active" || m.Replicas != m.Wanted || m.Moving > 0 {
			errs = append(errs, fmt.Errorf("%s is %s, with %d of %d replicas and %d moving", m.Node, m.State, m.Replicas, m.Wanted, m.Moving))
		}
	}
	for _, p := range st.Problems {
		errs = append(errs, errors.New(p.What))
	}
	if inUse := c.members(); !slices.Equal(members, inUse) {
		errs = append(errs, fmt.Errorf("the members are %v, but %v are running", members, inUse))
	}
	return errors.Join(errs...)
}

// try requests a change. Other faults are in effect, so the request may fail, or succeed without a response.
func (e *episode) try(change admin.Change) {
	err := e.change(e.ctx, change)
	e.log.Info("operator's request", "change", change.Query().Encode(), "err", err)
	e.refused = err != nil
}

// beginRemoval picks a member to remove. If the cluster cannot do without any, it adds a node instead and returns false.
func (e *episode) beginRemoval() (name string, ok bool) {
	if st, err := e.status(); err != nil || len(st.Members) <= max(3, st.Copies) {
		join(e)
		return "", false
	}
	name = e.one()
	e.begin(name)
	e.update(name, func(m *machine) { m.leaving = true })
	return name, true
}

func join(e *episode) {
	spares := e.namesWhere(func(m *machine) bool { return !m.inUse })
	if len(spares) == 0 {
		return
	}
	name := pick(e.rng, spares...)
	e.name = "join" // Other membership faults fall back to this one.
	e.begin(name)
	e.machines[name].disk.Wipe()
	e.update(name, func(m *machine) { m.inUse = true })
	e.start(name)
}

func remove(e *episode) {
	if name, ok := e.beginRemoval(); ok {
		e.try(admin.Change{Do: admin.ChangeRemove, Node: name})
	}
}

// loseNode declares a node lost. The node then comes back with its old disk, and must find out that it was removed.
func loseNode(e *episode) {
	name, ok := e.beginRemoval()
	if !ok {
		return
	}
	e.cutPower(name)
	e.try(admin.Change{Do: admin.ChangeLost, Node: name})
	time.Sleep(e.hold)
	e.start(name)
}

func moveReplica(e *episode) {
	from := e.one()
	for _, r := range e.replicas(from) {
		for _, to := range shuffled(e.rng, e.members()) {
			if !slices.Contains(r.Voters, to) {
				e.begin(from, to)
				e.try(admin.Change{Do: admin.ChangeMove, Partition: r.Partition, From: from, To: to})
				return
			}
		}
	}
	join(e) // Every member already has a replica of every partition.
}

// changeCopies switches the replication factor between 3 and 5.
func changeCopies(e *episode) {
	if st, err := e.status(); err == nil && len(st.Members) >= 5 {
		e.begin(e.members()...)
		e.try(admin.Change{Do: admin.ChangeSet, Copies: new(3 + 5 - st.Copies)})
	} else {
		join(e)
	}
}

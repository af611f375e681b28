package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/transport/peer"
)

// openRegistry reads the identity of the data directory, or creates it.
func (n *Node) openRegistry() (err error) {
	n.lives, err = openRegistry(n.cfg.FS, n.cfg.DataDir, n.cfg.Name, n.cfg.Voters(), n.cfg.Partitions, n.replicasHeld)
	if err != nil && !(errors.Is(err, errLivesDamaged) && n.rebuildsAll()) { // a full rebuild creates a new one
		return err
	}
	if n.lives.get().Before != "" { // from here on the directory goes its own way
		if err := n.lives.change(func(l *lives) { l.Before = "" }); err != nil {
			return err
		}
	}
	if n.lives.get().Rebuilds { // a full rebuild was interrupted
		n.rebuildAll()
	}
	if n.rebuildsAll() {
		n.lives.prepareAnew()
		return nil
	}
	return n.beginsInRebuild()
}

// beginsInRebuild handles a directory that a version without identities was rebuilding. It
// has no more data than an empty one, but its replicas do not wait for decide.
func (n *Node) beginsInRebuild() error {
	if n.lives.get().Cluster != "" {
		return nil
	}
	for id := range n.cfg.Partitions {
		if under, err := raftlog.RebuildingOn(n.cfg.FS, n.data.partition(id)); err != nil || !under {
			return err
		}
	}
	return n.lives.change(func(l *lives) { l.Cluster, l.Joins = oldCluster(n.cfg.Voters(), n.cfg.Partitions), true })
}

// replicasHeld returns the number of replicas in a data directory without identity.
func (n *Node) replicasHeld() int {
	if n.cfg.InMemory {
		return 0 // Only earlier versions left replicas without lives.json, and they wrote real files.
	}
	held, err := raftlog.VerifyStable(n.data.stable())
	if isDamage(err) {
		return n.cfg.Partitions // opening them will report the damage
	}
	return len(held)
}

// rebuildsAll is false if the members can change: then the data directory keeps its identity (openHeld).
func (n *Node) rebuildsAll() bool {
	return !n.managed() && len(n.cfg.Rebuild) == n.cfg.Partitions
}

func (n *Node) rebuildAll() {
	n.cfg.Rebuild = nil
	for id := range n.cfg.Partitions {
		n.cfg.Rebuild = append(n.cfg.Rebuild, id)
	}
}

// beginAnew gives a data directory a new life if all its replicas are rebuilt, since the
// others may have replaced the old one. It also resumes a full rebuild that was interrupted.
func (n *Node) beginAnew() error {
	l := n.lives.get()
	switch {
	case n.rebuildsAll():
		if err := n.lives.anew(n.clusterOfOthers()); err != nil {
			return err
		}
	case l.Joins:
		n.rebuildAll()
	case l.Cluster == "":
		return nil // decide will find out
	}
	close(n.decided)
	return n.tellInfo()
}

// clusterOfOthers returns the cluster that the other voters belong to.
func (n *Node) clusterOfOthers() string {
	all := n.toldIdentities()
	for _, v := range n.cfg.Voters() {
		if told := all[v]; told.Cluster != "" && !told.New {
			return told.Cluster
		}
	}
	return oldCluster(n.cfg.Voters(), n.cfg.Partitions)
}

// info returns what this node tells the others about itself.
func (n *Node) info() ([]byte, error) {
	return json.Marshal(info{Listen: n.listen, HTTP: n.httpAt, Machine: partition.TopLevel, Answers: true, Managed: true, Tells: true, Rack: n.cfg.Rack, identityInfo: n.lives.info()})
}

// tellInfo updates what new links are told about this node.
func (n *Node) tellInfo() error {
	told, err := n.info()
	if err != nil {
		return err
	}
	return n.network.SetInfo(told)
}

// The network calls admit and onClaim about other nodes.
func (n *Node) admit(node string, told []byte) error {
	if s := n.state(); s != nil {
		return admitTo(s, node, identityOf(told))
	}
	return n.lives.admit(node, identityOf(told))
}

// knowsMembers reports whether this node hears of new members. Otherwise its state may be an old one, by which
// it must not tell others that they were removed: they would end.
func (n *Node) knowsMembers() bool {
	if !n.managed() {
		return true
	}
	_, err := n.controlLeader()
	return err == nil
}

func (n *Node) onClaim(node string, told []byte) bool {
	err := n.lives.claimed(node, identityOf(told))
	if failed := n.lives.forgets.Swap(err != nil); err != nil {
		if failed { // already logged: claims are repeated
			return false
		}
		n.log.Error("cannot record the new data directory of a node: its rebuild is blocked", "node", node, "err", err)
		return false
	}
	n.log.Warn("node has replaced its data directory", "node", node)
	return true
}

func identityOf(told []byte) identityInfo {
	var i info
	json.Unmarshal(told, &i) // a node that tells nothing has no identity
	return i.identityInfo
}

// founds tells an empty replica whether to found the cluster or to be rebuilt. It waits until
// that is decided.
func (n *Node) founds(ctx context.Context) (bool, error) {
	select {
	case <-n.decided:
		return !n.lives.get().Joins, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// decide finds out how a node with an empty data directory begins.
func (n *Node) decide() {
	late := time.NewTimer(decideLate)
	defer late.Stop()
	for {
		changed := n.network.Changed()
		waits, err := n.tryToBegin()
		if err != nil {
			n.fail(err)
		}
		if err != nil || waits == "" {
			return
		}
		n.lives.waitFor(waits)
		select {
		case <-changed:
		case <-time.After(joinPause): // for look: of another cluster this node hears nothing
		case <-late.C:
			n.log.Warn("waiting to start", "why", waits)
		case <-n.ctx.Done():
			return
		}
	}
}

// tryToBegin returns what the node waits for, or "" when it has begun.
func (n *Node) tryToBegin() (waits string, err error) {
	others := n.network.Status()
	b, err := begin(n.cfg.Name, n.lives.get().Life, n.cfg.Voters(), n.cfg.Partitions, identitiesOf(others))
	founder := b.founds && slices.Contains(n.cfg.Voters(), n.cfg.Name) // the founders have found each other, and need not look
	if !founder && n.isBlank() {
		s, missing := n.look(others)
		_, refused := errors.AsType[*refusedError](missing)
		switch {
		case s != nil:
			return "", n.joinLate(s)
		case refused:
			return "", missing
		case missing != nil:
			return missing.Error(), nil
		}
	}
	if err != nil || b.waits != "" {
		return b.waits, err
	}
	return "", n.beginAs(b)
}

// decideLate is when a node that cannot begin logs what it waits for.
const decideLate = 5 * time.Second

func (n *Node) toldIdentities() map[string]identityInfo { return identitiesOf(n.network.Status()) }

func identitiesOf(others []peer.PeerStatus) map[string]identityInfo {
	told := map[string]identityInfo{}
	for _, p := range others {
		if p.Alive {
			told[p.Node] = identityOf(p.Info)
		}
	}
	return told
}

// beginAs saves how the node begins, and lets its replicas do so.
func (n *Node) beginAs(b beginning) error {
	err := n.lives.change(func(l *lives) {
		l.Cluster, l.Others, l.Known, l.Joins = b.cluster, b.others, b.founds, !b.founds
	})
	if err != nil {
		return err
	}
	n.lives.waitFor("")
	if b.founds {
		n.log.Info("cluster founded", "cluster", b.cluster)
	} else {
		n.log.Warn("data directory is empty: rebuilding all replicas from the other nodes", "cluster", b.cluster)
	}
	if err := n.tellInfo(); err != nil {
		return err
	}
	close(n.decided)
	n.clients.EpochKnown()
	return nil
}

// watchBegun saves that all replicas have data. From then on an empty replica counts as damaged.
func (n *Node) watchBegun() {
	for p := range n.replicas.All() {
		select {
		case <-p.Group().Begun():
		case <-n.ctx.Done():
			return
		}
	}
	if err := n.lives.change(func(l *lives) { l.Begun, l.Joins, l.Rebuilds = true, false, false }); err != nil {
		n.fail(err)
	}
}

// watchLevel upgrades the format of the data directory when the level of a partition has risen.
func (n *Node) watchLevel() {
	every := time.NewTicker(time.Second)
	defer every.Stop()
	for {
		for p := range n.replicas.All() {
			if p.Status().Level > 0 {
				if err := n.data.upgrade(guardFormat); err != nil {
					n.fail(err)
				}
				return
			}
		}
		select {
		case <-every.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// takeOver makes all other voters accept this data directory instead of the one they knew.
// Replicas that are rebuilt call it before they vote or acknowledge anything.
func (n *Node) takeOver(ctx context.Context) error {
	select {
	case n.lives.claiming <- struct{}{}:
		defer func() { <-n.lives.claiming }()
	case <-ctx.Done(): // closing this group must not wait for the claims of another
		return ctx.Err()
	}
	if n.lives.get().Known {
		return nil
	}
	for _, other := range n.cfg.Voters() {
		if other == n.cfg.Name {
			continue
		}
		if err := n.claim(ctx, other); err != nil {
			return err
		}
	}
	// What this node knew of the others may come from an old directory of one of them.
	told := n.toldIdentities()
	if err := n.lives.change(func(l *lives) {
		l.Known = true
		for _, v := range n.cfg.Voters() {
			if life := told[v].Life; v != n.cfg.Name && life != "" && !told[v].New {
				if l.Others == nil {
					l.Others = map[string]string{}
				}
				l.Others[v] = life
			}
		}
	}); err != nil {
		return err
	}
	return n.tellInfo()
}

// claim asks one voter until it agrees. A version without identities need not be asked.
func (n *Node) claim(ctx context.Context, other string) error {
	again, late := time.NewTicker(claimEvery), time.NewTimer(decideLate)
	defer again.Stop()
	defer late.Stop()
	for {
		told, linked := n.toldIdentities()[other]
		if linked && told.Life == "" {
			return nil
		}
		if linked {
			asking, cancel := context.WithTimeout(ctx, askTimeout)
			err := n.network.Claim(asking, other)
			cancel()
			if err == nil {
				return nil
			}
		}
		select {
		case <-again.C:
		case <-late.C:
			n.log.Warn("rebuild is blocked: a node has not accepted this data directory; check that it runs and has the address of this one", "node", other)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

const claimEvery = 100 * time.Millisecond

// refused returns why this node must stop: a majority of the voters reject its data
// directory, or it rejects theirs. A single one may be wrong itself. An empty directory is rejected only if
// the cluster's members can change, and then look finds that cluster.
func (n *Node) refused() error {
	if n.managed() {
		return n.removed()
	}
	if n.lives.get().Cluster == "" {
		return nil
	}
	judges, reason, count := n.roster.Load().judges, "", 0
	for _, p := range n.network.Status() {
		if why := cmp.Or(p.Refuses, p.Barred); why != "" && slices.Contains(judges, p.Node) {
			reason, count = why, count+1
		}
	}
	if count <= len(judges)/2 {
		return nil
	}
	return errors.New(reason)
}

// removed is refused for a cluster whose members can change. All nodes go by the same state there, so only
// what the others say counts, and those that this node remembers may be gone themselves.
func (n *Node) removed() error {
	linked, against, reason := 0, 0, error(nil)
	for _, p := range n.network.Status() {
		switch {
		case p.Alive:
			linked++
		case p.Stranger:
			against, reason = against+1, &RemovedError{Node: n.cfg.Name}
		case p.Refuses != "":
			against, reason = against+1, &RemovedError{Node: n.cfg.Name, Why: p.Refuses}
		}
	}
	if against <= linked {
		return nil
	}
	return reason
}

// removedFor is how long that must last: others may not have heard of a new member yet.
const removedFor = 10 * time.Second

// watchNetwork stops the node if there is another one with its name, or if the others reject it.
func (n *Node) watchNetwork() {
	every := time.NewTicker(time.Second)
	defer every.Stop()
	var since time.Time // when the others began to reject it
	for {
		changed := n.network.Changed()
		switch err := n.refused(); {
		case err == nil:
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
			fallthrough
		default:
			if !n.managed() || time.Since(since) >= removedFor {
				n.fail(err)
				return
			}
		}
		select {
		case err := <-n.network.Failed():
			n.fail(err)
			return
		case <-every.C:
		case <-changed:
		case <-n.ctx.Done():
			return
		}
	}
}

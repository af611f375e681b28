package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// ManagedRefounding is Refounding for a cluster whose members can change.
//
// The members are those whose directories are left; others join again with empty ones. Each partition
// is judged alone, since it lives on some nodes only (raftlog.Electable): most go on as they are, and the
// others with what is left of them. The control group begins anew on one node, with the newest state
// that is left. All directories get new lives, and the cluster a new ID, so that a directory which was not
// given is refused when it turns up.
//
// No node may start before all this is done: a partition might be led in the new cluster and in the old
// one. So members.json comes first, in a format that nodes refuse, and again at the end. Until a node has
// started it also holds the state of the old cluster. With that an interrupted attempt is repeated from the
// beginning, perhaps with other directories, and takes back what the first has written to the logs.
type ManagedRefounding struct {
	Cluster string // its new ID
	Left    []*Stopped
	Lost    []string // the other members
	Groups  []Regrouping
	voters  []*Stopped     // those of Left that are not only there for readers; all if there are no others
	state   *control.State // of the cluster that is left, the newest one
	version uint64         // the highest that any directory knows
	term    raftlog.Term   // above all that are known
	fresh   bool           // no node has started since an earlier attempt, if there was one
}

// Regrouping says how a partition goes on.
type Regrouping struct {
	Kept    bool   // as it is: the voters that are left can elect
	Longest string // node with the longest log; "": nothing is left, and the partition begins empty
	Voters  []string
	Old     bool // what is left are old copies, from before the partition moved to other nodes

	partial, revocable []string // nodes with something that must go first
}

// refoundVersions is how much the version of the state rises. Clients that were connected to the lost
// cluster, or that know more than a restored copy does, ignore maps with a lower one.
const refoundVersions = 1 << 32

// NewManagedRefounding makes a plan. Nothing in the directories may be damaged.
func NewManagedRefounding(left []*Stopped) (*ManagedRefounding, error) {
	r := &ManagedRefounding{Left: slices.SortedFunc(slices.Values(left), func(a, b *Stopped) int { return cmp.Compare(a.Node, b.Node) })}
	if err := r.oneCluster(); err != nil {
		return nil, err
	}
	for _, s := range r.Left {
		if state := r.stateOf(s); r.state == nil || state.Version > r.state.Version {
			r.state = state
		}
		r.version = max(r.version, s.members.State.Version)
	}
	if err := r.areMembers(); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(r.state.Members)) {
		if !slices.ContainsFunc(r.Left, func(s *Stopped) bool { return s.Node == name }) {
			r.Lost = append(r.Lost, name)
		}
	}
	for _, s := range r.Left {
		terms, err := raftlog.StableTerms(s.Stable())
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, term := range terms {
			r.term = max(r.term, term)
		}
	}
	r.term++
	for id := range r.state.Partitions {
		g, err := r.regroup(id)
		if err != nil {
			return nil, err
		}
		r.Groups = append(r.Groups, g)
	}
	return r, nil
}

// oneCluster checks that the directories belong together. Those that an earlier attempt has changed also
// belong to the cluster that was there before, until their nodes start.
func (r *ManagedRefounding) oneCluster() error {
	first := r.Left[0]
	now, before := true, true
	for i, s := range r.Left {
		switch {
		case s.IsBackup():
			return fmt.Errorf("%s is a backup: \"roomlog restore\" makes a cluster of it", s.Dir)
		case s.Managed == "" || first.Managed == "":
			return fmt.Errorf("the members of the cluster can change by %s or by %s, but not by both: leave one of them out", first.Dir, s.Dir)
		case i > 0 && r.Left[i-1].Node == s.Node:
			return fmt.Errorf("%s: another of these directories also belongs to node %s", s.Dir, s.Node)
		case s.Partitions != first.Partitions:
			return fmt.Errorf("%s belongs to a cluster with other partitions than %s", s.Dir, first.Dir)
		}
		now = now && s.Managed == first.Managed
		before = before && s.before().Cluster == first.before().Cluster
	}
	if r.fresh = before; !now && !before {
		return errors.New("these directories belong to different clusters: see \"cluster\" in their files " + membersFile)
	}
	return nil
}

// before returns the state of the cluster that the directory belonged to before an attempt to found it
// again.
func (s *Stopped) before() *control.State { return cmp.Or(s.members.Before, s.members.State) }

func (r *ManagedRefounding) stateOf(s *Stopped) *control.State {
	if r.fresh {
		return s.before()
	}
	return s.members.State
}

// areMembers refuses directories that the cluster has given up.
func (r *ManagedRefounding) areMembers() error {
	for _, s := range r.Left {
		known, err := readLives(s)
		if err != nil {
			return err
		}
		m, member := r.state.Members[s.Node]
		switch {
		case !member || r.state.Dead[known.Life] != "":
			return fmt.Errorf("%s: node %s was removed from the cluster, or got another data directory: leave this one out", s.Dir, s.Node)
		case !m.Reader:
			r.voters = append(r.voters, s)
		}
	}
	if len(r.voters) == 0 { // then those for readers have to vote
		r.voters = r.Left
	}
	return nil
}

// regroup decides how a partition goes on.
func (r *ManagedRefounding) regroup(id int) (g Regrouping, err error) {
	left := map[string]raftlog.Remains{}
	look := func(s *Stopped) error {
		if !onDisk(vfs.OS, s.Partition(id)) {
			return nil
		}
		m, err := raftlog.Remaining(s.Partition(id), uint32(id), r.fresh && s.members.Before != nil)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Dir, err)
		}
		if m.Revocable {
			g.revocable = append(g.revocable, s.Node)
		}
		switch {
		case m.Partial:
			g.partial = append(g.partial, s.Node)
		case m.Last > 0:
			left[s.Node] = m
			if g.Longest == "" || !left[g.Longest].Beyond(m.End) {
				g.Longest = s.Node
			}
		}
		return nil
	}
	for _, s := range r.voters {
		if err := look(s); err != nil {
			return g, err
		}
	}
	if err := noneOutdated(id, left); err != nil {
		return g, err
	}
	g.Kept = raftlog.Electable(left)
	for _, s := range r.Left {
		if slices.Contains(r.voters, s) {
			continue
		}
		longest := g.Longest
		if err := look(s); err != nil {
			return g, err
		}
		if g.Kept { // otherwise a copy for readers may be the longest; but what an earlier attempt wrote must always go
			g.Longest = longest
			delete(left, s.Node)
		}
	}
	if g.Longest == "" { // spread over the nodes that are left
		g.Voters = []string{r.voters[id%len(r.voters)].Node}
		return g, nil
	}
	now := r.state.Groups[id]
	g.Old = !g.Kept && !slices.ContainsFunc(slices.Collect(maps.Keys(left)), func(name string) bool { return contains(name, now.Voters, now.Nonvoters) })
	for _, voter := range left[g.Longest].Members.Voters {
		if _, ok := left[voter]; ok {
			g.Voters = append(g.Voters, voter)
		}
	}
	if !slices.Contains(g.Voters, g.Longest) && !g.Kept {
		g.Voters = append(g.Voters, g.Longest)
	}
	return g, nil
}

// noneOutdated refuses older copies of disks that could go on without what has come since.
func noneOutdated(partition int, left map[string]raftlog.Remains) error {
	if old := raftlog.Outdated(left); old != nil {
		return fmt.Errorf("the data directories of %s are older copies: of partition %d they lack entries that a majority must have had. Leave them out",
			strings.Join(old, " and "), partition)
	}
	return nil
}

// Apply makes the directories those of the new cluster. If ctx ends or the process dies meanwhile, no node
// starts with what is half done. A new plan, perhaps for other directories, can be applied then.
func (r *ManagedRefounding) Apply(ctx context.Context) error {
	if err := r.apply(ctx); err != nil {
		return fmt.Errorf("this must be repeated before the nodes can start: %w", err)
	}
	return nil
}

func (r *ManagedRefounding) apply(ctx context.Context) error {
	lives := map[string]string{}
	for _, s := range r.Left {
		lives[s.Node] = newLife()
	}
	r.Cluster = foundedBy(lives)
	found := control.Command{Do: control.DoFound, First: r.firstState(lives)}
	state, err := (&control.State{}).Apply(found)
	if err != nil {
		return err
	}
	save := func(format int) error {
		for _, s := range r.Left {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := saveMembers(vfs.OS, s.Dir, membersOnDisk{
				Format: format, State: state, Before: r.stateOf(s), Restores: s.members.Restores && format == unfinishedFormat,
			}); err != nil {
				return err
			}
		}
		return nil
	}
	if err := save(unfinishedFormat); err != nil {
		return err
	}
	for _, s := range r.Left {
		if err := r.change(ctx, s, lives[s.Node], found); err != nil {
			return fmt.Errorf("%s: %w", s.Dir, err)
		}
	}
	return save(membersFormat)
}

// firstState describes the new cluster. Who votes in a partition is told by its leader later.
func (r *ManagedRefounding) firstState(lives map[string]string) *control.State {
	next := *r.state
	next.Version, next.Cluster = r.version+refoundVersions, r.Cluster
	next.Members, next.Dead = map[string]control.Member{}, maps.Clone(r.state.Dead)
	if next.Dead == nil {
		next.Dead = map[string]string{}
	}
	for name, m := range r.state.Members {
		if m.Life != "" {
			next.Dead[m.Life] = name
		}
		if life := lives[name]; life != "" {
			m.Life = life
			m.Reader = m.Reader && !r.needs(name)
			next.Members[name] = m
		}
	}
	next.Control = control.Replicas{Voters: []string{r.voters[0].Node}}
	next.Groups = nil
	for _, g := range r.Groups {
		next.Groups = append(next.Groups, control.Replicas{Voters: g.Voters})
	}
	return &next
}

// Enlisted returns the nodes that were only there for readers and must vote now.
func (r *ManagedRefounding) Enlisted() (nodes []string) {
	for _, s := range r.Left {
		if r.state.Members[s.Node].Reader && r.needs(s.Node) {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// needs reports whether a node must vote in the new cluster, even if it was only there for readers.
func (r *ManagedRefounding) needs(node string) bool {
	return slices.ContainsFunc(r.voters, func(s *Stopped) bool { return s.Node == node }) ||
		slices.ContainsFunc(r.Groups, func(g Regrouping) bool { return slices.Contains(g.Voters, node) })
}

// change makes one directory that of a member of the new cluster.
func (r *ManagedRefounding) change(ctx context.Context, s *Stopped, life string, found control.Command) (err error) {
	registry := &registry{fs: vfs.OS, path: filepath.Join(s.Dir, livesFile)}
	if err := registry.change(func(l *lives) { *l = lives{Life: life, Cluster: r.Cluster, Known: true, Begun: true} }); err != nil {
		return err
	}
	stable, err := raftlog.OpenStable(s.Stable())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stable.Close()) }()
	for id, g := range r.Groups {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.changeGroup(s, stable, id, &g); err != nil {
			return err
		}
	}
	dir := controlFolder(s.Dir)
	if err := errors.Join(raftlog.Leave(dir, stable, controlGroup), ctx.Err()); err != nil || s != r.voters[0] {
		return err
	}
	return raftlog.Found(dir, stable, controlGroup, s.Node, r.term, found.Encode())
}

func (r *ManagedRefounding) changeGroup(s *Stopped, stable *raftlog.StableStore, id int, g *Regrouping) error {
	dir, group := s.Partition(id), uint32(id)
	if slices.Contains(g.revocable, s.Node) {
		if err := raftlog.Revoke(dir, stable, group); err != nil {
			return err
		}
	}
	if g.Kept {
		return nil
	}
	if slices.Contains(g.partial, s.Node) {
		if err := raftlog.Leave(dir, stable, group); err != nil {
			return err
		}
	}
	switch {
	case g.Longest == s.Node:
		return raftlog.Refound(dir, stable, group, s.Node, g.Voters, r.term)
	case g.Longest == "" && g.Voters[0] == s.Node:
		return raftlog.Found(dir, stable, group, s.Node, r.term, nil)
	}
	return nil
}

// partitions lists those for which a condition holds: "0, 3".
func (r *ManagedRefounding) partitions(is func(*Regrouping) bool) string {
	var numbers []string
	for id := range r.Groups {
		if is(&r.Groups[id]) {
			numbers = append(numbers, fmt.Sprint(id))
		}
	}
	return strings.Join(numbers, ", ")
}

// Cut lists the partitions that may lose messages, since a majority of their replicas is lost.
func (r *ManagedRefounding) Cut() string {
	return r.partitions(func(g *Regrouping) bool { return !g.Kept && g.Longest != "" && !g.Old })
}

// Old lists the partitions that lose everything since they moved to other nodes.
func (r *ManagedRefounding) Old() string {
	return r.partitions(func(g *Regrouping) bool { return g.Old })
}

// Gone lists the partitions of which nothing is left.
func (r *ManagedRefounding) Gone() string {
	return r.partitions(func(g *Regrouping) bool { return g.Longest == "" })
}

// From returns the nodes that have the longest log of some partition.
func (r *ManagedRefounding) From() string {
	nodes := map[string]bool{}
	for _, g := range r.Groups {
		if g.Longest != "" {
			nodes[g.Longest] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(nodes)), ", ")
}

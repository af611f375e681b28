package node

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Refounding founds a cluster again from the data directories that are left, after a majority
// of them was lost.
//
// All voters stay members. The directories that are left keep their logs. The lost ones are
// replaced by seeds: small data directories that vote only for a node whose log is as long as
// the longest one left. So that log wins the first election, whoever starts first. The rest
// is normal replication. All directories get new lives, and the cluster a new ID. So a lost
// directory that turns up again cannot take part.
type Refounding struct {
	Cluster string // its new ID
	Left    []*Stopped
	Lost    []string  // voters whose directories are lost
	Ends    []Longest // by partition
}

// Longest is the longest log of a partition that is left.
type Longest struct {
	Node string // that has it
	raftlog.End
}

// CheckAge refuses older copies of disks. what has what is left, by partition and node.
func (r *Refounding) CheckAge(what []map[string]raftlog.Remains) error {
	for id, left := range what {
		if err := noneOutdated(id, left); err != nil {
			return err
		}
	}
	return nil
}

// NewRefounding makes a plan. ends has the ends of the logs, by directory and partition.
func NewRefounding(left []*Stopped, ends [][]raftlog.End) (*Refounding, error) {
	first := left[0]
	r := &Refounding{Left: left, Ends: make([]Longest, first.Partitions)}
	clusters := map[string]bool{}
	for i, s := range left {
		if err := sameCluster(first, s); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(left[:i], func(o *Stopped) bool { return o.Node == s.Node }) {
			return nil, fmt.Errorf("%s: another of these directories also belongs to node %s", s.Dir, s.Node)
		}
		known, err := readLives(s)
		if err != nil {
			return nil, err
		}
		if known.Cluster != "" {
			clusters[cmp.Or(known.Before, known.Cluster)] = true
		}
		for id, end := range ends[i] {
			if best := &r.Ends[id]; best.Node == "" || !best.Beyond(end) {
				best.Node, best.Last, best.LogTerm = s.Node, end.Last, end.LogTerm
			}
			r.Ends[id].Term = max(r.Ends[id].Term, end.Term)
		}
	}
	if len(clusters) > 1 {
		return nil, errors.New("these directories belong to different clusters: see their files " + livesFile +
			". If they were one cluster until an earlier attempt to found it anew was interrupted, remove that file from each of them and try again")
	}
	if err := noneReplaced(left, ends); err != nil {
		return nil, err
	}
	for _, v := range first.Voters {
		if !slices.ContainsFunc(left, func(s *Stopped) bool { return s.Node == v }) {
			r.Lost = append(r.Lost, v)
		}
	}
	return r, nil
}

func sameCluster(a, b *Stopped) error {
	switch {
	case b.Managed != "": // its members know each other by the lives that Apply replaces
		return fmt.Errorf("%s belongs to a cluster whose members can change, and %s does not: leave one of them out", b.Dir, a.Dir)
	case !slices.Equal(a.Members, b.Members) || !slices.Equal(a.Voters, b.Voters) || a.Partitions != b.Partitions:
		return fmt.Errorf("%s belongs to a cluster with other members or partitions than %s", b.Dir, a.Dir)
	case !slices.Contains(b.Voters, b.Node):
		return fmt.Errorf("%s belongs to node %s, which has no vote: leave it out, and start that node once with --rebuild all afterwards. "+
			"If no voter has its data any more, do not do that: \"roomlog restore\" makes a new cluster of this directory", b.Dir, b.Node)
	}
	return nil
}

// noneReplaced refuses two directories if one knows another of the other's node than that which was given: that node has got
// a new one in between, and one of the two is outdated. Directories with new lives from an unfinished attempt to found the
// cluster anew tell nothing about that.
func noneReplaced(left []*Stopped, ends [][]raftlog.End) error {
	all, at := map[string]lives{}, map[string]int{}
	for i, s := range left {
		at[s.Node] = i
		known, err := readLives(s)
		if err != nil {
			return err
		}
		if known.Before == "" && known.Life != "" {
			all[s.Node] = known
		}
	}
	for i, s := range left {
		for witness, known := range all {
			if now := known.Others[s.Node]; now != "" && all[s.Node].Life != "" && now != all[s.Node].Life {
				other := left[at[witness]]
				switch theirs := ends[at[witness]]; {
				case !reachesFurther(ends[i], theirs):
					return fmt.Errorf("%s: node %s has got another data directory since, as that of %s says: leave this one out", s.Dir, s.Node, witness)
				case !reachesFurther(theirs, ends[i]):
					return fmt.Errorf("%s is an older copy, from before node %s got its present data directory: leave this one out", other.Dir, s.Node)
				}
				return fmt.Errorf("%s and %s do not belong together: node %s has got another data directory in between. Leave out the older one", s.Dir, other.Dir, s.Node)
			}
		}
	}
	return nil
}

// reachesFurther reports whether some log of a has entries that b lacks.
func reachesFurther(a, b []raftlog.End) bool {
	for id := range a {
		if !b[id].Beyond(a[id]) {
			return true
		}
	}
	return false
}

// readLives returns the lives of a directory. They are empty if a version without lives wrote
// the directory, or if the file is damaged: Apply writes a new one.
func readLives(s *Stopped) (lives, error) {
	if _, err := os.Stat(filepath.Join(s.Dir, livesFile)); err != nil {
		return lives{}, nil
	}
	r, err := openRegistry(vfs.OS, s.Dir, s.Node, s.Voters, s.Partitions, nil)
	if err != nil && !errors.Is(err, errLivesDamaged) {
		return lives{}, err
	}
	return r.get(), nil
}

// Apply writes the seeds into folders of out, named after their nodes. Then it makes the
// remaining directories members of the new cluster. If it was interrupted, it can be repeated
// with another out.
func (r *Refounding) Apply(out string) error {
	all := map[string]string{}
	for _, v := range r.Left[0].Voters {
		all[v] = newLife()
	}
	r.Cluster = foundedBy(all)
	for _, name := range r.Lost {
		if err := r.seed(filepath.Join(out, name), name, all); err != nil {
			return fmt.Errorf("seed of %s: %w", name, err)
		}
	}
	for _, s := range r.Left {
		known, err := readLives(s)
		if err != nil {
			return err
		}
		before := cmp.Or(known.Before, known.Cluster, oldCluster(s.Voters, s.Partitions))
		if err := r.join(s.Dir, s.Node, before, all); err != nil {
			return err
		}
	}
	return nil
}

// join saves the identity of a directory in the new cluster.
func (r *Refounding) join(dir, name, before string, all map[string]string) error {
	registry := &registry{fs: vfs.OS, path: filepath.Join(dir, livesFile)}
	return registry.change(func(l *lives) {
		*l = lives{Life: all[name], Cluster: r.Cluster, Known: true, Begun: true, Before: before, Others: without(all, name)}
	})
}

func (r *Refounding) seed(dir, name string, all map[string]string) error {
	is := r.Left[0].identity
	is.Node = name
	data, err := openDataDir(dir, is)
	if err != nil {
		return err
	}
	defer data.close()
	stable, err := raftlog.OpenStable(data.stable())
	if err != nil {
		return err
	}
	for id, end := range r.Ends {
		if err := raftlog.Seed(data.partition(id), stable, uint32(id), end.Node, end.End); err != nil {
			return errors.Join(err, stable.Close())
		}
	}
	return errors.Join(stable.Close(), r.join(dir, name, "", all))
}

// From returns the nodes that have the longest log of some partition.
func (r *Refounding) From() string {
	nodes := map[string]bool{}
	for _, end := range r.Ends {
		nodes[end.Node] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(nodes)), ", ")
}

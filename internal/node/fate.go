package node

import (
	"fmt"
	"slices"

	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Fate is what becomes of a partition when its cluster is founded anew.
type Fate struct {
	From string // the node whose copy counts; "" if there is none
	Loss Loss
}

// Loss says which messages of a partition are lost.
type Loss string

// The losses, the smallest first.
const (
	LosesNothing Loss = "nothing" // a majority of the copies is left
	LosesNewest  Loss = "newest"  // those that only the lost nodes had
	LosesMoved   Loss = "moved"   // all since the partition moved to the lost nodes
	LosesAll     Loss = "all"
)

// Fates returns the fate of each partition.
func (r *Refounding) Fates() []Fate {
	loss := LosesNothing
	if r.Needed() {
		loss = LosesNewest
	}
	var all []Fate
	for _, end := range r.Ends {
		all = append(all, Fate{end.Node, loss})
	}
	return all
}

// Fates returns the fate of each partition.
func (r *ManagedRefounding) Fates() []Fate {
	var all []Fate
	for _, g := range r.Groups {
		f := Fate{g.Longest, LosesNewest}
		switch {
		case g.Longest == "":
			f.Loss = LosesAll
		case g.Kept:
			f.Loss = LosesNothing
		case g.Old:
			f.Loss = LosesMoved
		}
		all = append(all, f)
	}
	return all
}

// Needed reports whether the nodes cannot go on by themselves when those that are lost begin with empty data
// directories.
func (r *Refounding) Needed() bool { return 2*len(r.Left) <= len(r.Left[0].Voters) }

// Needed reports whether the nodes cannot go on by themselves when those that are lost begin with empty data
// directories: a partition or the control group has lost a majority of its replicas.
func (r *ManagedRefounding) Needed() (bool, error) {
	unfinished := func(s *Stopped) bool { return s.Unfinished }
	if slices.ContainsFunc(r.Groups, func(g Regrouping) bool { return !g.Kept }) || slices.ContainsFunc(r.Left, unfinished) {
		return true, nil
	}
	left := map[string]raftlog.Remains{}
	for _, s := range r.voters {
		dir, group := s.Control()
		if !onDisk(vfs.OS, dir) {
			continue
		}
		m, err := raftlog.Remaining(dir, group, false)
		if err != nil {
			return false, fmt.Errorf("%s: %w", s.Dir, err)
		}
		if !m.Partial {
			left[s.Node] = m
		}
	}
	return !raftlog.Electable(left), nil
}

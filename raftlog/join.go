package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// A replica that joins a group begins empty, and gets the log from the group's leader. If its
// node has never been a member, it has promised nothing to anybody. If it was one, it has
// forgotten entries that it had acknowledged. A voter must not do that (rebuild), but a node that
// has left may, because it comes back like this:
//
//  1. The removal of the node, entry k, is committed, and its files are gone (Leave, or a new
//     disk). Only then the leader of some term t invites it: the leader confirms that it leads and
//     that the node is no member, and says where its log ends, at k or later (Invite).
//  2. The replica takes that term, unless its own is later, and a marker records the end of
//     that log (Join). Until its log has reached this end the replica does not stand for
//     election, and votes as if it had that log (votesFor).
//  3. It is added without a vote, and gets one when it has caught up (Change).
//
// Why that is safe. As long as the node had its files, it kept Raft's rules, and after that it said
// nothing. So Raft's own proof holds for what it said before: whoever leads in a term after t has
// entry k, and with it everything that the node helped to commit. Such a leader does not count on
// the node before it has been added again. What the node says after its return is safe
// too: it follows no leader of a term before t, and votes only for logs that hold entry k.
//
// So the word of one leader is enough, where a rebuild needs that of all other voters. It is enough
// even if term and vote have been lost with the log: the old vote could only help a candidate
// that lacks entry k, which loses anyway. If they are there, they are kept.
//
// The joining replica reads old configurations first, and may find itself a voter in them, even
// the only one, which needs nobody's consent to lead. So raft's timeouts are off until the
// marker is gone (joining).
//
// A crash during Join leaves the term without a marker, and Join is called again. Later the
// marker is there, and Open goes on.

// Invite returns where the log of this leader ends, for the Join of a node that is about to be
// added. It fails if the node is a member: one that has lost its files must be removed first.
// What the node has left of an earlier replica must be removed (Leave) before Invite is called.
func (g *Group) Invite(ctx context.Context, node string) (End, error) {
	end, err := g.invite(ctx, node)
	if err != nil {
		return End{}, fmt.Errorf("group %d: invite %s: %w", g.cfg.ID, node, err)
	}
	return end, nil
}

func (g *Group) invite(ctx context.Context, node string) (End, error) {
	l, inst := g.leadingNow(), g.instance()
	if l == nil || inst == nil {
		return End{}, ErrNotLeader
	}
	if err := g.Confirm(ctx); err != nil {
		return End{}, err
	}
	if g.Members().has(node) || g.isMember(node) {
		return End{}, errors.New("it is a member: remove it first")
	}
	last := inst.raft.LastIndex()
	term, held := g.store.termAt(last)
	if !held || Term(term) != l.term || g.leadingNow() != l || Term(inst.raft.CurrentTerm()) != l.term {
		return End{}, ErrNotLeader
	}
	return End{Term: l.term, LogTerm: l.term, Last: Index(last)}, nil
}

// Join prepares an empty folder for a replica that an existing group is about to add. The
// group's leader tells leader, term and the end of its log (Invite). Then Open starts the
// replica, with Config.Voters == nil. Join does nothing if the folder has been prepared before.
func Join(dir string, stable *StableStore, group uint32, leader string, end End) error {
	r := closedReplica(dir, stable, group)
	if err := r.join(leader, end); err != nil {
		return fmt.Errorf("group %d: join: %w", group, err)
	}
	return nil
}

func closedReplica(dir string, stable *StableStore, group uint32) *rebuild {
	cfg := &Config{ID: group, Dir: dir, Stable: stable, FS: stable.fs}
	return &rebuild{cfg: cfg, path: filepath.Join(dir, rebuildFile), stable: stable.group(group)}
}

func (r *rebuild) join(leader string, end End) error {
	if leader == "" || end.Term == 0 || end.Last == 0 {
		return fmt.Errorf("a leader must say where its log ends, not %q %+v", leader, end)
	}
	found, err := r.readMarker()
	if err != nil || found && r.marker.Phase == phaseCatchingUp {
		return err
	}
	names, err := r.cfg.FS.List(r.cfg.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !vfs.IsAside(name) {
			return fmt.Errorf("%s is not empty: there is %s. If the node has left the group, remove the replica first", r.cfg.Dir, name)
		}
	}
	if r.lostTerm() < end.Term {
		if err := r.storeVote(end.Term, leader); err != nil {
			return err
		}
	}
	return r.write(marker{Phase: phaseCatchingUp, Term: end.Term, Until: end.Last, LogTerm: cmp.Or(end.LogTerm, end.Term)})
}

// Leave removes the folder of a replica that is not open and not a member any more, as a leader has
// said after Confirm: the replica itself may know only an old configuration. Its term and vote
// stay in the stable store, since a voter must not forget them. If Leave fails or the process ends
// meanwhile, Open refuses what is left with ErrLeft, and Leave can be called again.
func Leave(dir string, stable *StableStore, group uint32) error {
	r := closedReplica(dir, stable, group)
	if err := r.leave(); err != nil {
		return fmt.Errorf("group %d: remove a replica: %w", group, err)
	}
	return nil
}

func (r *rebuild) leave() error {
	names, err := r.cfg.FS.List(r.cfg.Dir)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		if err := r.markLeaving(); err != nil {
			return err
		}
	}
	for _, name := range names {
		path := filepath.Join(r.cfg.Dir, name)
		if slices.Contains(wiped, name) {
			if err := removeFiles(r.cfg.FS, path); err != nil {
				return err
			}
		}
		if name != rebuildFile {
			if err := removeFile(r.cfg.FS, path); err != nil {
				return err
			}
		}
	}
	if err := r.cfg.FS.Remove(r.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := r.cfg.FS.Remove(r.cfg.Dir); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return r.cfg.FS.SyncDir(filepath.Dir(r.cfg.Dir))
}

// markLeaving writes the marker that makes Open refuse the replica. While a replica is being
// wiped, only the old marker has its term.
func (r *rebuild) markLeaving() error {
	_, _ = r.readMarker() // it may be damaged
	term, err := r.stable.GetUint64(keyTerm)
	if Term(term) < r.marker.Term && (err == nil || err.Error() == "not found") {
		if err := r.stable.SetUint64(keyTerm, uint64(r.marker.Term)); err != nil {
			return err
		}
	}
	return r.write(marker{Phase: phaseLeaving})
}

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
	"github.com/roomlog/roomlog/transport/admin"
)

// backupWaits is how long a replica has to apply what was acknowledged before a backup began. The HTTP server gives an
// answer a little longer.
const backupWaits = 10 * time.Second

// Backup implements admin.Source.
func (n *Node) Backup(ctx context.Context, id int, have admin.Backed, w io.Writer) error {
	p := n.replicas.Get(id)
	if p == nil {
		return n.noReplica(id)
	}
	if err := n.follow(ctx, p); err != nil {
		return err
	}
	err := p.Group().Backup(ctx, raftlog.Backed{
		Last: raftlog.Index(have.Last), Term: raftlog.Term(have.Term), Sum: uint32(have.Sum),
		Oldest: raftlog.Index(have.Oldest), Newest: raftlog.Index(have.Newest),
	}, w)
	if errors.Is(err, raftlog.ErrOtherPast) {
		return fmt.Errorf("%w: %w", admin.ErrConflict, err)
	}
	return err
}

// follow waits until a replica has applied everything that was acknowledged before the call.
func (n *Node) follow(ctx context.Context, p *partition.Partition) error {
	ctx, cancel := context.WithTimeout(ctx, backupWaits)
	defer cancel()
	every := time.NewTicker(10 * time.Millisecond)
	defer every.Stop()
	last, unsure := n.confirmedLast(ctx, p)
	for unsure != nil || p.Group().Status().Applied < last {
		select {
		case <-every.C:
		case <-ctx.Done():
			if unsure != nil {
				return fmt.Errorf("partition %d: it is not clear where the log ends: %w", p.ID(), unsure)
			}
			return fmt.Errorf("partition %d: %s has applied %d of %d entries: %w", p.ID(), n.cfg.Name, p.Group().Status().Applied, last, ctx.Err())
		}
		if unsure != nil {
			last, unsure = n.confirmedLast(ctx, p)
		}
	}
	return nil
}

// confirmedLast returns the end of the leader's log. A majority must follow it still: a leader that was replaced
// meanwhile lacks newer entries.
func (n *Node) confirmedLast(ctx context.Context, p *partition.Partition) (raftlog.Index, error) {
	st := p.Group().Status()
	if st.Leader == "" {
		return 0, errors.New("there is no leader")
	}
	last, err := n.lastOf(ctx, st.Leader, p)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", st.Leader, err)
	}
	following := 0
	for _, voter := range st.Voters {
		if voter == n.cfg.Name {
			if leader, _ := p.Group().Leader(); leader == st.Leader {
				following++
			}
		} else if other, err := n.askDistantState(ctx, voter, uint32(p.ID())); err == nil && other.Leader == st.Leader {
			following++
		}
	}
	if 2*following <= len(st.Voters) {
		return 0, fmt.Errorf("only %d of %d voters follow %s", following, len(st.Voters), st.Leader)
	}
	return last, nil
}

// BackupFolder has a backup of all partitions. It looks like the data directory of a node, so that it can be verified,
// but no node starts with it.
type BackupFolder struct{ data *dataDir }

// backupNode is the name of that node. No real one can have it.
const backupNode = "(backup)"

// BackedCluster is the cluster whose backup it is.
type BackedCluster struct {
	ID         string
	Partitions int
	Version    uint64 // of its members; 0 if they are fixed
	Copies     int    // of each partition
}

// OpenBackup opens the backup of a cluster, or begins it in an empty folder.
func OpenBackup(path string, of BackedCluster) (*BackupFolder, error) {
	have, err := loadMembers(vfs.OS, path)
	if err != nil {
		return nil, err
	}
	names, err := os.ReadDir(path)
	switch {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return nil, err
	case have.State == nil && len(names) > 0, have.State != nil && !isBackup(have.State):
		return nil, fmt.Errorf("%s is not a backup: name an empty folder", path)
	case have.State != nil && have.State.Cluster != of.ID:
		return nil, fmt.Errorf("%s is a backup of another cluster, or of this one before it was founded anew: name an empty folder", path)
	}
	if have.State != nil && of.Version <= have.State.Version { // the cluster did not tell its newest settings
		of.Version, of.Copies = have.State.Version, have.State.Policy.Copies
	}
	state := &control.State{
		Version: max(of.Version, 1), Cluster: of.ID, Partitions: of.Partitions, Policy: control.Policy{Copies: of.Copies},
		Members: map[string]control.Member{backupNode: {State: control.Active}},
		Groups:  make([]control.Replicas, of.Partitions),
	}
	for i := range state.Groups {
		state.Groups[i].Voters = []string{backupNode}
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	if err := saveMembers(vfs.OS, path, membersOnDisk{Format: unfinishedFormat, State: state}); err != nil {
		return nil, err
	}
	b := new(BackupFolder)
	if b.data, err = openDataDir(path, identity{Node: backupNode, Partitions: of.Partitions}); err != nil {
		return nil, err
	}
	return b, nil
}

// IsBackup reports whether the directory is a backup.
func (s *Stopped) IsBackup() bool { return s.Node == backupNode }

func isBackup(s *control.State) bool { _, is := s.Members[backupNode]; return is }

// Held returns what the backup has of a partition.
func (b *BackupFolder) Held(id int) (admin.Backed, error) {
	have, err := b.partition(id).Held()
	return admin.Backed{
		Last: uint64(have.Last), Term: uint64(have.Term), Sum: uint64(have.Sum),
		Oldest: uint64(have.Oldest), Newest: uint64(have.Newest),
	}, err
}

// Receive stores what a node's Backup has written. progress is told the last index.
func (b *BackupFolder) Receive(id int, r io.Reader, progress func(last uint64)) error {
	_, err := b.partition(id).Receive(r, func(last raftlog.Index) { progress(uint64(last)) })
	return err
}

func (b *BackupFolder) partition(id int) raftlog.BackupDir {
	return raftlog.BackupDir{Dir: b.data.partition(id), Group: uint32(id)}
}

// Close lets others use the backup.
func (b *BackupFolder) Close() error { return b.data.close() }

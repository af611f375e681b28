package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Restoration makes the data directory of a node from a backup. The node begins a new cluster of its own with all
// partitions, and other nodes join that. The data directory of a cluster with fixed members will do, too, if it is all that
// is left: it may be that of a node without a vote, and lack partitions that were damaged.
type Restoration struct {
	From string // the backup
	To   string // the data directory; it may have certificates, but no data
	Node string
	Peer string // the node's address for others
	Rack string
	// Empty: partitions that the backup lacks begin empty.
	Empty bool
}

// Run returns the ID of the new cluster. progress, if not nil, is told how many bytes were copied, and their total.
func (r Restoration) Run(ctx context.Context, progress func(done, total int64)) (string, error) {
	backup, err := OpenStopped(r.From)
	if err != nil {
		return "", err
	}
	defer backup.Close()
	if !backup.IsBackup() && backup.Managed != "" {
		return "", fmt.Errorf("%s is not a backup, but the data directory of node %s: \"roomlog recover plan %s\" says how to go on with it", r.From, backup.Node, r.From)
	}
	if lacks, err := lacking(backup); err != nil {
		return "", err
	} else if lacks != nil && !r.Empty {
		return "", fmt.Errorf("%s lacks partitions %s, or has only a part of them: complete it if it is a backup (\"roomlog backup\"), or go on with what there is with --empty-partitions", r.From, strings.Join(lacks, ", "))
	}
	if err := r.clear(); err != nil {
		return "", err
	}
	state := control.State{Version: 1, Cluster: newLife(), Partitions: backup.Partitions, Policy: control.Policy{Copies: len(backup.Voters)}}
	if backup.IsBackup() {
		state = *backup.members.State
	}
	state.Members = map[string]control.Member{r.Node: {Peer: r.Peer, Rack: r.Rack, State: control.Active}}
	state.Groups = make([]control.Replicas, state.Partitions)
	for i := range state.Groups {
		state.Groups[i].Voters = []string{r.Node}
	}
	if err := os.MkdirAll(r.To, 0o700); err != nil {
		return "", err
	}
	// In this order: no node starts with a part of it, and an interrupted restoration can be repeated.
	if err := saveMembers(vfs.OS, r.To, membersOnDisk{Format: unfinishedFormat, State: &state, Restores: true}); err != nil {
		return "", err
	}
	data, err := openDataDir(r.To, identity{Node: r.Node, Partitions: state.Partitions})
	if err != nil {
		return "", err
	}
	err = (&copying{ctx: ctx, progress: progress}).all(filepath.Join(r.To, "raft"), filepath.Join(r.From, "raft"))
	if err == nil { // the terms and votes of another cluster do not count here
		err = os.RemoveAll(data.stable())
	}
	if err == nil {
		err = settle(data, state.Partitions)
	}
	if err := errors.Join(err, data.close()); err != nil {
		return "", err
	}
	restored, err := OpenStopped(r.To)
	if err != nil {
		return "", err
	}
	defer restored.Close()
	again, err := NewManagedRefounding([]*Stopped{restored})
	if err != nil {
		return "", err
	}
	err = again.Apply(ctx)
	return again.Cluster, err
}

// lacking returns the partitions of which the backup has nothing, or only a part because it was interrupted.
func lacking(backup *Stopped) (partitions []string, err error) {
	for id := range backup.Partitions {
		var m raftlog.Remains
		if onDisk(vfs.OS, backup.Partition(id)) {
			if m, err = raftlog.Remaining(backup.Partition(id), uint32(id), false); err != nil {
				return nil, err
			}
		}
		part, err := raftlog.BackupDir{Dir: backup.Partition(id)}.IsPart()
		if err != nil {
			return nil, err
		}
		if m.Last == 0 || part {
			partitions = append(partitions, strconv.Itoa(id))
		}
	}
	return partitions, nil
}

// settle stores the terms of the partitions.
func settle(data *dataDir, partitions int) error {
	stable, err := raftlog.OpenStable(data.stable())
	if err != nil {
		return err
	}
	for id := range partitions {
		if onDisk(vfs.OS, data.partition(id)) && err == nil {
			err = raftlog.BackupDir{Dir: data.partition(id), Group: uint32(id)}.Settle(stable)
		}
	}
	return errors.Join(err, stable.Close())
}

// clear refuses a directory with data, and removes what an interrupted restoration has left.
func (r Restoration) clear() error {
	left, err := loadMembers(vfs.OS, r.To)
	if err != nil {
		return err
	}
	if !left.Restores {
		for _, name := range []string{"node.json", "raft", membersFile} {
			if _, err := os.Stat(filepath.Join(r.To, name)); !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("%s has data already: name another directory, or move that away", r.To)
			}
		}
		return nil
	}
	for _, name := range []string{"raft", "node.json", livesFile} {
		if err := os.RemoveAll(filepath.Join(r.To, name)); err != nil {
			return err
		}
	}
	return nil
}

// copying copies files and folders, and makes them durable.
type copying struct {
	ctx         context.Context
	progress    func(done, total int64) // may be nil
	done, total int64
}

func (c *copying) all(to, from string) error {
	err := filepath.WalkDir(from, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			c.total += info.Size()
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.folder(to, from)
}

func (c *copying) folder(to, from string) error {
	names, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := vfs.OS.MkdirAll(to); err != nil {
		return err
	}
	for _, name := range names {
		one := c.file
		if name.IsDir() {
			one = c.folder
		}
		if err := one(filepath.Join(to, name.Name()), filepath.Join(from, name.Name())); err != nil {
			return err
		}
	}
	return vfs.OS.SyncDir(to)
}

func (c *copying) file(to, from string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	for err == nil {
		var n int64
		n, err = io.CopyN(target, source, 16<<20)
		if c.done += n; c.progress != nil {
			c.progress(c.done, c.total)
		}
		err = cmp.Or(c.ctx.Err(), err)
	}
	if errors.Is(err, io.EOF) {
		err = target.Sync()
	}
	return errors.Join(err, target.Close())
}

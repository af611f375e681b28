package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Stopped is the data directory of a node that is not running. The node cannot start until
// Close. Nothing in the directory is changed, so the disk may be read-only.
type Stopped struct {
	Dir        string
	Node       string
	Partitions int
	Members    []string // names, sorted
	Voters     []string // members with a vote
	Replaced   []string // members whose data directory was given up, and that have not joined again
	Unfinished bool     // the cluster is being founded anew, so its list of members is not complete
	Managed    string   // ID of a cluster whose members can change; the node may lack partitions then

	identity identity // content of node.json
	members  membersOnDisk
	lock     *os.File // nil for a copy without a lock file
}

// ErrNoData: the directory never was a node's data directory.
var ErrNoData = errors.New("no node's data directory")

// OpenStopped fails if the node is running, with ErrNoData, or with a *raftlog.DamageError if
// node.json is damaged.
func OpenStopped(path string) (*Stopped, error) {
	s := &Stopped{Dir: path}
	if err := s.take(); err != nil {
		return nil, err
	}
	if err := s.identify(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Version returns the version of the state of the cluster that the node knows; 0 if the members are fixed.
func (s *Stopped) Version() uint64 {
	if s.members.State == nil {
		return 0
	}
	return s.members.State.Version
}

// Steers reports whether this node alone has a vote in the control group.
func (s *Stopped) Steers() bool {
	return s.members.State != nil && !othersVote(s.Node, s.members.State)
}

// Close allows the node to start again.
func (s *Stopped) Close() error {
	if s.lock == nil {
		return nil
	}
	return unlock(s.lock)
}

func (s *Stopped) take() (err error) {
	s.lock, err = os.Open(filepath.Join(s.Dir, "LOCK"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if err := syscall.Flock(int(s.lock.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err != nil {
		pid, _ := io.ReadAll(io.LimitReader(s.lock, 32))
		s.Close()
		return fmt.Errorf("data directory %s is in use by process %s; stop the node first", s.Dir, strings.TrimSpace(string(pid)))
	}
	return nil
}

// identify reads node.json strictly, since it has no checksum.
func (s *Stopped) identify() error {
	name := filepath.Join(s.Dir, "node.json")
	data, err := os.ReadFile(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Stat(filepath.Join(s.Dir, "raft")); err != nil {
			return fmt.Errorf("%s: %w", s.Dir, ErrNoData)
		}
		return &raftlog.DamageError{Path: name, Reason: "the file is missing"}
	case err != nil:
		return err
	}
	var have identity
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&have); err != nil {
		return &raftlog.DamageError{Path: name, Offset: d.InputOffset(), Reason: err.Error()}
	}
	if have.Format < plainFormat || have.Format > managedFormat {
		return formatError(s.Dir, have.Format)
	}
	s.identity = have
	s.Node, s.Partitions, s.Members = have.Node, have.Partitions, slices.Sorted(maps.Keys(have.Members))
	s.Voters = votersOf(have.Members, have.Nonvoters)
	if have.Format == managedFormat {
		if s.members, err = loadMembers(vfs.OS, s.Dir); err != nil {
			return err
		} else if s.members.State == nil {
			return &raftlog.DamageError{Path: filepath.Join(s.Dir, membersFile), Reason: "the file is missing"}
		}
		r := rosterOf(s.members.State, nil)
		s.Managed, s.Members, s.Voters = s.members.State.Cluster, r.names(), r.leads
		s.Unfinished = s.members.Format == unfinishedFormat
		s.Replaced = slices.DeleteFunc(r.names(), func(name string) bool { return s.members.State.Members[name].Life != "" })
	}
	if s.Partitions < 1 || !slices.Contains(s.Members, s.Node) {
		return &raftlog.DamageError{Path: name, Reason: fmt.Sprintf("%d partitions on node %q of %q cannot be", s.Partitions, s.Node, s.Members)}
	}
	return nil
}

// CheckKey checks the size of the key for stateless resets. A node that has never started has none.
func (s *Stopped) CheckKey() error {
	name := filepath.Join(s.Dir, "reset.key")
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Size() != 32:
		return &raftlog.DamageError{Path: name, Offset: min(info.Size(), 32), Reason: fmt.Sprintf("it has %d bytes, not 32", info.Size())}
	}
	return nil
}

// Stable returns the file with the terms and votes of the partitions.
func (s *Stopped) Stable() string { return (&dataDir{path: s.Dir}).stable() }

// Partition returns the folder of a partition.
func (s *Stopped) Partition(id int) string { return (&dataDir{path: s.Dir}).partition(id) }

// Control returns the folder and number of the control group. A node may have no replica of it.
func (s *Stopped) Control() (dir string, group uint32) { return controlFolder(s.Dir), controlGroup }

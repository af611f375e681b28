package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// membersFile has the newest state of the control group that this node has seen. Without it the nodes
// of a cluster whose members can change would not find each other after a power cut: nobody would know
// an address until there is a leader, and there is no leader until nodes are linked.
const (
	membersFile   = "members.json"
	membersFormat = 1
	// unfinishedFormat: the cluster is being founded again, and until that is done no node may start.
	// Versions that cannot do that refuse the format.
	unfinishedFormat = 2
)

type membersOnDisk struct {
	Format int            `json:"format"`
	State  *control.State `json:"state"`
	// Before is the state of the old cluster, if this one was founded again from its data. It is
	// cleared when the node starts.
	Before *control.State `json:"before,omitempty"`
	// Restores: a backup is being restored into this directory, which has nothing of its own yet.
	Restores bool `json:"restores,omitempty"`
}

// readMembers returns nil for a cluster whose members are fixed.
func readMembers(fsys vfs.FS, dir string) (*control.State, error) {
	have, err := loadMembers(fsys, dir)
	switch {
	case err != nil || have.Format != unfinishedFormat:
	case isBackup(have.State):
		return nil, fmt.Errorf("data directory %s: this is a backup: make a data directory of it with roomlog restore", dir)
	case have.Restores:
		return nil, fmt.Errorf("data directory %s: its restoration was interrupted: repeat roomlog restore", dir)
	default:
		return nil, fmt.Errorf("data directory %s: founding the cluster anew was interrupted: repeat roomlog recover apply", dir)
	}
	return have.State, err
}

// loadMembers reads the file as it is. If there is none, the State is nil.
func loadMembers(fsys vfs.FS, dir string) (have membersOnDisk, err error) {
	name := filepath.Join(dir, membersFile)
	data, err := readFile(fsys, name)
	if errors.Is(err, fs.ErrNotExist) {
		return have, nil
	} else if err != nil {
		return have, err
	}
	err = json.Unmarshal(data, &have)
	known := have.Format == membersFormat || have.Format == unfinishedFormat
	switch {
	case err != nil || known && (have.State == nil || have.State.Version == 0):
		return membersOnDisk{}, fmt.Errorf("%s is damaged: replace it by that of another node of the cluster, which may be older than this one", name)
	case !known:
		return membersOnDisk{}, fmt.Errorf("%s has format %d, this version reads format %d: run the version that wrote it, or a later one", name, have.Format, membersFormat)
	}
	return have, nil
}

func writeMembers(fsys vfs.FS, dir string, s *control.State) error {
	return saveMembers(fsys, dir, membersOnDisk{Format: membersFormat, State: s})
}

func saveMembers(fsys vfs.FS, dir string, m membersOnDisk) error {
	data, err := json.MarshalIndent(m, "", " ")
	if err != nil {
		return err
	}
	return writeDurably(fsys, filepath.Join(dir, membersFile), append(data, '\n'))
}

// admitTo returns an error if a node must not take part with its life.
func admitTo(s *control.State, node string, told identityInfo) error {
	m, member := s.Members[node]
	switch {
	case !member || told.Life != "" && m.Life == told.Life && (told.Cluster == "" || told.Cluster == s.Cluster):
		return nil
	case told.Life == "": // its directory may be empty, and it would vote all the same
		return fmt.Errorf("%s runs a version of roomlog that does not know clusters whose members can change: update it", node)
	case told.New:
		return fmt.Errorf("the data directory of %s is empty: it has to join the cluster first", node)
	case told.Cluster != "" && told.Cluster != s.Cluster:
		return fmt.Errorf("the data directory of %s belongs to another cluster: check its --data", node)
	}
	return fmt.Errorf("the data directory of %s has been replaced by another since: to use the node again start it with an empty one", node)
}

func knowsLeads(told []byte) bool {
	var i info
	return json.Unmarshal(told, &i) == nil && i.Managed
}

package node

import (
	"cmp"
	"crypto/rand"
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
	"sync"
	"syscall"

	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// The formats of the data directory. Format 1 had one bolt file per partition and no snapshots. A
// directory has format 2 until the level of a partition rises: versions that know only format 2
// cannot read its log any more. Format 4 belongs to a cluster whose members can change, which earlier
// versions would start with the wrong ones.
const (
	plainFormat   = 2
	guardFormat   = 3
	managedFormat = 4
)

// dataDir is a node's folder:
//
//	LOCK         held while a process uses the folder
//	node.json    the node, cluster and partitions that it belongs to; checked at every start
//	reset.key    32 bytes, QUIC's stateless reset key
//	raft/        stable.db with all partitions' terms and votes, and a folder pNNNN
//	             of each partition: log/ snapshots/ rooms/ FENCED REBUILD
type dataDir struct {
	fs         vfs.FS
	inMemory   bool // see Config.InMemory
	path       string
	lock       *os.File
	partitions int // of the cluster

	upgrading sync.Mutex // held while upgrade reads and rewrites node.json
}

// identity is what must not change between two starts with the same data directory.
type identity struct {
	Format     int               `json:"format"`
	Node       string            `json:"node"`
	Partitions int               `json:"partitions"`
	Members    map[string]string `json:"members"` // null if they can change: see members.json
	Nonvoters  []string          `json:"nonvoters,omitempty"`

	anew bool // what the directory says about a cluster does not count: it has never belonged to one
}

// openDataDir locks a directory of the operating system's file system, and checks its identity.
func openDataDir(path string, want identity) (*dataDir, error) {
	d := &dataDir{fs: vfs.OS, path: path}
	if err := d.open(want); err != nil {
		return nil, err
	}
	return d, nil
}

// open creates the directory if necessary, locks it, and checks its identity.
func (d *dataDir) open(want identity) error {
	if err := d.fs.MkdirAll(filepath.Join(d.path, "raft")); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if d.inMemory {
		return d.check(want)
	}
	lock, err := os.OpenFile(filepath.Join(d.path, "LOCK"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		pid, _ := os.ReadFile(lock.Name())
		lock.Close()
		return fmt.Errorf("data directory %s is in use by process %s; stop that or name another directory",
			d.path, strings.TrimSpace(string(pid)))
	}
	err = errors.Join(lock.Truncate(0), d.check(want))
	if err == nil {
		_, err = lock.WriteAt(fmt.Appendf(nil, "%d\n", os.Getpid()), 0)
	}
	if err != nil {
		unlock(lock)
		return err
	}
	d.lock = lock
	return nil
}

func (d *dataDir) close() error {
	if d.inMemory {
		return nil
	}
	return unlock(d.lock)
}

// unlock gives up a lock. A child that is just being started may have a copy of the file for a moment, so closing it
// is not enough.
func unlock(lock *os.File) error {
	return errors.Join(syscall.Flock(int(lock.Fd()), syscall.LOCK_UN), lock.Close())
}

// check compares node.json with want. In a new directory it writes the file.
func (d *dataDir) check(want identity) error {
	want.Format = plainFormat
	if want.Members == nil {
		want.Format = managedFormat
	}
	name := filepath.Join(d.path, "node.json")
	data, err := readFile(d.fs, name)
	if errors.Is(err, fs.ErrNotExist) {
		return d.write(want)
	} else if err != nil {
		return err
	}
	var have identity
	if err := json.Unmarshal(data, &have); err != nil {
		return fmt.Errorf("%s is damaged: %w; roomlog verify %s says what to do", name, err, d.path)
	}
	switch {
	case have.Format < plainFormat || have.Format > managedFormat:
		return formatError(d.path, have.Format)
	case have.Node != want.Node:
		return fmt.Errorf("data directory %s belongs to node %q, this is node %q; correct --data or --node", d.path, have.Node, want.Node)
	case want.anew:
		return d.write(want)
	case want.Partitions != 0 && have.Partitions != want.Partitions:
		return fmt.Errorf("data directory %s has %d partitions, the configuration says %d; the number is fixed when the cluster is created",
			d.path, have.Partitions, want.Partitions)
	}
	d.partitions = have.Partitions
	if want.Members == nil { // the control group knows them
		return nil
	}
	haveNames, wantNames := slices.Sorted(maps.Keys(have.Members)), slices.Sorted(maps.Keys(want.Members))
	if !slices.Equal(haveNames, wantNames) {
		return fmt.Errorf("data directory %s is of a cluster of %s, the configuration says %s; correct the configuration; to change members, run roomlog cluster init first",
			d.path, strings.Join(haveNames, ", "), strings.Join(wantNames, ", "))
	}
	if !slices.Equal(have.Nonvoters, want.Nonvoters) {
		return fmt.Errorf("data directory %s is of a cluster with these nonvoters: %s; the configuration says: %s; correct the configuration; to change members, run roomlog cluster init first",
			d.path, listOrNone(have.Nonvoters), listOrNone(want.Nonvoters))
	}
	return nil
}

// write writes the first node.json.
func (d *dataDir) write(first identity) error {
	first.Partitions = cmp.Or(first.Partitions, DefaultPartitions)
	d.partitions = first.Partitions
	data, err := json.MarshalIndent(first, "", "  ")
	if err != nil {
		return err
	}
	return writeDurably(d.fs, filepath.Join(d.path, "node.json"), append(data, '\n'))
}

// upgrade raises the format in node.json.
func (d *dataDir) upgrade(format int) error {
	d.upgrading.Lock()
	defer d.upgrading.Unlock()
	name := filepath.Join(d.path, "node.json")
	data, err := readFile(d.fs, name)
	if err != nil {
		return err
	}
	var have identity
	if err := json.Unmarshal(data, &have); err != nil || have.Format >= format {
		return err
	}
	have.Format = format
	if data, err = json.MarshalIndent(have, "", "  "); err != nil {
		return err
	}
	return writeDurably(d.fs, name, append(data, '\n'))
}

func listOrNone(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// formatError says what to do with a directory of another format. Nodes of format 1 do not
// talk to this version, so nothing can be rebuilt from them. And a single node with an empty
// directory would be a voter that has forgotten its votes.
func formatError(path string, format int) error {
	if format > managedFormat {
		return fmt.Errorf("data directory %s has format %d, this version reads and writes format %d: "+
			"run the version that wrote it, or a later one", path, format, managedFormat)
	}
	return fmt.Errorf("data directory %s has format %d, which a version before this one has written; "+
		"this version keeps its log in format %d and cannot convert it. "+
		"Run that version to read the messages; to begin anew with this one, stop all nodes and start each with an empty --data directory "+
		"(not one alone: it would have forgotten what it has voted and acknowledged)", path, format, managedFormat)
}

// resetKey returns the directory's key for stateless resets. It creates the key first if necessary.
func (d *dataDir) resetKey() (key [32]byte, err error) {
	name := filepath.Join(d.path, "reset.key")
	data, err := readFile(d.fs, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		rand.Read(key[:])
		return key, writeDurably(d.fs, name, key[:])
	case err != nil:
		return key, err
	case len(data) != len(key):
		return key, fmt.Errorf("%s has %d bytes, not %d; remove it to get a new one", name, len(data), len(key))
	}
	return [32]byte(data), nil
}

func (d *dataDir) stable() string { return filepath.Join(d.path, "raft", "stable.db") }

func (d *dataDir) partition(id int) string {
	return filepath.Join(d.path, "raft", fmt.Sprintf("p%04d", id))
}

// openStable opens the store of terms and votes.
func (d *dataDir) openStable() (*raftlog.StableStore, error) {
	if d.inMemory {
		return raftlog.OpenPlainStable(d.fs, d.stable())
	}
	return raftlog.OpenStable(d.stable())
}

// maxFileSize limits the files that readFile reads. The largest, members.json, is far smaller.
const maxFileSize = 1 << 30

func readFile(fsys vfs.FS, name string) ([]byte, error) { return vfs.ReadFile(fsys, name, maxFileSize) }

// writeDurably replaces a file atomically. Only one goroutine at a time may write a given file.
func writeDurably(fsys vfs.FS, name string, data []byte) error {
	return vfs.WriteFile(fsys, name, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

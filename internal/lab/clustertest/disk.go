package clustertest

import (
	"os"
	"path/filepath"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// unsynced is the file system of nodes on virtual time. Their disks never lose power, so syncs would only cost real time.
var unsynced = syncHookFS{FS: vfs.OS}

// syncHookFS syncs nothing. It calls sync whenever a file of a Raft log would be synced. Other files are left out because
// the node writes some of them under a mutex, where a hook that sleeps would stop virtual time.
type syncHookFS struct {
	vfs.FS
	sync func()
}

func (f syncHookFS) Open(name string) (vfs.File, error)   { return f.open(f.FS.Open, name) }
func (f syncHookFS) Create(name string) (vfs.File, error) { return f.open(f.FS.Create, name) }
func (f syncHookFS) SyncDir(string) error                 { return nil }
func (f syncHookFS) MkdirAll(dir string) error            { return os.MkdirAll(dir, 0o700) }

func (f syncHookFS) open(open func(string) (vfs.File, error), name string) (vfs.File, error) {
	file, err := open(name)
	if err != nil {
		return nil, err
	}
	if filepath.Base(filepath.Dir(name)) != "log" {
		return syncHookFile{File: file}, nil
	}
	return syncHookFile{File: file, sync: f.sync}, nil
}

type syncHookFile struct {
	vfs.File
	sync func()
}

func (f syncHookFile) Sync() error {
	if f.sync != nil {
		f.sync()
	}
	return nil
}

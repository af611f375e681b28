package raftlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// OpenPlainStable is like OpenStable, but is meant for an in-memory file system, which bolt cannot use because it
// memory-maps its file. The store's contents are kept in a plain file, which OpenStable cannot read. Join and Leave also
// use fsys when they are given this store.
func OpenPlainStable(fsys vfs.FS, path string) (*StableStore, error) {
	value, err := vfs.ReadFile(fsys, path, math.MaxInt32)
	if errors.Is(err, fs.ErrNotExist) {
		value, err = encodeStable(nil), nil
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	groups, err := decodeStable(path, 0, value)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return &StableStore{path: path, disk: plainStable{fsys, path}, fs: fsys, groups: groups}, nil
}

// plainStable replaces its file atomically on every write.
type plainStable struct {
	fs   vfs.FS
	path string
}

func (p plainStable) Set(_, value []byte) error {
	return vfs.WriteFile(p.fs, p.path, func(w io.Writer) error {
		_, err := w.Write(value)
		return err
	})
}

func (plainStable) Close() error { return nil }

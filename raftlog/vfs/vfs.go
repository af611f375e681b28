// Package vfs is the part of a file system that a log needs. Tests replace it with
// one that forgets what was not synced.
//
// What a caller may rely on after a crash: the bytes of a file that a returned
// Sync covers, and the names in a directory that a returned SyncDir covers.
// Anything else may be there, missing, or there in part, in units of a disk sector.
package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// FS is a file system. Names are paths as package os takes them; errors wrap
// fs.ErrNotExist and fs.ErrExist. Safe for concurrent use.
type FS interface {
	// Open opens a file that exists for reading and writing.
	Open(name string) (File, error)
	// Create creates an empty file and opens it. It fails if the name exists.
	Create(name string) (File, error)
	Rename(from, to string) error
	Remove(name string) error
	// List returns the names in a directory, sorted; none if the directory does not exist.
	List(dir string) ([]string, error)
	// SyncDir makes the names in a directory durable.
	SyncDir(dir string) error
	// MkdirAll creates a directory and its parents, durably.
	MkdirAll(dir string) error
}

// File is an open file. Reads and writes at offsets may run concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync makes the file's bytes and its size durable (fdatasync).
	Sync() error
	Truncate(size int64) error
	Size() (int64, error)
	Close() error
}

// OS is the operating system's file system.
var OS FS = osFS{}

type osFS struct{}

func (osFS) Open(name string) (File, error) { return open(name, os.O_RDWR) }

// ReadOnly is OS for those who only read: the disk may be mounted read-only.
var ReadOnly FS = readOnlyFS{}

type readOnlyFS struct{ osFS }

func (readOnlyFS) Open(name string) (File, error) { return open(name, os.O_RDONLY) }

func (osFS) Create(name string) (File, error) {
	return open(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func open(name string, flags int) (File, error) {
	var f *os.File
	err := Outlast(func() (err error) { f, err = os.OpenFile(name, flags, 0o600); return err })
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

func (osFS) Rename(from, to string) error { return os.Rename(from, to) }
func (osFS) Remove(name string) error     { return os.Remove(name) }

func (osFS) List(dir string) ([]string, error) {
	var entries []fs.DirEntry
	err := Outlast(func() (err error) { entries, err = os.ReadDir(dir); return err })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

func (osFS) SyncDir(dir string) error {
	var d *os.File
	if err := Outlast(func() (err error) { d, err = os.Open(dir); return err }); err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (o osFS) MkdirAll(dir string) error {
	parent := filepath.Dir(dir)
	info, err := os.Stat(dir)
	switch {
	case err == nil && !info.IsDir():
		return &fs.PathError{Op: "mkdir", Path: dir, Err: syscall.ENOTDIR}
	case err == nil:
		// The process that created it may have been killed before that was durable. The
		// parent of an old directory may be unreadable for us.
		if err := o.SyncDir(parent); !errors.Is(err, fs.ErrPermission) {
			return err
		}
		return nil
	}
	if parent != dir {
		if err := o.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return o.SyncDir(parent)
}

// Uncache tells the system that it need not keep the synced bytes between two offsets of a
// file in memory. Linux keeps its page cache in folios of the size in which they were first
// written or read, and counts a whole folio as written when one of its bytes changes.
func Uncache(f File, from, to int64) {
	if u, ok := f.(interface{ uncache(from, to int64) }); ok {
		u.uncache(from, to)
	}
}

type osFile struct{ *os.File }

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// asideSuffix marks an unfinished file; nothing reads it.
const asideSuffix = ".tmp"

// WriteFile writes a file atomically: after a crash it is complete or unchanged. It writes
// and syncs another file, renames it to name, and syncs the directory. One writer per name.
func WriteFile(fsys FS, name string, write func(io.Writer) error) (err error) {
	aside := name + asideSuffix
	if err := fsys.Remove(aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(aside)
	if err != nil {
		return err
	}
	w := &offsetWriter{w: f}
	if err = errors.Join(write(w), f.Sync(), f.Close()); err == nil {
		err = fsys.Rename(aside, name)
	}
	if err != nil {
		fsys.Remove(aside)
		return fmt.Errorf("write %s: %w", name, err)
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// IsAside reports whether name is that of a file which WriteFile left unfinished.
func IsAside(name string) bool { return strings.HasSuffix(name, asideSuffix) }

// openToRead opens a file that the caller only reads, and so need not be allowed to write.
func openToRead(fsys FS, name string) (File, error) {
	if _, ok := fsys.(osFS); ok {
		fsys = ReadOnly
	}
	return fsys.Open(name)
}

// ReadFile reads a whole file of at most limit bytes.
func ReadFile(fsys FS, name string, limit int64) (_ []byte, err error) {
	f, err := openToRead(fsys, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("%s has %d bytes, more than the %d expected", name, size, limit)
	}
	data := make([]byte, size)
	if _, err := f.ReadAt(data, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return data, nil
}

// Exists reports whether there is a file of that name.
func Exists(fsys FS, name string) (bool, error) {
	f, err := openToRead(fsys, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	}
	return true, f.Close()
}

// RemoveAll removes a file, or a directory with everything in it. It is not an error if the name does not exist.
func RemoveAll(fsys FS, name string) error {
	err := fsys.Remove(name)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	children, listErr := fsys.List(name)
	if listErr != nil || len(children) == 0 {
		return err
	}
	for _, child := range children {
		if err := RemoveAll(fsys, filepath.Join(name, child)); err != nil {
			return err
		}
	}
	return fsys.Remove(name)
}

type offsetWriter struct {
	w  io.WriterAt
	at int64
}

func (o *offsetWriter) Write(p []byte) (int, error) {
	n, err := o.w.WriteAt(p, o.at)
	o.at += int64(n)
	return n, err
}

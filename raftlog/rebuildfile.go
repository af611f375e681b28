package raftlog

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// marker records how far a rebuild is.
type marker struct {
	Format int
	Phase  string
	// Term is the lowest that the replica may have: while wiping, what is known of the
	// lost term; when catching up, what the replica has promised.
	Term  Term
	Until Index // when catching up: the log is complete once it reaches this index
	// LogTerm is the term in which the log ends at Until; 0: Term.
	LogTerm Term
}

// wiped are the group's folders whose files a rebuild removes.
var wiped = []string{logDir, snapshotsDir, "rooms"}

// Rebuilding reports whether the replica in a folder, Config.Dir, is being rebuilt.
func Rebuilding(dir string) (bool, error) { return RebuildingOn(vfs.OS, dir) }

// RebuildingOn is like Rebuilding, but uses the given file system.
func RebuildingOn(fsys vfs.FS, dir string) (bool, error) {
	return vfs.Exists(fsys, filepath.Join(dir, rebuildFile))
}

// wipe removes the replica's files. A crash may leave any of them.
func (r *rebuild) wipe() error {
	for _, name := range wiped {
		if err := removeFiles(r.cfg.FS, filepath.Join(r.cfg.Dir, name)); err != nil {
			return err
		}
	}
	if err := r.stable.replace(nil); err != nil {
		return err
	}
	return removeFile(r.cfg.FS, filepath.Join(r.cfg.Dir, fenceFile))
}

func removeFiles(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		if err := fsys.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return fsys.SyncDir(dir)
}

func removeFile(fsys vfs.FS, name string) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// readMarker reads the marker, a line of JSON and its checksum as hex digits.
func (r *rebuild) readMarker() (found bool, err error) {
	data, err := vfs.ReadFile(r.cfg.FS, r.path, markerLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	line, sum, ok := bytes.Cut(data, []byte("\n"))
	var m marker
	if !ok || string(sum) != r.sum(line) || json.Unmarshal(line, &m) != nil {
		return true, &DamageError{Path: r.path, Reason: "not what was written"}
	}
	if m.Format != markerFormat || !slices.Contains([]string{phaseWiping, phaseCatchingUp, phaseLeaving}, m.Phase) {
		return true, fmt.Errorf("%s: format %d, phase %q is not known to this program", r.path, m.Format, m.Phase)
	}
	r.marker = m
	return true, nil
}

func (r *rebuild) write(m marker) error {
	m.Format = markerFormat
	line, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := r.cfg.FS.MkdirAll(r.cfg.Dir); err != nil {
		return err
	}
	err = vfs.WriteFile(r.cfg.FS, r.path, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s\n%s", line, r.sum(line))
		return err
	})
	if err != nil {
		return err
	}
	r.mu.Lock()
	r.marker = m
	r.mu.Unlock()
	return nil
}

func (r *rebuild) sum(line []byte) string {
	group := binary.LittleEndian.AppendUint32(nil, r.cfg.ID)
	return fmt.Sprintf("%08x\n", crc32.Update(crc32.Checksum(group, castagnoli), castagnoli, line))
}

package node

import (
	"encoding/json"
	"path/filepath"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Known returns how many partitions the cluster of a data directory has, and whether its members can
// change. The directory may be in use. For a new one Known returns 0.
func Known(dir string) (partitions int, managed bool) { return known(vfs.OS, dir) }

func known(fsys vfs.FS, dir string) (partitions int, managed bool) {
	data, err := readFile(fsys, filepath.Join(dir, "node.json"))
	var have identity
	if err != nil || json.Unmarshal(data, &have) != nil {
		return 0, false
	}
	return have.Partitions, have.Format >= managedFormat
}

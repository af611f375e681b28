package node

import (
	"fmt"
	"path/filepath"
)

// RemovedError: the cluster has given up this data directory. The node can only join anew.
type RemovedError struct {
	Node string
	Why  string // what another node says; may be ""
}

func (e *RemovedError) Error() string {
	if e.Why != "" {
		return e.Why
	}
	return fmt.Sprintf("node %s was removed from the cluster, or its data directory was replaced: to use it again start it with an empty --data directory and --join", e.Node)
}

// removedFile is in a data directory that the cluster has given up, and holds its life. It counts for nothing if
// the directory gets another one, because a cluster is founded anew from it.
const removedFile = "removed"

func (n *Node) noteRemoved() error {
	return writeDurably(n.cfg.FS, filepath.Join(n.data.path, removedFile), []byte(n.lives.get().Life))
}

func (n *Node) wasRemoved() bool {
	life, err := readFile(n.cfg.FS, filepath.Join(n.data.path, removedFile))
	return err == nil && string(life) == n.lives.get().Life
}

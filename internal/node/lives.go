package node

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// A voter must not forget what it has acknowledged and for whom it has voted. So each data
// directory has an identity, its life: 128 random bits. Nodes remember each other's lives. If
// a known node comes with another life, it has forgotten everything and must be rebuilt
// before it votes. A life that was replaced in this way must not come back, since the others
// no longer count on it.
//
// livesFile keeps the lives. Versions of roomlog without it ignore the file. Their
// directories get a life at the next start.
const (
	livesFile   = "lives.json"
	livesFormat = 1
)

// lives is what a data directory knows of itself and of the others.
type lives struct {
	Format int    `json:"format"`
	Life   string `json:"life"`
	// Cluster is the ID of the cluster; "" if it is not known yet.
	Cluster string `json:"cluster,omitempty"`
	// Known: the other voters have accepted this life. Until then it does not vote.
	Known bool `json:"known"`
	// Joins: the replicas are being rebuilt from other nodes.
	Joins bool `json:"joins,omitempty"`
	// Rebuilds: an operator has asked for a full rebuild, and old data may still be there. A
	// start that finds this asks the others again.
	Rebuilds bool `json:"rebuilds,omitempty"`
	// Begun: every replica has data on disk. From then on an empty one counts as damaged.
	Begun bool `json:"begun"`
	// Before is the old cluster, if this one was founded again from its data. It is cleared
	// when the node starts.
	Before string `json:"before,omitempty"`
	// Others are the lives of the other voters.
	Others map[string]string `json:"others,omitempty"`
}

var errLivesDamaged = errors.New("is damaged")

func newLife() string {
	var life [16]byte
	rand.Read(life[:])
	return hex.EncodeToString(life[:])
}

// registry keeps a lives in its file. It is safe for concurrent use.
type registry struct {
	fs     vfs.FS
	path   string
	self   string
	voters []string

	claiming chan struct{} // holds a token while Node.takeOver runs
	forgets  atomic.Bool   // the last claim of another node could not be saved

	mu    sync.Mutex
	lives lives
	next  *lives // what anew will save; the others already know it
	waits string // what the node waits for before it can begin
}

// openRegistry reads the file. If there is none, it creates one: for a new directory, or for
// one that a version without lives has written and that already has replicas.
func openRegistry(fsys vfs.FS, dir, self string, voters []string, partitions int, replicas func() int) (*registry, error) {
	r := &registry{fs: fsys, path: filepath.Join(dir, livesFile), self: self, voters: voters, claiming: make(chan struct{}, 1)}
	data, err := readFile(fsys, r.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		first := lives{Life: newLife()}
		if held := replicas(); held > 0 {
			first.Cluster, first.Known, first.Begun = oldCluster(voters, partitions), true, held == partitions
		}
		return r, r.change(func(l *lives) { *l = first })
	case err != nil:
		return nil, err
	}
	if err := json.Unmarshal(data, &r.lives); err != nil || len(r.lives.Life) != 32 {
		r.lives = lives{}
		remedy := "start the node once with --rebuild all to rebuild its replicas"
		if !CanRebuild(self, voters) {
			remedy = fmt.Sprintf("write a new one with the node's messages as they are, while no node runs:\n  roomlog recover apply %s --out seeds", dir)
		}
		return r, fmt.Errorf("%s %w: restore it from a copy, or %s", r.path, errLivesDamaged, remedy)
	}
	if r.lives.Format != livesFormat {
		return nil, fmt.Errorf("%s has format %d, this version reads format %d: run the version that wrote it, or a later one", r.path, r.lives.Format, livesFormat)
	}
	return r, nil
}

// oldCluster returns the ID of a cluster that was founded without one. All nodes compute the same.
func oldCluster(voters []string, partitions int) string {
	return clusterID("format 2", fmt.Sprint(partitions), fmt.Sprintf("%q", voters))
}

func clusterID(parts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return hex.EncodeToString(sum[:16])
}

// epoch returns the epoch of all rooms, or "" as long as the cluster is not known. Seqs can be given
// again only after a cluster was founded anew from what was left of it, and then its ID is another.
func (n *Node) epoch() string {
	if cluster := n.lives.get().Cluster; cluster != "" {
		return clusterID("epoch", cluster)[:16]
	}
	return ""
}

// change changes the lives, first on disk.
func (r *registry) change(f func(*lives)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changeLocked(f)
}

// changeLocked is change for callers that hold mu.
func (r *registry) changeLocked(f func(*lives)) error {
	next := r.lives
	next.Others = maps.Clone(next.Others)
	f(&next)
	next.Format = livesFormat
	data, err := json.MarshalIndent(next, "", "  ")
	if err != nil {
		return err
	}
	if err := writeDurably(r.fs, r.path, append(data, '\n')); err != nil {
		return err
	}
	r.lives = next
	return nil
}

func (r *registry) get() lives {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lives
}

// identityInfo is what a node tells the others about its life. Versions without lives tell nothing.
type identityInfo struct {
	Life    string            `json:"life,omitempty"`
	Cluster string            `json:"cluster,omitempty"`
	New     bool              `json:"new,omitempty"`   // the others need not accept it yet: it does not vote
	Lives   map[string]string `json:"lives,omitempty"` // of the voters, as far as it knows them
	// Rebuilds: all replicas are about to be rebuilt, but nothing is removed yet.
	Rebuilds bool `json:"rebuilds,omitempty"`
}

func (r *registry) info() identityInfo {
	r.mu.Lock()
	l, rebuilds := r.lives, r.next != nil
	if rebuilds {
		l = *r.next
	}
	r.mu.Unlock()
	all := maps.Clone(l.Others)
	if all == nil {
		all = map[string]string{}
	}
	all[r.self] = l.Life
	return identityInfo{Life: l.Life, Cluster: l.Cluster, New: !l.Known, Lives: all, Rebuilds: rebuilds}
}

// admit returns an error if a node must not take part with its life. It remembers lives that
// it sees for the first time.
func (r *registry) admit(node string, told identityInfo) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case told.Life == "" || !r.lives.Known || r.next != nil:
		return nil
	case told.Cluster != "" && told.Cluster != r.lives.Cluster:
		return fmt.Errorf("the data directory of %s belongs to another cluster than that of %s, or one of them to this one before it was founded anew: "+
			"check --data of the node that differs from most others, or start that one once with --rebuild all, if nobody needs the messages in it", node, r.self)
	case told.New || !slices.Contains(r.voters, node) || !slices.Contains(r.voters, r.self):
		return nil
	case r.lives.Others[node] == "":
		_ = r.rememberLocked(node, told.Life) // if this fails, the next link tries again
	case r.lives.Others[node] != told.Life:
		return fmt.Errorf("the data directory of %s has been replaced by another since; to use it again start %s once with --rebuild all", node, node)
	}
	return nil
}

// claimed accepts a new life of a node.
func (r *registry) claimed(node string, told identityInfo) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lives.Others[node] == told.Life {
		return nil
	}
	return r.rememberLocked(node, told.Life)
}

// rememberLocked saves the life of another node. The caller holds mu.
func (r *registry) rememberLocked(node, life string) error {
	return r.changeLocked(func(l *lives) {
		if l.Others == nil {
			l.Others = map[string]string{}
		}
		l.Others[node] = life
	})
}

// prepareAnew announces a new life to the others, which accept it even if they have rejected
// the old one. anew saves it. Then the old data must go.
func (r *registry) prepareAnew() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next = &lives{Life: newLife(), Joins: true, Rebuilds: true}
}

func (r *registry) anew(cluster string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next.Cluster = cluster
	err := r.changeLocked(func(l *lives) { *l = *r.next })
	r.next = nil
	return err
}

func (r *registry) waitFor(what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waits = what
}

// waiting returns what an empty data directory waits for before it can begin, or "".
func (r *registry) waiting() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waits
}

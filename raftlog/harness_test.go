package raftlog

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// patience is how long a test waits before it concludes that something will never happen.
const patience = time.Minute

// testHeartbeat is the heartbeat timeout of a cluster, unless a test chooses another.
const testHeartbeat = 300 * time.Millisecond

// events wakes goroutines that wait for a condition whenever something has happened.
type events struct {
	mu      sync.Mutex
	changed chan struct{}
}

func newEvents() *events { return &events{changed: make(chan struct{})} }

func (e *events) happened() {
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.changed)
	e.changed = make(chan struct{})
}

func (e *events) next() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.changed
}

// until reports whether cond became true within limit. It checks cond at every event, and on a
// ticker because some changes cause no event.
func (e *events) until(limit time.Duration, cond func() bool) bool {
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		changed := e.next()
		if cond() {
			return true
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-deadline.C:
			return cond()
		}
	}
}

// network connects the nodes of a cluster with pipes. Each direction between two nodes can be cut:
// its connections close, and new ones fail.
type network struct {
	events *events

	mu      sync.Mutex
	up      map[string]bool    // nodes whose process runs
	cut     map[[2]string]bool // directions
	layers  map[string]*pipeLayer
	conns   map[net.Conn][2]string // both ends of each pipe, with its direction
	waiting map[string]int         // calls in WaitUp, by waiting node

	dialTime time.Duration // how long it takes to connect
}

func newNetwork(e *events) *network {
	return &network{events: e, up: map[string]bool{}, cut: map[[2]string]bool{}, layers: map[string]*pipeLayer{},
		conns: map[net.Conn][2]string{}, waiting: map[string]int{}}
}

func (n *network) set(f func()) {
	n.mu.Lock()
	f()
	for conn, way := range n.conns {
		if !n.open(way[0], way[1]) {
			conn.Close()
			delete(n.conns, conn)
		}
	}
	n.mu.Unlock()
	n.events.happened()
}

// reset closes all connections. New ones can be made at once.
func (n *network) reset() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for conn := range n.conns {
		conn.Close()
	}
	clear(n.conns)
}

// open must be called with mu held.
func (n *network) open(from, to string) bool {
	return n.up[to] && n.up[from] && !n.cut[[2]string{from, to}]
}

func (n *network) waitingAt(node string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.waiting[node]
}

// links is one node's view of the network.
type links struct {
	*network
	self string
}

func (l links) Up(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open(l.self, node)
}

func (l links) WaitUp(ctx context.Context, node string) error {
	count := func(d int) {
		l.mu.Lock()
		l.waiting[l.self] += d
		l.mu.Unlock()
		l.events.happened()
	}
	count(1)
	defer count(-1)
	for {
		changed := l.events.next()
		if l.Up(node) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pipeLayer is a node's StreamLayer. Each start of raft on the node gets a new one.
type pipeLayer struct {
	network *network
	self    string
	come    chan net.Conn
	done    chan struct{}
	once    sync.Once
}

func (n *network) layer(node string) *pipeLayer {
	l := &pipeLayer{network: n, self: node, come: make(chan net.Conn), done: make(chan struct{})}
	n.mu.Lock()
	n.layers[node] = l
	n.mu.Unlock()
	return l
}

func (l *pipeLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.come:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *pipeLayer) Close() error {
	l.once.Do(func() {
		close(l.done)
		n := l.network
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.layers[l.self] != l {
			return
		}
		delete(n.layers, l.self)
		for conn, way := range n.conns {
			if way[0] == l.self || way[1] == l.self {
				conn.Close()
				delete(n.conns, conn)
			}
		}
	})
	return nil
}

func (l *pipeLayer) Addr() net.Addr { return pipeAddr(l.self) }

type pipeAddr string

func (pipeAddr) Network() string  { return "pipe" }
func (a pipeAddr) String() string { return string(a) }

var errCut = errors.New("no way there")

func (l *pipeLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	n, to := l.network, string(address)
	n.mu.Lock()
	dialTime := n.dialTime
	n.mu.Unlock()
	time.Sleep(dialTime)
	here, there := net.Pipe()
	n.mu.Lock()
	target := n.layers[to]
	if target == nil || !n.open(l.self, to) || n.layers[l.self] != l {
		n.mu.Unlock()
		return nil, errCut
	}
	n.conns[here], n.conns[there] = [2]string{l.self, to}, [2]string{l.self, to}
	n.mu.Unlock()
	select {
	case target.come <- there:
		return here, nil
	case <-target.done:
	case <-l.done:
	}
	here.Close()
	return nil, errCut
}

// machine is a StateMachine that records its entries. A test can block it in Apply. Each process of
// a node has its own.
type machine struct {
	events *events
	gate   gate
	check  func(Entry) error // checks each entry, if set before the first one is applied

	mu       sync.Mutex
	entries  []Entry
	restored []Index // the indexes of the snapshots
	refuses  error   // returned by Restore
	wrong    error
}

func (m *machine) Apply(entries []Entry) []any {
	m.gate.pass()
	m.mu.Lock()
	results := make([]any, len(entries))
	for i, e := range entries {
		if n := len(m.entries); n > 0 && m.entries[n-1].Index >= e.Index && m.wrong == nil {
			m.wrong = fmt.Errorf("entry %d was applied after entry %d", e.Index, m.entries[n-1].Index)
		}
		if m.check != nil && m.wrong == nil {
			m.wrong = m.check(e)
		}
		m.entries = append(m.entries, e)
		results[i] = fmt.Sprintf("%s is %d", e.Data, e.Index)
	}
	m.mu.Unlock()
	m.events.happened()
	return results
}

func (m *machine) Restore(index Index, r io.Reader) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.events.happened()
	if m.refuses != nil {
		return m.refuses
	}
	m.restored = append(m.restored, index)
	m.entries = nil
	return gob.NewDecoder(r).Decode(&m.entries)
}

// write writes the state as it was after the entry at index.
func (m *machine) write(index Index) func(io.Writer) error {
	return func(w io.Writer) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		n, _ := slices.BinarySearchFunc(m.entries, index+1, func(e Entry, i Index) int { return cmp.Compare(e.Index, i) })
		return gob.NewEncoder(w).Encode(m.entries[:n])
	}
}

// restores returns the indexes of the snapshots that the machine was restored from.
func (m *machine) restores() []Index {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.restored)
}

// seen returns the data of the applied entries, in order.
func (m *machine) seen() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []string
	for _, e := range m.entries {
		all = append(all, string(e.Data))
	}
	return all
}

func (m *machine) has(data string) bool { return slices.Contains(m.seen(), data) }

// gate blocks goroutines while it is shut.
type gate struct {
	mu     sync.Mutex
	opened chan struct{} // nil while open
	held   int
}

func (g *gate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened == nil {
		g.opened = make(chan struct{})
	}
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
}

func (g *gate) pass() {
	g.mu.Lock()
	opened := g.opened
	g.held++
	g.mu.Unlock()
	if opened != nil {
		<-opened
	}
	g.mu.Lock()
	g.held--
	g.mu.Unlock()
}

func (g *gate) holds() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.opened != nil && g.held > 0
}

// node is a place where a replica runs. Its group, stable store and machine belong to its current
// process.
type node struct {
	name    string
	dir     string
	group   *Group // nil while the process is down
	stable  *StableStore
	machine *machine
	roles   gate // LeaderChanged passes it when this node becomes the leader
	disk    gate // every write to the log passes it

	live  atomic.Pointer[Group] // group, for goroutines other than the test's
	calls atomic.Int32          // running calls of LeaderChanged
	cuts  atomic.Int32          // raft's calls of DeleteRange, in all processes
}

func (n *node) stablePath() string { return n.dir + "-stable.db" } // next to the directory that Open creates

// openStable opens the node's stable store. It uses a plain file, because bolt would wait for the real disk.
func (n *node) openStable() (*StableStore, error) {
	return OpenPlainStable(crashfs.NoSync, n.stablePath())
}

// openTestStable is like openStable, but fails the test on an error.
func (n *node) openTestStable(t *testing.T) *StableStore {
	t.Helper()
	stable, err := n.openStable()
	if err != nil {
		t.Fatal(err)
	}
	return stable
}

// gatedFS blocks writes to the files of the log while its gate is shut. A test cannot simulate a hanging disk by locking
// the store's mutex, because a goroutine that waits for a mutex stops virtual time.
type gatedFS struct {
	vfs.FS
	gate *gate
}

func (g gatedFS) Open(name string) (vfs.File, error)   { return g.wrap(name, g.FS.Open) }
func (g gatedFS) Create(name string) (vfs.File, error) { return g.wrap(name, g.FS.Create) }

func (g gatedFS) wrap(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f, err := open(name)
	if err != nil || filepath.Base(filepath.Dir(name)) != logDir {
		return f, err
	}
	return gatedFile{f, g.gate}, nil
}

type gatedFile struct {
	vfs.File
	gate *gate
}

func (f gatedFile) WriteAt(p []byte, offset int64) (int, error) {
	f.gate.pass()
	return f.File.WriteAt(p, offset)
}

// countingLog counts how often raft truncates the log.
type countingLog struct {
	raft.LogStore
	node    *node
	witness *witness // sees the logs of all nodes
}

func (l countingLog) StoreLogs(logs []*raft.Log) error {
	err := l.LogStore.StoreLogs(logs)
	if err == nil {
		l.witness.stored(l.node.name, logs)
	}
	return err
}

func (l countingLog) DeleteRange(min, max uint64) error {
	l.node.cuts.Add(1)
	err := l.LogStore.DeleteRange(min, max)
	if err == nil {
		l.witness.cut(l.node.name, min)
	}
	return err
}

// witness records which entries are durable on which node.
type witness struct {
	mu   sync.Mutex
	logs map[string]map[uint64]uint64 // by node: the term of each index
}

func (w *witness) stored(node string, logs []*raft.Log) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.logs[node] == nil {
		w.logs[node] = map[uint64]uint64{}
	}
	for _, l := range logs {
		w.logs[node][l.Index] = l.Term
	}
}

func (w *witness) cut(node string, from uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.logs[node], func(index, _ uint64) bool { return index >= from })
}

// copies returns how many nodes hold an entry.
func (w *witness) copies(e Entry) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, log := range w.logs {
		if log[uint64(e.Index)] == uint64(e.Term) {
			n++
		}
	}
	return n
}

func (n *node) leaderChanged(c *cluster, leader string) {
	if n.calls.Add(1) > 1 {
		c.t.Errorf("%s: LeaderChanged was called during another call", n.name)
	}
	defer n.calls.Add(-1)
	c.events.happened()
	if leader == n.name {
		n.roles.pass()
	}
}

// cluster is a group whose replicas all run in this process.
type cluster struct {
	t         testing.TB
	events    *events
	net       *network
	names     []string
	nodes     map[string]*node
	heartbeat time.Duration
	ringBytes int64
	change    func(*Config)     // changes every Config; may be nil
	check     func(Entry) error // checks each applied entry; may be nil
	// carry, if set, decides about the delivery of pushes. It calls deliver once, several times, or
	// never. It must not block.
	carry func(from, to string, deliver func())

	witness witness

	mu    sync.Mutex
	fatal []error // the errors passed to Fatal
}

// beat sends a heartbeat from one node to another and returns the answer.
func (c *cluster) beat(ctx context.Context, from, to string, term Term) (BeatAnswer, error) {
	var g *Group
	if n := c.nodes[to]; n != nil && (links{c.net, from}).Up(to) {
		g = n.live.Load()
	}
	if g == nil {
		return BeatAnswer{}, errCut
	}
	type answer struct {
		BeatAnswer
		known bool
	}
	answers := make(chan answer, 1)
	g.Beaten(from, term, func(a BeatAnswer, known bool) { answers <- answer{a, known} })
	select {
	case a := <-answers:
		if !a.known || !(links{c.net, from}).Up(to) {
			return BeatAnswer{}, errCut
		}
		return a.BeatAnswer, nil
	case <-ctx.Done():
		return BeatAnswer{}, ctx.Err()
	}
}

// push sends a push from one node to another. It reports whether the link is up.
func (c *cluster) push(from, to string, index Index, term Term) bool {
	target := c.nodes[to]
	if target == nil {
		return false // a peer that only the test knows
	}
	deliver := func() {
		if g := target.live.Load(); g != nil && (links{c.net, from}).Up(to) {
			g.Pushed(from, index, term)
		}
	}
	if c.carry != nil {
		c.carry(from, to, deliver)
	} else {
		deliver()
	}
	return (links{c.net, from}).Up(to)
}

// newCluster starts a cluster of nodes n1, n2, … that is closed when t ends.
func newCluster(t *testing.T, nodes int) *cluster {
	t.Helper()
	c := makeCluster(t, t.TempDir(), nodes)
	c.start(t)
	return c
}

// ruledCluster is for tests that block or isolate nodes without causing an election. n1 leads at once, and the heartbeat
// timeout is long.
func ruledCluster(t *testing.T, nodes int) *cluster {
	t.Helper()
	c := makeCluster(t, t.TempDir(), nodes)
	c.heartbeat = ruledHeartbeat
	c.start(t)
	c.crown()
	return c
}

const ruledHeartbeat = 10 * time.Second

// crown makes n1 the first leader, without waiting for an election.
func (c *cluster) crown() {
	c.t.Helper()
	g := c.nodes["n1"].group
	g.offerCandidacy(g.instance(), patience)
	c.handTo("n1")
}

func (c *cluster) start(t *testing.T) {
	t.Cleanup(c.end)
	for _, name := range c.names {
		c.open(name)
	}
}

func makeCluster(t testing.TB, dir string, nodes int) *cluster {
	e := newEvents()
	c := &cluster{t: t, events: e, net: newNetwork(e), nodes: map[string]*node{}, heartbeat: testHeartbeat}
	c.witness.logs = map[string]map[uint64]uint64{}
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		c.names = append(c.names, name)
		c.nodes[name] = &node{name: name, dir: filepath.Join(dir, name)}
	}
	return c
}

// end kills all live nodes. It reports errors that machines found or that were passed to Fatal.
func (c *cluster) end() {
	for _, name := range c.names {
		n := c.nodes[name]
		n.roles.open()
		n.disk.open()
		if n.machine != nil {
			n.machine.gate.open()
		}
	}
	for _, name := range c.names {
		c.kill(name)
	}
	for _, err := range c.fatals() {
		c.t.Errorf("Fatal was called: %v", err)
	}
}

// forgive forgets the errors passed to Fatal.
func (c *cluster) forgive() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fatal = nil
}

func (c *cluster) fatals() []error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.fatal)
}

// open starts a node's process.
func (c *cluster) open(name string) *node {
	c.t.Helper()
	n := c.nodes[name]
	if n.group != nil {
		c.t.Fatalf("%s is already running", name)
	}
	n.machine = &machine{events: c.events, check: c.check}
	c.net.set(func() { c.net.up[name] = true })
	stable, err := n.openStable()
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	n.stable = stable
	if n.group, err = Open(c.config(n, stable)); err != nil {
		c.t.Fatalf("open %s: %v", name, err)
	}
	n.live.Store(n.group)
	return n
}

func (c *cluster) config(n *node, stable *StableStore) Config {
	name := n.name
	cfg := Config{
		ID: 7, Node: name, Voters: c.names, Dir: n.dir, Machine: n.machine, Stable: stable,
		FS:      gatedFS{crashfs.NoSync, &n.disk},
		Streams: func() StreamLayer { return c.net.layer(name) },
		Links:   links{c.net, name},
		Beat: func(ctx context.Context, to string, term Term, _ bool) (BeatAnswer, error) {
			return c.beat(ctx, name, to, term)
		},
		Push:          func(to string, index Index, term Term) bool { return c.push(name, to, index, term) },
		Heartbeat:     c.heartbeat,
		RingBytes:     c.ringBytes,
		LeaderChanged: func(leader string, _ Term) { n.leaderChanged(c, leader) },
		Fatal: func(err error) {
			c.mu.Lock()
			c.fatal = append(c.fatal, fmt.Errorf("%s: %w", name, err))
			c.mu.Unlock()
			c.events.happened()
		},
		Logger:  slog.New(slog.DiscardHandler),
		wrapLog: func(log raft.LogStore) raft.LogStore { return countingLog{log, n, &c.witness} },
	}
	if c.change != nil {
		c.change(&cfg)
	}
	return cfg
}

// saveAll saves a snapshot on every live node and returns its index: the newest one that all have
// applied. No proposal may be in flight.
func (c *cluster) saveAll() Index {
	c.t.Helper()
	index := c.alive()[0].group.Applied()
	c.await("the same index everywhere", func() bool {
		index = c.alive()[0].group.Applied()
		return !slices.ContainsFunc(c.alive(), func(n *node) bool { return n.group.Applied() != index })
	})
	for _, n := range c.alive() {
		c.save(n, index)
	}
	return index
}

func (c *cluster) save(n *node, index Index) {
	c.t.Helper()
	if err := n.group.SaveSnapshot(index, n.machine.write(index)); err != nil {
		c.t.Fatalf("%s: %v", n.name, err)
	}
}

// trimAll trims the logs of all live nodes up to the snapshot at floor.
func (c *cluster) trimAll(floor Index) {
	c.t.Helper()
	for _, n := range c.alive() {
		if err := n.group.Trim(floor); err != nil {
			c.t.Fatalf("%s: %v", n.name, err)
		}
	}
}

// kill ends a node's process. It closes the connections first, so that the node cannot announce its
// end to the others.
func (c *cluster) kill(name string) {
	n := c.nodes[name]
	group := n.group
	if n.group = nil; group == nil {
		return
	}
	c.net.set(func() { c.net.up[name] = false })
	n.live.Store(nil)
	if err := within(c.t, patience, "Close", group.Close); err != nil {
		c.t.Errorf("close %s: %v", name, err)
	}
	if err := n.stable.Close(); err != nil {
		c.t.Errorf("close the stable store of %s: %v", name, err)
	}
	n.machine.mu.Lock()
	if n.machine.wrong != nil {
		c.t.Errorf("%s: %v", name, n.machine.wrong)
	}
	n.machine.mu.Unlock()
}

func (c *cluster) alive() []*node {
	var all []*node
	for _, name := range c.names {
		if n := c.nodes[name]; n.group != nil {
			all = append(all, n)
		}
	}
	return all
}

// isolate cuts a node off from all others, in both directions.
func (c *cluster) isolate(name string) {
	c.net.set(func() {
		for _, other := range c.names {
			c.net.cut[[2]string{name, other}], c.net.cut[[2]string{other, name}] = true, true
		}
	})
}

// separate cuts the link between two nodes, in both directions.
func (c *cluster) separate(a, b string) {
	c.net.set(func() { c.net.cut[[2]string{a, b}], c.net.cut[[2]string{b, a}] = true, true })
}

func (c *cluster) heal() { c.net.set(func() { clear(c.net.cut) }) }

// await fails the test if cond does not become true in time.
func (c *cluster) await(what string, cond func() bool) {
	c.t.Helper()
	if !c.events.until(patience, cond) {
		c.t.Fatalf("timed out after %v waiting for %s", patience, what)
	}
}

// takes fails the test unless f takes between least and most of virtual time.
func (c *cluster) takes(what string, least, most time.Duration, f func()) {
	c.t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took < least || took > most {
		c.t.Errorf("%s took %v, want between %v and %v", what, took, least, most)
	}
}

// leader waits for a leader that has confirmed its leadership and that all live nodes within its
// reach follow.
func (c *cluster) leader() *node {
	c.t.Helper()
	var found *node
	c.await("a leader", func() bool {
		for _, n := range c.alive() {
			if l := n.group.leadingNow(); n.group.Leading() && l != nil && isClosed(l.confirmed) && c.followed(n) {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func (c *cluster) followed(leader *node) bool {
	followers := 0
	for _, n := range c.alive() {
		if known, _ := n.group.Leader(); known == leader.name {
			followers++
		} else if (links{c.net, leader.name}).Up(n.name) {
			return false
		}
	}
	return followers > len(c.names)/2
}

// others returns the live nodes except n.
func (c *cluster) others(n *node) []*node {
	return slices.DeleteFunc(c.alive(), func(o *node) bool { return o == n })
}

// handTo transfers leadership to a node.
func (c *cluster) handTo(name string) *node {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for c.leader().name != name {
		if err := c.leader().group.Transfer(ctx, name); err != nil && ctx.Err() != nil {
			c.t.Fatalf("%v", err)
		}
	}
	return c.nodes[name]
}

// publish proposes data to the current leader until it is committed exactly once. If a fault of the test
// deposes the leader before the commit, publish asks the next leader whether data was committed.
func (c *cluster) publish(data string) {
	c.t.Helper()
	for {
		_, err := c.publishWithin(patience, data)
		if err == nil || errors.Is(err, ErrUnknown) && c.committed(data) {
			return
		}
		if !errors.Is(err, ErrUnknown) {
			c.t.Fatalf("publish %s: %v", data, err)
		}
	}
}

// committed reports whether data is committed. If it is not, it never will be.
func (c *cluster) committed(data string) (is bool) {
	c.t.Helper()
	c.await("a leader that knows what is committed", func() bool {
		for _, n := range c.alive() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			err := n.group.Confirm(ctx)
			cancel()
			if err == nil {
				is = n.machine.has(data)
				return true
			}
		}
		return false
	})
	return is
}

// publishWithin proposes data to the current leader until it is accepted or limit has passed. It
// returns the machine's result. It proposes data again only if the log does not hold it.
func (c *cluster) publishWithin(limit time.Duration, data string) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for {
		for _, n := range c.alive() {
			if !n.group.Leading() {
				continue
			}
			result, err := n.group.Propose([]byte(data)).Wait(ctx)
			if err == nil || errors.Is(err, ErrUnknown) {
				return result, err
			}
		}
		c.events.until(5*time.Millisecond, func() bool { return false })
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

// agree waits until all live nodes have applied the entry last, and checks that they applied the
// same entries. It returns their data.
func (c *cluster) agree(last string) []string {
	c.t.Helper()
	for _, n := range c.alive() {
		c.await(fmt.Sprintf("%s at %s", last, n.name), func() bool { return n.machine.has(last) })
	}
	want := c.alive()[0].machine.seen()
	for _, n := range c.alive()[1:] {
		if got := n.machine.seen(); !slices.Equal(got, want) {
			c.t.Errorf("%s applied %q, but %s applied %q", n.name, got, c.alive()[0].name, want)
		}
	}
	return want
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// within calls f and fails the test if f does not return within limit.
func within[T any](t testing.TB, limit time.Duration, what string, f func() T) T {
	t.Helper()
	done := make(chan T, 1)
	go func() { done <- f() }()
	select {
	case v := <-done:
		return v
	case <-time.After(limit):
		t.Fatalf("%s took more than %v", what, limit)
	}
	panic("unreachable")
}

// soon returns a context that ends after patience.
func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

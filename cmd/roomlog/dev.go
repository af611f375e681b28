package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/rights"
)

func newDev(a *app) *cobra.Command {
	opts := devcluster.Options{Web: true}
	var restart bool
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local cluster",
		Long: `Run a cluster of real processes on this machine until Ctrl-C, to try things out.
The directory keeps certificates, settings and data; the next call continues with
them. With another --nodes the cluster grows, or the last nodes leave it and their
directories are removed.

A node that dies stays down, unless --restart is given. "roomlog serve --config
DIR/n1/config.yaml" starts it again, and it then keeps running when dev ends. The
output of a node is in DIR/n1/log. To try the loss of a disk, remove everything in
DIR/n1 except config.yaml and the .pem files.`,
		Example: `  roomlog dev
  roomlog dev --nodes 5
  roomlog dev --data /tmp/cluster --nodes 1 --base-port 0`,
		Args: noArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&opts.Dir, "data", "roomlog-dev", "directory of the cluster")
	flags.IntVar(&opts.Nodes, "nodes", devcluster.DefaultNodes, "how many nodes")
	flags.IntVar(&opts.BasePort, "base-port", devcluster.DefaultBasePort,
		"first of the ports for clients; peers use those from 10 above it, operators from 20, browsers from 30; 0: any free ports")
	flags.IntVar(&opts.Partitions, "partitions", devcluster.DefaultPartitions, "how many partitions")
	flags.BoolVar(&restart, "restart", false, "restart nodes that have died")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		layout, err := a.prepareDev(opts, flags.Changed)
		if err != nil {
			return err
		}
		binary, err := os.Executable()
		if err != nil {
			return err
		}
		exits := make(chan devcluster.Exit, 2*devcluster.MaxNodes)
		stopping := make(chan struct{})
		cluster := devcluster.New(devcluster.Config{Layout: layout, Binary: binary, OnExit: func(e devcluster.Exit) {
			select {
			case exits <- e:
			case <-stopping:
			}
		}})
		d := dev{app: a, cluster: cluster, layout: layout, exits: exits, restart: restart, due: make(chan string), members: layoutMembers(a, layout)}
		if flags.Changed("nodes") {
			d.nodes = opts.Nodes
		}
		ctx, stop := untilHangup(cmd.Context())
		defer stop()
		outliveReaders()
		err = d.run(ctx)
		close(stopping)
		d.stop()
		return err
	}
	return cmd
}

// prepareDev lays out the cluster. Settings without a flag come from the directory.
func (a *app) prepareDev(opts devcluster.Options, given func(flag string) bool) (*devcluster.Layout, error) {
	for _, f := range []struct {
		name        string
		value       *int
		least, most int
	}{
		{"nodes", &opts.Nodes, 1, devcluster.MaxNodes},
		{"partitions", &opts.Partitions, 1, maxPartitions},
		{"base-port", &opts.BasePort, 0, maxBasePort},
	} {
		switch {
		case !given(f.name):
			*f.value = 0
		case *f.value < f.least || *f.value > f.most:
			return nil, usagef("--%s %d: give a number from %d to %d", f.name, *f.value, f.least, f.most)
		}
	}
	if given("base-port") && opts.BasePort == 0 {
		opts.BasePort = devcluster.FreePorts
	}
	if err := checkNewPorts(opts); err != nil {
		return nil, fmt.Errorf("cannot start a cluster in %s: %w", opts.Dir, err)
	}
	nodes := opts.Nodes
	if _, err := os.Stat(filepath.Join(opts.Dir, "profile.yaml")); err == nil {
		opts.Nodes = 0 // it may grow
	}
	layout, err := devcluster.Prepare(opts)
	if err != nil {
		return nil, err
	}
	if err := a.followMembers(layout); err != nil {
		return nil, err
	}
	if nodes > len(layout.Nodes) {
		if err := layout.Grow(nodes); err != nil {
			return nil, fmt.Errorf("the cluster of %s cannot grow: %w", layout.Dir, err)
		}
	}
	if err := layout.CheckPorts(); err != nil {
		return nil, fmt.Errorf("cannot start the cluster of %s: %w", layout.Dir, err)
	}
	return layout, nil
}

// maxBasePort leaves room for the ports of the largest cluster.
const maxBasePort = 65535 - 30 - devcluster.MaxNodes

// checkNewPorts checks the ports of a new cluster, before anything is written to its
// directory.
func checkNewPorts(opts devcluster.Options) error {
	if opts.BasePort == devcluster.FreePorts {
		return nil
	}
	if _, err := os.Stat(filepath.Join(opts.Dir, "profile.yaml")); err == nil {
		return nil // it has its own ports
	}
	base := cmp.Or(opts.BasePort, devcluster.DefaultBasePort)
	var planned devcluster.Layout
	for i := range cmp.Or(opts.Nodes, devcluster.DefaultNodes) {
		at := func(port int) string { return fmt.Sprintf("127.0.0.1:%d", port+i) }
		planned.Nodes = append(planned.Nodes, devcluster.Node{Name: fmt.Sprintf("n%d", i+1),
			Listen: at(base), Peer: at(base + 10), HTTP: at(base + 20), Web: at(base + 30)})
	}
	return planned.CheckPorts()
}

// processes is a devcluster.Cluster, or a fake in tests.
type processes interface {
	Start(node string) error
	WaitReady(ctx context.Context, nodes ...string) error
	PID(node string) (int, bool)
	Terminate(node string) error
	Ended(node string) <-chan struct{}
	Close() error
}

// dev runs a cluster.
type dev struct {
	app       *app
	cluster   processes
	layout    *devcluster.Layout
	exits     <-chan devcluster.Exit
	restart   bool
	due       chan string // nodes to be started again
	comesBack sync.Map    // nodes killed on the page, which starts them again
	page      string      // address of the match room, "" without
	nodes     int         // how many there shall be; 0: as many as there are
	members   members     // lets them join and leave
}

// devUpLimit is how long all nodes together may take until they serve. A node with much
// data reads it first.
const devUpLimit = 2 * time.Minute

func (d *dev) run(ctx context.Context) error {
	if err := d.start(ctx); err != nil {
		return ended(ctx, err)
	}
	if page, err := d.servePage(ctx); err != nil {
		d.notice("no match room: %v", err)
	} else {
		d.page = page
	}
	if err := d.printNodes(); err != nil && !errors.Is(err, syscall.EPIPE) { // "dev | head -1" needs no more
		return err
	}
	d.keep(ctx)
	return nil
}

// start starts all nodes, first those that belong to the cluster. Then others join or leave it.
func (d *dev) start(ctx context.Context) error {
	var old, joiners []string
	for _, n := range d.layout.Nodes {
		if n.Joins {
			joiners = append(joiners, n.Name)
		} else {
			old = append(old, n.Name)
		}
	}
	if err := d.up(ctx, old); err != nil {
		return err
	}
	if len(joiners) > 0 {
		if err := d.members.open(ctx); err != nil {
			return fmt.Errorf("the cluster cannot grow: %w", err)
		}
		d.notice("%s to the cluster", joinsText(joiners))
		if err := d.up(ctx, joiners); err != nil {
			return err
		}
	}
	if d.nodes == 0 || d.nodes >= len(d.layout.Nodes) {
		return nil
	}
	return d.shrink(ctx)
}

func joinsText(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0] + " is added"
	}
	return strings.Join(nodes, ", ") + " are added"
}

func (d *dev) up(ctx context.Context, nodes []string) error {
	for _, node := range nodes {
		if err := d.cluster.Start(node); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, devUpLimit)
	defer cancel()
	return d.cluster.WaitReady(ctx, nodes...)
}

// shrink removes the last nodes from the cluster, and then their directories.
func (d *dev) shrink(ctx context.Context) error {
	var leaving []string
	for _, n := range d.layout.Nodes[d.nodes:] {
		leaving = append(leaving, n.Name)
	}
	if err := d.members.open(ctx); err != nil {
		return fmt.Errorf("no node can leave the cluster: %w", err)
	}
	if err := d.members.remove(ctx, leaving); err != nil {
		return err
	}
	for _, node := range leaving {
		_ = d.cluster.Terminate(node) // most have ended by themselves
		<-d.cluster.Ended(node)
	}
	return d.layout.Drop(leaving...)
}

// stop asks all nodes to stop, and kills those that do not.
func (d *dev) stop() {
	if err := d.cluster.Close(); err != nil {
		d.notice("%v", err)
	}
}

func (d *dev) notice(format string, args ...any) {
	fmt.Fprintf(d.app.stderr, "roomlog: "+format+"\n", args...)
}

// devNodeLine is what dev prints in JSON.
type devNodeLine struct {
	Node   string `json:"node"`
	PID    int    `json:"pid"`
	Listen string `json:"listen"`
	Peer   string `json:"peer"`
	HTTP   string `json:"http"`
	Web    string `json:"web,omitempty"`
}

func (d *dev) printNodes() error {
	var lines []devNodeLine
	for _, n := range d.layout.Nodes {
		pid, _ := d.cluster.PID(n.Name)
		lines = append(lines, devNodeLine{Node: n.Name, PID: pid, Listen: n.Listen, Peer: n.Peer, HTTP: n.HTTP, Web: n.Web})
	}
	err := emitTable(d.app, lines, []string{"NODE", "PID", "LISTEN", "PEER", "HTTP", "WEB"}, func(l devNodeLine) []any {
		return []any{l.Node, l.PID, l.Listen, l.Peer, l.HTTP, l.Web}
	})
	if err != nil || d.app.output == "json" {
		return err
	}
	return d.app.emit(nil, d.printHints)
}

func (d *dev) printHints(w io.Writer) {
	profile, err := filepath.Abs(d.layout.Profile)
	if err != nil {
		profile = d.layout.Profile
	}
	procs, fromEnv := devcluster.Procs(len(d.layout.Nodes))
	why := "the nodes share this machine"
	if fromEnv {
		why = "from the environment"
	}
	self := os.Args[0]
	fmt.Fprintf(w, `
%s, data in %s, GOMAXPROCS=%s for each node (%s).
The output of a node is in %s.
The profile for clients is %s

In another terminal:
  export ROOMLOG_PROFILE=%s
  %s subscribe lobby
  echo hello | %s publish lobby
  %s partition list

The status page, to be opened in a browser: http://%s
  Its token: %s

%sCtrl-C stops these processes; a node brought back by hand with serve lives on.
`, plural(d.layout.Partitions, "partition"), d.layout.Dir, procs, why, filepath.Join(d.layout.Dir, "NODE", "log"), profile, profile, self, self, self, d.layout.Nodes[0].HTTP, d.layout.Token, d.webHint())
}

// demoTTL is how long the token that dev prints is valid: as long as servers allow by default.
const demoTTL = 24 * time.Hour

// webHint says how browsers connect. Directories of earlier versions have no secret for tokens.
func (d *dev) webHint() string {
	first := d.layout.Nodes[0]
	secret, err := tokenSecret("", first.Config)
	if err != nil {
		return "This directory has no secret for users' tokens, so there is no match room. A new one (--data) has one.\n\n"
	}
	everything := rights.Rooms{"**": rights.Subscribe | rights.Publish | rights.History | rights.Presence}
	token, err := rights.Sign(secret, rights.Grant{User: "demo", Expires: time.Now().Add(demoTTL), Rooms: everything})
	if err != nil {
		return ""
	}
	room := ""
	if d.page != "" {
		room = fmt.Sprintf("A match room, to be opened in a browser: http://%s\n\n", d.page)
	}
	return room + fmt.Sprintf(`For other browsers and curl, with a token that is valid for a day:
  ws://%s/connection/websocket
  http://%s/v1/rooms/lobby/messages
  %s

`, first.Web, first.Web, token)
}

const (
	restartFirst = 500 * time.Millisecond // doubles after each failure
	restartMost  = 15 * time.Second
	restartCalm  = 30 * time.Second // after running for this long, a node begins with restartFirst again
)

// restartAfter starts a node that has been killed on purpose. keep does it.
func (d *dev) restartAfter(ctx context.Context, node string, delay time.Duration) {
	time.AfterFunc(delay, func() {
		select {
		case d.due <- node:
		case <-ctx.Done():
		}
	})
}

// keep reports nodes that die, and with --restart starts them again, until ctx ends. It
// continues when no node is left: they may be started by hand.
func (d *dev) keep(ctx context.Context) {
	started := make(map[string]time.Time)
	delay := make(map[string]time.Duration)
	began := time.Now()
	retry := func(node string) {
		if time.Since(orTime(started[node], began)) > restartCalm {
			delay[node] = 0
		}
		delay[node] = min(max(restartFirst, 2*delay[node]), restartMost)
		d.notice("restarting %s in %v", node, delay[node])
		d.restartAfter(ctx, node, delay[node])
	}
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-d.exits:
			n, ours := d.layout.Node(e.Node)
			if !ours {
				break // it has left the cluster
			}
			if !e.Asked && d.members.left(ctx, e.Node) {
				d.notice("%s has left the cluster: removing %s", e.Node, n.Dir)
				if err := d.layout.Drop(e.Node); err != nil {
					d.notice("%v", err)
				}
				break
			}
			d.notice("%s (process %d) has ended: %s; it printed to %s", e.Node, e.PID, e.How, n.Log)
			if _, comes := d.comesBack.LoadAndDelete(e.Node); comes {
				break
			}
			if d.restart {
				retry(e.Node)
				break
			}
			d.notice("to bring it back: %s serve --config %s", os.Args[0], n.Config)
		case node := <-d.due:
			started[node] = time.Now()
			if err := d.cluster.Start(node); err != nil {
				d.notice("%v", err)
				retry(node)
				break
			}
			pid, _ := d.cluster.PID(node)
			d.notice("%s runs again as process %d", node, pid)
		}
	}
}

func orTime(t, def time.Time) time.Time {
	if t.IsZero() {
		return def
	}
	return t
}

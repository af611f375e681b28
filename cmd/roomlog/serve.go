package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/node"
)

// closeLimit is how long a clean stop takes at most.
const closeLimit = 3 * time.Second

const (
	readyPoll = 50 * time.Millisecond
	readyLate = 10 * time.Second // when the log says what a node is waiting for
)

func newServe(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run one node",
		Long: `Run one node until SIGINT or SIGTERM. SIGHUP reads the settings and certificates
again, as "roomlog node reload" does.

Each setting is a flag, a variable (--queue-bytes is ROOMLOG_QUEUE_BYTES) and a
key of the YAML file given with --config. Flags override variables, and variables
override the file. Paths in the file are relative to it. "roomlog config" with the
same flags prints the resulting settings.

A node refuses to start if its data is damaged or contradicts that of the other
nodes, and names the affected partitions. With --rebuild it discards their data
and rebuilds them from the other nodes, all of which must be running. Use it for
one start only: each start with --rebuild begins again.`,
		Example: `  roomlog serve --config /etc/roomlog/n1.yaml
  roomlog serve --node n1 --data /var/lib/roomlog/n1 --cluster n1=10.0.0.1:7410,n2=10.0.0.2:7410,n3=10.0.0.3:7410`,
		Args: noArgs,
	}
	addSettingFlags(cmd.Flags())
	rebuild := cmd.Flags().String("rebuild", "", "discard this node's data of these `PARTITIONS` and rebuild them from the other nodes: 3,5 or all")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		v, warnings, err := readValues(cmd.Flags())
		if err != nil {
			return usageError{err}
		}
		cfg, err := v.config()
		if err != nil {
			return usageError{err}
		}
		if cmd.Flags().Changed("rebuild") {
			if cfg.rebuild, err = cfg.parseRebuild(*rebuild); err != nil {
				return usagef("--rebuild %q: %w", *rebuild, err)
			}
		}
		level := new(slog.LevelVar)
		level.Set(cfg.logLevel)
		logger := slog.New(slog.NewTextHandler(a.stderr, &slog.HandlerOptions{Level: level}))
		for _, w := range append(warnings, cfg.unsafe()...) {
			logger.Warn(w)
		}
		ownFiles := !v.given("ca") && !v.given("cert") && !v.given("key")
		ca, cert, err := cfg.certificates(ownFiles, logger)
		if err != nil {
			return err
		}
		settings := &reloader{
			flags: cmd.Flags(), level: level, logger: logger, ca: ca, cert: cert.Certificate, inForce: v,
			load: func(cfg config) ([]byte, tls.Certificate, error) { return cfg.certificates(false, logger) },
		}
		if a.sockets == nil { // A node on an in-memory network does not own the process's signals and garbage collector.
			defer endure(func() { _, _ = settings.Reload() })() // it logs its errors
			go paceGC(cmd.Context())
		}
		nodeConfig := cfg.nodeConfig(ca, cert, logger)
		nodeConfig.Settings, nodeConfig.Starting, nodeConfig.Sockets = settings, cmd.Context(), a.sockets
		err = serve(cmd.Context(), nodeConfig, func(cfg node.Config) (running, error) {
			n, err := node.Open(cfg)
			if err == nil {
				settings.runs(n)
			}
			return n, err
		})
		if damaged, ok := errors.AsType[*node.DamagedError](err); ok {
			return withRemedy(damaged, cmd.Flags())
		}
		return err
	}
	return cmd
}

// withRemedy adds to an error about damage what the operator can do.
func withRemedy(damaged *node.DamagedError, flags *pflag.FlagSet) error {
	if !damaged.Rebuilds {
		return fmt.Errorf("%w\n%s", damaged, withoutRebuild(damaged.Voters))
	}
	return fmt.Errorf("%w\nto discard this data and rebuild it from the other nodes, all of which must be running, start this node once with\n  %s",
		damaged, serveCommand(flags, damaged.Rebuild()))
}

// withoutRebuild says what to do about damaged data in a cluster that is too small to rebuild it.
func withoutRebuild(voters int) string {
	if voters == 1 {
		return "this node is the only voter: restore its whole data directory from a copy made while it was stopped"
	}
	return fmt.Sprintf("a cluster of %s cannot rebuild it: stop all nodes and found the cluster anew from the undamaged data\n  roomlog recover apply DATA --out seeds",
		plural(voters, "voter"))
}

// serveCommand returns the command line that was used, with the variables that it needs, plus
// --rebuild. It does not show secrets.
func serveCommand(flags *pflag.FlagSet, rebuild string) string {
	var words []string
	for _, key := range append([]string{"config"}, settingKeys()...) {
		switch value := os.Getenv(envName(key)); {
		case value == "" || flags.Changed(key):
		case isSecret(key):
			words = append(words, envName(key)+"="+strings.ToUpper(key))
		default:
			words = append(words, envName(key)+"="+shellWord(value))
		}
	}
	words = append(words, "roomlog serve")
	flags.Visit(func(f *pflag.Flag) {
		setting := f.Name == "config" || slices.Contains(settingKeys(), f.Name)
		switch {
		case isSecret(f.Name):
			words = append(words, "--"+f.Name+" "+strings.ToUpper(f.Name))
		case setting:
			words = append(words, "--"+f.Name+" "+shellWord(f.Value.String()))
		}
	})
	return strings.Join(append(words, "--rebuild "+rebuild), " ")
}

// shellWord quotes a word if a shell would change it.
func shellWord(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:=,@%+"
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func (cfg config) nodeConfig(ca []byte, cert tls.Certificate, logger *slog.Logger) node.Config {
	return node.Config{
		Name:       cfg.node,
		DataDir:    cfg.data,
		Listen:     cfg.listen,
		Advertise:  cfg.advertise,
		Peer:       cfg.peer,
		HTTP:       cfg.http,
		Members:    cfg.cluster,
		Nonvoters:  cfg.nonvoters,
		Join:       cfg.join,
		Rack:       cfg.rack,
		Partitions: cfg.partitions,
		Token:      cfg.token,
		Rights:     cfg.rights,
		Web:        cfg.web,
		CA:         ca,
		Cert:       cert,
		SessionTTL: cfg.sessionTTL,
		QueueBytes: cfg.queueBytes,
		TailBytes:  cfg.tailBytes,
		Heartbeat:  cfg.heartbeat,
		Objective:  cfg.objective,
		Tracing:    cfg.tracing,

		ConnectionRate: cfg.connectionRate,
		UserRate:       cfg.userRate,
		HeartbeatsOnly: !cfg.fastFailover,

		FlushSpacing: cmp.Or(cfg.spacing, -1),
		KeyExchange:  cfg.keyExchange,
		SegmentBytes: cfg.segmentBytes,
		Reserve:      cfg.reserve,
		Retention:    cfg.retention,
		Rebuild:      cfg.rebuild,

		Version: buildVersion(),
		Logger:  logger,
	}
}

// certificates loads the node's certificate and the CA. A cluster of one node creates
// a development certificate in its data directory if there is none. It never creates
// files that the user has named, and never completes an incomplete set.
func (cfg config) certificates(ownFiles bool, logger *slog.Logger) (ca []byte, cert tls.Certificate, err error) {
	paths := []string{cfg.ca, cfg.cert, cfg.key}
	var missing []string
	for _, path := range paths {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, path)
		}
	}
	switch {
	case len(missing) == len(paths) && ownFiles && len(cfg.cluster) == 1 && cfg.join == "":
		if err := cfg.portsFree(); err != nil {
			return nil, cert, err // otherwise the certificate would stay without a node
		}
		if _, _, err := certs.Ensure(cfg.data, cfg.node, cfg.hosts()...); err != nil {
			return nil, cert, fmt.Errorf("create a development certificate: %w", err)
		}
		logger.Warn("no certificate given, created one for development; clients must trust its CA",
			"ca", filepath.Join(cfg.data, certs.CAFile))
	case len(missing) > 0:
		return nil, cert, fmt.Errorf("certificate file %s is missing: put it there, name another with --ca, --cert and --key, "+
			"or create a set with \"roomlog certs\"", missing[0])
	}
	if ca, err = os.ReadFile(cfg.ca); err != nil {
		return nil, cert, err
	}
	if _, err := certs.Pool(ca); err != nil {
		return nil, cert, fmt.Errorf("ca %s: %w", cfg.ca, err)
	}
	if cert, err = tls.LoadX509KeyPair(cfg.cert, cfg.key); err != nil {
		return nil, cert, fmt.Errorf("certificate %s with key %s: %w", cfg.cert, cfg.key, err)
	}
	return ca, cert, nil // the node checks whether the CA has signed it
}

// portsFree returns an error that names the node's addresses which cannot be bound.
func (cfg config) portsFree() error {
	alone := devcluster.Layout{Nodes: []devcluster.Node{{Name: cfg.node, Listen: cfg.listen, Peer: cfg.peer, HTTP: cfg.http, Web: cfg.web.Listen}}}
	return alone.CheckPorts()
}

// hosts returns the host names under which others reach this node, for its certificate.
func (cfg config) hosts() []string {
	var hosts []string
	for _, address := range []string{cfg.listen, cfg.advertise, cfg.peer} {
		if host, _, err := net.SplitHostPort(address); err == nil && !isUnspecified(address) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// running is a node.Node, or a fake in tests.
type running interface {
	Ready() error
	Failed() <-chan error
	Addrs() (listen, peer, http string)
	Close() error
}

// asRemoved makes it a usage error to start a node that was removed: a supervisor should not try again.
func asRemoved(err error) error {
	if _, removed := errors.AsType[*node.RemovedError](err); removed {
		return asUsage(err)
	}
	return err
}

// serve runs a node until ctx ends, which is a clean stop, or the node fails.
func serve(ctx context.Context, cfg node.Config, open func(node.Config) (running, error)) error {
	n, err := open(cfg)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		cfg.Logger.Info("stopped before it was up", "node", cfg.Name)
		return nil
	} else if err != nil {
		return asRemoved(err)
	}
	listen, peer, http := n.Addrs()
	partitions, _ := node.Known(cfg.DataDir)
	cfg.Logger.Info("up", "node", cfg.Name, "listen", listen, "peer", peer, "http", http, "data", cfg.DataDir,
		"partitions", partitions, "version", cfg.Version)
	notify(daemon.SdNotifyReady, "up, waiting for the other nodes")

	poll, late := time.NewTicker(readyPoll), time.NewTimer(readyLate)
	defer poll.Stop()
	defer late.Stop()
	for {
		select {
		case <-ctx.Done():
			cfg.Logger.Info("stopping", "node", cfg.Name)
			notify(daemon.SdNotifyStopping, "stopping")
			if err := closeNode(n); err != nil {
				return err
			}
			cfg.Logger.Info("stopped", "node", cfg.Name)
			return nil
		case err := <-n.Failed():
			// No Close: on a failed disk it could hang, or record a clean stop that was none.
			return asRemoved(fmt.Errorf("node %s failed: %w", cfg.Name, err))
		case <-poll.C:
			if n.Ready() == nil {
				poll.Stop()
				late.Stop()
				cfg.Logger.Info("ready", "node", cfg.Name)
				notify("", "ready")
			}
		case <-late.C:
			if err := n.Ready(); err != nil {
				cfg.Logger.Warn("not ready yet", "node", cfg.Name, "why", err)
			}
		}
	}
}

// notify tells systemd about the node, if that has started it. A unit counts as started when the node is up: it
// is ready only when most nodes are, and these may be started after it.
func notify(state, status string) {
	_, _ = daemon.SdNotify(false, strings.TrimPrefix(state+"\nSTATUS="+status, "\n")) // without systemd nobody wants to know
}

// closeNode waits for the node to stop, but only for closeLimit. A node that is still
// stopping then ends with the process.
func closeNode(n running) error {
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	select {
	case err := <-closed:
		return err
	case <-time.After(closeLimit):
		return fmt.Errorf("the node did not stop within %v", closeLimit)
	}
}

package simulator

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"

	"github.com/gorilla/websocket"
	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
	"github.com/roomlog/roomlog/internal/lab/simdisk"
	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/rights"
	"github.com/roomlog/roomlog/transport/udp"
)

const (
	dataDir     = "/data"
	clientsHost = "clients"
	token       = "simulator"
	tokenSecret = "the simulator's secret, at least 32 bytes long"
	diskReserve = 8 << 20
)

// cluster is a set of machines on a simulated network.
type cluster struct {
	scenario
	net      *simnet.Net
	rec      *workload.Recorder
	logs     io.Writer
	logLevel slog.Level
	ca       []byte
	names    []string // the initial members, then the spares
	machines map[string]*machine

	mu  sync.Mutex // guards rng and the mutable fields of all machines; never held while time passes
	rng *rand.Rand
}

// machine is a host with a disk. It runs at most one process at a time.
type machine struct {
	name                    string
	listen, peer, http, web string
	cert                    tls.Certificate
	disk                    *simdisk.Disk

	process    *process // nil while the node is down
	inUse      bool     // the node is a member, or is joining; false for a spare
	stopped    bool     // a fault keeps the node down
	leaving    bool     // an operator has tried to remove the node
	diskFaulty bool     // a disk fault is in effect
}

func newCluster(s scenario, net *simnet.Net, rec *workload.Recorder, rng *rand.Rand) (*cluster, error) {
	ca, err := certs.NewCA()
	if err != nil {
		return nil, err
	}
	c := &cluster{scenario: s, net: net, rec: rec, rng: rng, ca: ca.CertPEM(), machines: map[string]*machine{}}
	for i := range s.nodes + s.spares {
		m := &machine{
			name:   fmt.Sprintf("n%d", i+1),
			listen: net.FreeAddr(), peer: net.FreeAddr(), http: net.FreeAddr(), web: net.FreeAddr(),
			disk: simdisk.New(), inUse: i < s.nodes,
		}
		m.disk.SetSyncTime(s.syncTime)
		pair, err := ca.Issue(m.name)
		if err != nil {
			return nil, err
		}
		if m.cert, err = tls.X509KeyPair(pair.Cert, pair.Key); err != nil {
			return nil, err
		}
		c.names, c.machines[m.name] = append(c.names, m.name), m
	}
	return c, nil
}

// namesWhere returns the names of the machines that match.
func (c *cluster) namesWhere(match func(*machine) bool) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return !match(c.machines[name]) })
}

// members returns the nodes that are in use, whether or not they are running.
func (c *cluster) members() []string { return c.namesWhere(func(m *machine) bool { return m.inUse }) }

// update changes a machine's state.
func (c *cluster) update(name string, change func(*machine)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c.machines[name])
}

// node returns a running node, or nil if it is down or still starting.
func (c *cluster) node(name string) *node.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.machines[name].process; p != nil {
		return p.node.Load()
	}
	return nil
}

// config returns the configuration of a node's next process, without its sockets, disk and logger.
// The caller must hold c.mu.
func (c *cluster) config(m *machine) node.Config {
	cfg := node.Config{
		Name: m.name, DataDir: dataDir, InMemory: true, Listen: m.listen, Peer: m.peer, HTTP: m.http,
		Members: map[string]string{m.name: m.peer}, Partitions: c.partitions,
		Token: token, Rights: rights.Config{Secrets: []string{tokenSecret}}, CA: c.ca, Cert: m.cert,
		Web:          node.Web{Listen: m.web, Plain: true, Connections: 100, Recover: 1 << 20},
		SegmentBytes: c.segmentBytes, Retention: c.retention, Reserve: diskReserve,
		Free:    func(string) (int64, error) { return m.disk.Free(), nil },
		Version: "simulator",
	}
	founders := c.names[:c.nodes]
	if slices.Contains(founders, m.name) && !slices.ContainsFunc(founders, func(name string) bool { return c.machines[name].leaving }) {
		for _, name := range founders {
			cfg.Members[name] = c.machines[name].peer
		}
		return cfg
	}
	// The list of initial members is out of date, or never included this node. If the node's disk is empty, it has to be
	// told where to join.
	for _, name := range shuffled(c.rng, c.names) {
		if other := c.machines[name]; other != m && other.inUse && (cfg.Join == "" || !other.leaving) {
			cfg.Join = other.peer
		}
	}
	return cfg
}

// forClients returns what the workload needs to connect to the cluster. All clients run on one host.
func (c *cluster) forClients() (workload.Cluster, error) {
	sockets, roots := c.net.Start(clientsHost), x509.NewCertPool()
	roots.AppendCertsFromPEM(c.ca)
	tlsConf := &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}
	webToken, err := rights.Sign(tokenSecret, rights.Grant{User: "web", Rooms: rights.Rooms{"room/*": rights.Subscribe | rights.Publish}})
	dialer := &websocket.Dialer{NetDialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return sockets.Dial(ctx, addr) }}
	return workload.Cluster{
		Nodes: c.names, Token: token, TLS: tlsConf, WebToken: webToken,
		Dial: func(ctx context.Context, name, first string) (*client.Client, error) {
			servers := []string{c.machines[first].listen}
			for _, other := range c.names {
				if other != first {
					servers = append(servers, c.machines[other].listen)
				}
			}
			return client.Dial(ctx, servers, client.WithTLS(tlsConf), client.WithToken(token), client.WithName(name), client.WithDialer(sockets.DialUDP))
		},
		DialQUIC: func(ctx context.Context, name string, tlsConf *tls.Config, conf *quic.Config) (*quic.Conn, error) {
			to, err := net.ResolveUDPAddr("udp", c.machines[name].listen)
			if err != nil {
				return nil, err
			}
			socket, err := sockets.ListenUDP(&net.UDPAddr{})
			if err != nil {
				return nil, err
			}
			conn, err := quic.Dial(ctx, udp.NewSocket(socket), to, tlsConf, conf)
			if err != nil {
				socket.Close()
				return nil, err
			}
			context.AfterFunc(conn.Context(), func() { socket.Close() })
			return conn, nil
		},
		DialWeb: func(ctx context.Context, name string) (*websocket.Conn, error) {
			ws, _, err := dialer.DialContext(ctx, "ws://"+c.machines[name].web+"/connection/websocket", nil)
			return ws, err
		},
	}, err
}

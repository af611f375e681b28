package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/peer"
	"github.com/roomlog/roomlog/transport/sockets"
)

// For the status page nodes ask each other on the peer connections: these need no token, and reach nodes
// whose HTTP port serves their own machine only.

const (
	overviewEvery   = time.Second
	overviewTimeout = 2 * time.Second
)

// Overview returns the state of the whole cluster, as this node can see it.
func (n *Node) Overview(ctx context.Context, q admin.OverviewQuery) (any, error) {
	s, err := n.overview.Snapshot(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", admin.ErrConflict, err)
	}
	return s.Report(n.cfg.Name, overview.Order(q.Order), q.Limit), nil
}

func (n *Node) overviewPoller() *overview.Poller {
	names := func() []string { return n.roster.Load().names() }
	return &overview.Poller{
		Nodes: names(), Members: func(context.Context) ([]string, error) { return names(), nil },
		Ask: n.askPart, Interval: overviewEvery, Timeout: overviewTimeout,
	}
}

// parts shares what this node tells about itself: it looks at every reader, and each node with an open page asks.
type parts struct {
	mu   sync.Mutex
	last overview.Part
	at   time.Time
}

const partLife = overviewEvery / 2

func (n *Node) part() overview.Part {
	p := &n.parts
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) > partLife {
		p.last = overview.PartOf(n)
		p.at = time.Now()
	}
	return p.last
}

func (n *Node) askPart(ctx context.Context, node string) (part overview.Part, err error) {
	if node == n.cfg.Name {
		return n.part(), nil
	}
	all := n.network.Status()
	i := slices.IndexFunc(all, func(p peer.PeerStatus) bool { return p.Node == node })
	switch {
	case i < 0:
		return part, errors.New("it is new here")
	case all[i].Dead:
		return part, errors.New("its process is gone")
	case !all[i].Alive:
		return part, errors.New("no connection to its peer port")
	}
	var told info
	if json.Unmarshal(all[i].Info, &told); !told.Tells {
		return n.askOlder(ctx, node, told)
	}
	err = n.questions.post(ctx, node, "/part", struct{}{}, &part)
	return part, err
}

// askOlder asks a node that does not answer this on the peer connection, over HTTP like any operator.
func (n *Node) askOlder(ctx context.Context, node string, told info) (part overview.Part, err error) {
	address := told.HTTP
	if !reachable(address) {
		host, _, err := net.SplitHostPort(n.roster.Load().members[node])
		_, port, err2 := net.SplitHostPort(told.HTTP)
		if err := errors.Join(err, err2); err != nil {
			return part, err
		}
		address = net.JoinHostPort(host, port)
	}
	part, err = overview.Get(ctx, admin.Client{Node: node, Address: address, Token: n.live.Load().Token, HTTP: AdminHTTP(n.cfg.Sockets)}.Get)
	if err != nil {
		err = fmt.Errorf("it has an earlier version, and its HTTP port says: %w", err)
	}
	return part, err
}

// AdminHTTP returns a client, for use as admin.Client.HTTP, that reaches nodes over the given network. If network is nil,
// AdminHTTP returns nil, which selects the operating system's network.
func AdminHTTP(network sockets.Network) *http.Client {
	if network == nil {
		return nil
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) }
	return &http.Client{
		Transport:     &http.Transport{DialContext: dial},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

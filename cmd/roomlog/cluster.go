package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// nodeTimeout is how long a node has for an answer.
const nodeTimeout = 2 * time.Second

// cluster asks all nodes over HTTP. It gets the list of nodes from one of them,
// over QUIC.
type cluster struct {
	nodes   []client.Node // by name
	token   string
	http    *http.Client                                     // nil means the default of admin.Client
	leader  string                                           // of the control group, when it was last asked
	relearn func(ctx context.Context) ([]client.Node, error) // asks for the nodes anew
}

// answer is one node's answer.
type answer[T any] struct {
	node  client.Node
	value T
	err   error
}

// cluster fetches the list of nodes of the profile's cluster.
func (a *app) cluster(ctx context.Context) (*cluster, error) {
	p, err := a.loadProfile()
	if err != nil {
		return nil, err
	}
	c := &cluster{token: p.Token, http: node.AdminHTTP(a.sockets)}
	c.relearn = func(ctx context.Context) ([]client.Node, error) {
		nodes, err := a.learn(ctx, p, a.timeout)
		return slices.SortedFunc(slices.Values(nodes), func(a, b client.Node) int { return cmp.Compare(a.Name, b.Name) }), err
	}
	if c.nodes, err = c.relearn(ctx); err != nil {
		return nil, err
	}
	if len(c.nodes) == 0 {
		return nil, errors.New("the server knows of no node")
	}
	return c, nil
}

// askAll asks every node at once, and returns the answers in the order of the nodes.
// It fails only if no node answers.
func askAll[T any](ctx context.Context, c *cluster, path string) ([]answer[T], error) {
	answers := make([]answer[T], len(c.nodes))
	var wg sync.WaitGroup
	for i, n := range c.nodes {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
			defer cancel()
			answers[i].node = n
			answers[i].err = c.do(ctx, n, http.MethodGet, path, &answers[i].value)
		})
	}
	wg.Wait()
	var reasons []string // in the order of the nodes that give them
	having := map[string][]string{}
	for _, a := range answers {
		if a.err == nil {
			return answers, nil
		}
		reason := a.err.Error()
		if having[reason] == nil {
			reasons = append(reasons, reason)
		}
		having[reason] = append(having[reason], a.node.Name)
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(having[reason], ", ") + ": " + reason
	}
	return nil, fmt.Errorf("no node answered: %s", strings.Join(reasons, "; "))
}

// do sends a request to a node and decodes its answer into out.
func (c *cluster) do(ctx context.Context, n client.Node, method, path string, out any) error {
	asked, err := c.admin(n)
	if err != nil {
		return err
	}
	return asked.Do(ctx, method, path, out)
}

// admin returns a client of the node's HTTP port.
func (c *cluster) admin(n client.Node) (admin.Client, error) {
	address, err := httpAddress(n)
	return admin.Client{Node: n.Name, Address: address, Token: c.token, HTTP: c.http}, err
}

// httpAddress returns a node's HTTP address. If the node listens on all its addresses,
// the host is the one that clients use.
func httpAddress(n client.Node) (string, error) {
	host, port, err := net.SplitHostPort(n.HTTP)
	if err != nil {
		return "", errors.New("its http address is unknown; only operators are told it, so use the cluster's token, not a user's")
	}
	if isUnspecified(n.HTTP) {
		if host, _, err = net.SplitHostPort(n.Listen); err != nil {
			return "", errors.New("the cluster does not know its address")
		}
	}
	return net.JoinHostPort(host, port), nil
}

// refused reports whether nothing listens at the node's address: then it is dead,
// whatever the cluster still believes.
func refused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

package simnet

import (
	"context"
	"net"
	"syscall"
	"time"
)

// synInterval is the time between two attempts to connect to a host that does not respond.
const synInterval = time.Second

type listener struct {
	process *Process
	addr    *net.TCPAddr
	closed  bool
	backlog []*conn // established, but not accepted yet
	accepts waitQueue
}

// Listen implements sockets.Network.
func (p *Process) Listen(addr string) (net.Listener, error) {
	local, err := parseAddr(addr)
	if err != nil {
		return nil, opError("listen", "tcp", nil, err)
	}
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case p.dead:
		return nil, opError("listen", "tcp", local, net.ErrClosed)
	case local.Port == 0:
		local.Port = n.ephemeralPort()
	case n.listeners[local.Port] != nil:
		return nil, opError("listen", "tcp", local, syscall.EADDRINUSE)
	}
	l := &listener{process: p, addr: local}
	n.listeners[local.Port], n.portHosts[local.Port] = l, p.host
	p.sockets = append(p.sockets, l)
	return l, nil
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	mu := &l.process.net.mu
	mu.Lock()
	defer mu.Unlock()
	for ; !l.closed; l.accepts.wait(mu, time.Time{}) {
		if len(l.backlog) > 0 {
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			return c, nil
		}
	}
	return nil, opError("accept", "tcp", l.addr, net.ErrClosed)
}

func (l *listener) Close() error { return l.process.closeSocket("tcp", l) }

func (l *listener) close() error {
	if l.closed {
		return net.ErrClosed
	}
	l.closed = true
	delete(l.process.net.listeners, l.addr.Port)
	l.process.sockets = remove(l.process.sockets, socket(l))
	for _, c := range l.backlog {
		c.abort()
	}
	l.accepts.wake(time.Now())
	return nil
}

// Dial implements sockets.Network. It takes one round trip. If the other host does not respond, Dial tries again every
// second until ctx ends.
func (p *Process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	remote, err := parseAddr(addr)
	if err != nil {
		return nil, opError("dial", "tcp", nil, err)
	}
	p.net.mu.Lock()
	timer := time.NewTimer(p.net.delay() + p.net.delay())
	p.net.mu.Unlock()
	defer timer.Stop()
	for ; ; timer.Reset(synInterval) {
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
		if ctx.Err() != nil { // If both cases were ready, the choice of select must not matter.
			return nil, opError("dial", "tcp", remote, ctx.Err())
		}
		if c, err := p.connect(remote.Port); err != nil {
			return nil, opError("dial", "tcp", remote, err)
		} else if c != nil {
			return c, nil
		}
	}
}

// connect makes one attempt to connect. It returns nil, nil if the other host does not respond.
func (p *Process) connect(port int) (*conn, error) {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[port]
	switch host := n.portHosts[port]; {
	case p.dead:
		return nil, net.ErrClosed
	case !n.reachable(p.host, host) || !n.reachable(host, p.host):
		return nil, nil
	case l == nil:
		return nil, syscall.ECONNREFUSED
	}
	client := p.newConn(&net.TCPAddr{IP: loopback, Port: n.ephemeralPort()})
	server := l.process.newConn(l.addr)
	client.peer, server.peer = server, client
	l.backlog = append(l.backlog, server)
	l.accepts.wake(time.Now())
	return client, nil
}

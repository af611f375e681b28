//go:build real

package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"testing"
)

// The tests in this file make handshakes on the kernel's sockets, so the client's timeouts run on the wall clock.

// TestRealWithDialer checks that a client works with each kind of socket, opens it for the server's
// address, and closes it in the end.
func TestRealWithDialer(t *testing.T) {
	for name, dial := range socketKinds {
		t.Run(name, func(t *testing.T) {
			f := startFake(t, 1, 1)
			var mu sync.Mutex
			var opened []net.PacketConn
			c := f.dial(t, WithDialer(func(to *net.UDPAddr) (net.PacketConn, error) {
				if to.String() != f.nodes[0].addr {
					t.Errorf("the client dials %v, want %s", to, f.nodes[0].addr)
				}
				socket, err := dial(to)
				if err == nil {
					mu.Lock()
					defer mu.Unlock()
					opened = append(opened, socket)
				}
				return socket, err
			}))
			if r, err := c.Publish(t.Context(), "lobby", []byte("a")); err != nil || r.Seq != 1 {
				t.Errorf("Publish = %+v, %v", r, err)
			}
			c.Close()
			if len(opened) == 0 {
				t.Error("the client did not call the dial function")
			}
			for _, socket := range opened {
				if err := socket.Close(); !errors.Is(err, net.ErrClosed) {
					t.Error("the client left a socket open")
				}
			}
		})
	}
}

// TestRealDialHostName checks that Dial resolves a name. localhost may have other addresses too, where
// no server listens.
func TestRealDialHostName(t *testing.T) {
	f := startFake(t, 1, 1)
	_, port, _ := net.SplitHostPort(f.nodes[0].addr)
	c, err := Dial(t.Context(), []string{"localhost:" + port}, f.options()...)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// TestRealLostPacketsEndNoConnection checks that a connection survives when the kernel refuses to send
// a packet.
func TestRealLostPacketsEndNoConnection(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	home := c.router.home
	if _, _, err := home.socket.(*connected).WriteMsgUDP(make([]byte, 70_000), nil, nil); err != nil {
		t.Errorf("QUIC gets an error for a packet that is too large: %v", err)
	}
	f.nodes[0].kill()
	home.alive.doubt()
	<-home.quic.Context().Done()
	if err := context.Cause(home.quic.Context()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("the connection to a dead server ended with %v, want %v", err, syscall.ECONNREFUSED)
	} else if told := connError(err); told.Error() != "connection refused" || !errors.Is(told, syscall.ECONNREFUSED) {
		t.Errorf("the user sees the error %q", told)
	}
}

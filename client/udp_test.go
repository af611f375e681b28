package client

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/udp"
)

// The tests in this file use the kernel's sockets. They assert nothing about time.

// socketKinds has a dial function for each kind of socket that WithDialer accepts.
var socketKinds = map[string]func(to *net.UDPAddr) (net.PacketConn, error){
	"connected UDPConn":   sockets.OS{}.DialUDP,
	"unconnected UDPConn": listenLoopback,
	"plain PacketConn": func(to *net.UDPAddr) (net.PacketConn, error) {
		c, err := listenLoopback(to)
		return struct{ net.PacketConn }{c}, err
	},
}

func listenLoopback(*net.UDPAddr) (net.PacketConn, error) {
	return sockets.OS{}.ListenUDP(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

// TestWithDialer checks that a client works with each kind of socket, opens it for the server's
// address, and closes it in the end.
func TestWithDialer(t *testing.T) {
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

// TestLivenessProbe checks that each kind of socket sends the server a probe that is made from the
// last packet.
func TestLivenessProbe(t *testing.T) {
	for name, dial := range socketKinds {
		t.Run(name, func(t *testing.T) {
			server, err := listenLoopback(nil)
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			to := server.LocalAddr().(*net.UDPAddr)
			var cfg config
			WithDialer(dial)(&cfg)
			s, err := cfg.openSocket(to)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			packet := bytes.Repeat([]byte("packet"), udp.KnockSize)
			if oob, ok := s.(quic.OOBCapablePacketConn); ok { // as quic-go does
				_, _, err = oob.WriteMsgUDP(packet, nil, to)
			} else {
				_, err = s.WriteTo(packet, to)
			}
			if err != nil {
				t.Fatal(err)
			}
			s.knock()
			probe := udp.Knock(packet)
			for _, want := range [][]byte{packet, probe[:]} {
				got := make([]byte, 2*len(packet))
				if n, _, err := server.ReadFrom(got); err != nil || !bytes.Equal(got[:n], want) {
					t.Errorf("the server got %q, %v, want %q", got[:n], err, want)
				}
			}
		})
	}
}

// TestDialHostName checks that Dial resolves a name. localhost may have other addresses too, where
// no server listens.
func TestDialHostName(t *testing.T) {
	f := startFake(t, 1, 1)
	_, port, _ := net.SplitHostPort(f.nodes[0].addr)
	c, err := Dial(t.Context(), []string{"localhost:" + port}, f.options()...)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// TestLostPacketsEndNoConnection checks that a connection survives when the kernel refuses to send
// a packet.
func TestLostPacketsEndNoConnection(t *testing.T) {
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

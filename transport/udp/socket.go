package udp

import (
	"errors"
	"net"
)

// Socket is what clients and servers need from a UDP socket. *Conn implements it for the kernel's sockets, and an
// in-memory network can implement it too.
type Socket interface {
	net.PacketConn
	// Tolerate makes the socket suppress errors that indicate only a lost packet.
	Tolerate()
	// DropKnocks makes the socket discard liveness probes from clients.
	DropKnocks() error
	// Buffers returns the sizes of the socket's buffers in bytes.
	Buffers() (receive, send int, err error)
}

// NewSocket returns a Socket for c. If c is neither a *net.UDPConn nor a Socket, Tolerate does nothing, and DropKnocks
// and Buffers return errors.ErrUnsupported. The caller remains responsible for closing c.
func NewSocket(c net.PacketConn) Socket {
	quiet()
	switch c := c.(type) {
	case *net.UDPConn:
		return Wrap(c)
	case Socket:
		return c
	}
	return plain{c}
}

type plain struct{ net.PacketConn }

func (plain) Tolerate()                  {}
func (plain) DropKnocks() error          { return errors.ErrUnsupported }
func (plain) Buffers() (int, int, error) { return 0, 0, errors.ErrUnsupported }

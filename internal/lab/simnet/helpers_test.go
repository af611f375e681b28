package simnet_test

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/roomlog/roomlog/transport/sockets"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: error %v, want %v", what, got, want)
	}
}

func listen(t *testing.T, network sockets.Network) net.Listener {
	t.Helper()
	l, err := network.Listen("127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func dial(t *testing.T, network sockets.Network, addr string) net.Conn {
	t.Helper()
	c, err := network.Dial(t.Context(), addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// connect returns both ends of a new TCP connection.
func connect(t *testing.T, from, to sockets.Network) (client, server net.Conn) {
	t.Helper()
	l := listen(t, to)
	client = dial(t, from, l.Addr().String())
	server, err := l.Accept()
	must(t, err)
	t.Cleanup(func() { server.Close() })
	return client, server
}

func write(c net.Conn, text string) error {
	_, err := io.WriteString(c, text)
	return err
}

// readError returns the error of reading one byte.
func readError(c net.Conn) error {
	_, err := c.Read(make([]byte, 1))
	return err
}

func wantRead(t *testing.T, c net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("read %q, %v, want %q", got[:n], err, want)
	}
}

func listenUDP(t *testing.T, network sockets.Network) net.PacketConn {
	t.Helper()
	c, err := network.ListenUDP(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func dialUDP(t *testing.T, network sockets.Network, to net.Addr) net.PacketConn {
	t.Helper()
	c, err := network.DialUDP(to.(*net.UDPAddr))
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func send(t *testing.T, c net.PacketConn, to net.Addr, text string) {
	t.Helper()
	var err error
	if kernel, ok := c.(*net.UDPConn); ok && kernel.RemoteAddr() != nil {
		err = write(kernel, text)
	} else {
		_, err = c.WriteTo([]byte(text), to)
	}
	must(t, err)
}

func receive(c net.PacketConn) (string, error) {
	b := make([]byte, 100)
	n, _, err := c.ReadFrom(b)
	return string(b[:n]), err
}

func wantPacket(t *testing.T, c net.PacketConn, want string) {
	t.Helper()
	if got, err := receive(c); err != nil || got != want {
		t.Fatalf("received %q, %v, want %q", got, err, want)
	}
}

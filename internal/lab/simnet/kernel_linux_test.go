package simnet_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/udp"
)

// both runs a test on the kernel's loopback interface and on simnet. The test must not depend on how long anything
// takes.
func both(t *testing.T, test func(*testing.T, sockets.Network)) {
	t.Run("kernel", func(t *testing.T) { test(t, sockets.OS{NoMultipath: true}) })
	t.Run("simnet", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newOrderedNet().Start("host")) })
	})
}

// newOrderedNet returns a network that, like the loopback interface, does not reorder packets.
func newOrderedNet() *simnet.Net {
	n := simnet.New(1)
	n.SetConditions(simnet.Conditions{Latency: time.Millisecond})
	return n
}

// moment is used for deadlines that must expire, and for pauses. No outcome depends on its length.
const moment = 5 * time.Millisecond

// tooMuch is more than the buffers of a connection hold.
const tooMuch = 64 << 20

// closedPort returns an address that refuses TCP connections. It is the local address of an open connection, so no other
// process can start to listen there during the test.
func closedPort(t *testing.T, network sockets.Network) string {
	client, _ := connect(t, network, network)
	return client.LocalAddr().String()
}

// closedUDPPort is like closedPort. It returns the address of a socket that is connected to somebody else.
func closedUDPPort(t *testing.T, network sockets.Network) net.Addr {
	return dialUDP(t, network, listenUDP(t, network).LocalAddr()).LocalAddr()
}

// writeUntilError returns the first error of a series of small writes.
func writeUntilError(c net.Conn) error {
	for ; ; time.Sleep(moment) {
		if err := write(c, "x"); err != nil {
			return err
		}
	}
}

// closeWithUnreadData closes server after data from client has arrived, without reading all of it.
func closeWithUnreadData(t *testing.T, client, server net.Conn) {
	must(t, write(client, "ab"))
	wantRead(t, server, "a")
	must(t, server.Close())
}

func TestRefusedPort(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		addr := closedPort(t, network)
		_, err := network.Dial(t.Context(), addr)
		wantError(t, "Dial", err, syscall.ECONNREFUSED)
		if want := "dial tcp " + addr + ": connect: connection refused"; fmt.Sprint(err) != want {
			t.Errorf("error %q, want %q", err, want)
		}
	})
}

func TestPortInUse(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		tcpAddr, udpAddr := listen(t, network).Addr(), listenUDP(t, network).LocalAddr()
		_, tcpErr := network.Listen(tcpAddr.String())
		_, udpErr := network.ListenUDP(udpAddr.(*net.UDPAddr))
		for addr, err := range map[net.Addr]error{tcpAddr: tcpErr, udpAddr: udpErr} {
			wantError(t, addr.Network(), err, syscall.EADDRINUSE)
			if want := fmt.Sprintf("listen %s %s: bind: address already in use", addr.Network(), addr); fmt.Sprint(err) != want {
				t.Errorf("error %q, want %q", err, want)
			}
		}
	})
}

func TestAddresses(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		if client.LocalAddr().String() != server.RemoteAddr().String() || client.RemoteAddr().String() != server.LocalAddr().String() {
			t.Errorf("the client has %v to %v, the server %v to %v", client.LocalAddr(), client.RemoteAddr(), server.LocalAddr(), server.RemoteAddr())
		}
		dial(t, network, fmt.Sprint(":", server.LocalAddr().(*net.TCPAddr).Port))
		if _, err := network.Listen("127.0.0.1"); err == nil {
			t.Error("Listen accepted an address without a port")
		}
	})
}

func TestCanceledDial(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := network.Dial(ctx, listen(t, network).Addr().String())
		wantError(t, "Dial", err, context.Canceled)
	})
}

func TestEOF(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		must(t, errors.Join(write(server, "one "), write(server, "two"), server.Close()))
		wantRead(t, client, "one two")
		wantError(t, "first read", readError(client), io.EOF)
		wantError(t, "second read", readError(client), io.EOF)
	})
}

func TestCloseWrite(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		must(t, errors.Join(write(client, "request"), client.(interface{ CloseWrite() error }).CloseWrite()))
		wantError(t, "write after CloseWrite", write(client, "x"), syscall.EPIPE)
		wantRead(t, server, "request")
		wantError(t, "the server's read", readError(server), io.EOF)
		must(t, errors.Join(write(server, "response"), server.Close()))
		wantRead(t, client, "response")
		wantError(t, "the client's read", readError(client), io.EOF)
	})
}

// TestReset checks that closing a connection with unread data resets it, and that only one call reports the reset.
func TestReset(t *testing.T) {
	t.Run("read first", func(t *testing.T) {
		both(t, func(t *testing.T, network sockets.Network) {
			client, server := connect(t, network, network)
			must(t, write(server, "ab"))
			wantRead(t, client, "a")
			closeWithUnreadData(t, client, server)
			wantRead(t, client, "b")
			wantError(t, "first read", readError(client), syscall.ECONNRESET)
			wantError(t, "second read", readError(client), io.EOF)
			wantError(t, "write", write(client, "x"), syscall.EPIPE)
		})
	})
	t.Run("write first", func(t *testing.T) {
		both(t, func(t *testing.T, network sockets.Network) {
			client, server := connect(t, network, network)
			closeWithUnreadData(t, client, server)
			wantError(t, "first write", writeUntilError(client), syscall.ECONNRESET)
			wantError(t, "second write", write(client, "x"), syscall.EPIPE)
			wantError(t, "read", readError(client), io.EOF)
		})
	})
}

func TestWriteToClosedPeer(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		must(t, server.Close())
		wantError(t, "read", readError(client), io.EOF)
		wantError(t, "first write", write(client, "x"), nil)
		wantError(t, "later write", writeUntilError(client), syscall.EPIPE)
		wantError(t, "read after the reset", readError(client), io.EOF)
	})
}

func TestResetEndsBlockedWrite(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		done := make(chan error, 1)
		go func() {
			_, err := client.Write(make([]byte, tooMuch))
			done <- err
		}()
		must(t, errors.Join(readError(server), server.Close()))
		if err := <-done; !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			t.Errorf("Write: %v, want ECONNRESET or EPIPE", err)
		}
	})
}

// TestClosedSockets checks that Close ends the calls that are blocked, and makes later calls fail.
func TestClosedSockets(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		c, _ := connect(t, network, network)
		l, p := listen(t, network), listenUDP(t, network)
		raw, err := c.(syscall.Conn).SyscallConn()
		must(t, err)
		blocking := map[string]func() error{
			"Read":     func() error { return readError(c) },
			"Write":    func() error { _, err := c.Write(make([]byte, tooMuch)); return err },
			"Accept":   func() error { _, err := l.Accept(); return err },
			"ReadFrom": func() error { _, err := receive(p); return err },
		}
		var calls sync.WaitGroup
		for name, call := range blocking {
			calls.Go(func() { wantError(t, "blocked "+name, call(), net.ErrClosed) })
		}
		time.Sleep(moment)
		must(t, errors.Join(c.Close(), l.Close(), p.Close()))
		calls.Wait()
		for name, call := range blocking {
			wantError(t, name, call(), net.ErrClosed)
		}
		_, err = p.WriteTo(nil, p.LocalAddr())
		wantError(t, "WriteTo", err, net.ErrClosed)
		wantError(t, "SetDeadline", c.SetDeadline(time.Time{}), net.ErrClosed)
		wantError(t, "RawConn.Control", raw.Control(func(uintptr) {}), net.ErrClosed)
		wantError(t, "RawConn.Write", raw.Write(func(uintptr) bool { return true }), net.ErrClosed)
		for _, closer := range []io.Closer{c, l, p} {
			wantError(t, fmt.Sprintf("second Close of %T", closer), closer.Close(), net.ErrClosed)
		}
	})
}

func TestClosedListenerResetsBacklog(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		l := listen(t, network)
		accepted := dial(t, network, l.Addr().String())
		server, err := l.Accept()
		must(t, err)
		defer server.Close()
		waiting := dial(t, network, l.Addr().String())
		if kernel, ok := l.(*net.TCPListener); ok {
			awaitBacklog(t, kernel)
		}
		must(t, l.Close())
		wantError(t, "read of the waiting client", readError(waiting), syscall.ECONNRESET)
		must(t, write(accepted, "still open"))
		wantRead(t, server, "still open")
	})
}

// awaitBacklog waits until the kernel has completed a handshake for l, which may be later than Dial returns.
func awaitBacklog(t *testing.T, l *net.TCPListener) {
	raw, err := l.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) {
		for err = unix.EINTR; err == unix.EINTR; {
			_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1)
		}
	}))
	must(t, err)
}

func TestDeadlines(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		must(t, client.SetReadDeadline(time.Now().Add(moment)))
		err := readError(client)
		wantError(t, "read without data", err, os.ErrDeadlineExceeded)
		if netErr, ok := err.(net.Error); !ok || !netErr.Timeout() {
			t.Errorf("%v is not a timeout", err)
		}
		wantError(t, "write after the read deadline", write(client, "x"), nil)

		must(t, errors.Join(write(server, "ab"), client.SetReadDeadline(time.Time{})))
		wantRead(t, client, "a")
		must(t, client.SetDeadline(time.Unix(1, 0)))
		wantError(t, "read with data", readError(client), os.ErrDeadlineExceeded)
		wantError(t, "write with space", write(client, "x"), os.ErrDeadlineExceeded)
		must(t, client.SetDeadline(time.Time{}))
		wantRead(t, client, "b")

		time.AfterFunc(moment, func() { client.SetReadDeadline(time.Unix(1, 0)) })
		wantError(t, "blocked read", readError(client), os.ErrDeadlineExceeded)

		p := listenUDP(t, network)
		must(t, p.SetDeadline(time.Now().Add(moment)))
		_, err = receive(p)
		wantError(t, "ReadFrom", err, os.ErrDeadlineExceeded)
	})
}

// TestBackPressure checks that a write blocks while the peer does not read, and reports how much it has written.
func TestBackPressure(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		go func() {
			server.Read(make([]byte, 1)) // The write has begun.
			client.SetWriteDeadline(time.Now().Add(moment))
		}()
		n, err := client.Write(make([]byte, tooMuch))
		wantError(t, "Write", err, os.ErrDeadlineExceeded)
		must(t, client.Close())
		if rest, err := io.Copy(io.Discard, server); err != nil || 1+int(rest) != n {
			t.Errorf("the server read %d bytes, %v, want the %d that were written", 1+rest, err, n)
		}
	})
}

func TestWritesDoNotInterleave(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		const size = 6 << 20 // more than fits at once
		client, server := connect(t, network, network)
		for _, letter := range []string{"a", "b"} {
			go write(client, strings.Repeat(letter, size))
		}
		got := make([]byte, size)
		for range 2 {
			for i := 0; i < size; i += 1 << 20 {
				time.Sleep(moment)
				_, err := io.ReadFull(server, got[i:i+1<<20])
				must(t, err)
			}
			if n := bytes.Count(got, got[:1]); n != size {
				t.Fatalf("only %d of %d bytes belong to one write", n, size)
			}
		}
	})
}

// descriptorIO is what package web uses inside the callbacks of a syscall.RawConn.
type descriptorIO interface {
	TryWrite(fd uintptr, b []byte) (int, error)
	LimitUnsent(fd uintptr) error
}

type kernelIO struct{}

func (kernelIO) TryWrite(fd uintptr, b []byte) (int, error) {
	n, err := syscall.Write(int(fd), b)
	if err == syscall.EAGAIN {
		err = nil
	}
	return max(n, 0), err
}

func (kernelIO) LimitUnsent(fd uintptr) error {
	return syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 32<<10)
}

func TestNonBlockingWrites(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		client, server := connect(t, network, network)
		raw, err := server.(syscall.Conn).SyscallConn()
		must(t, err)
		sys, ok := server.(descriptorIO)
		if !ok {
			sys = kernelIO{}
			must(t, client.(*net.TCPConn).SetReadBuffer(64<<10)) // The default depends on the machine.
		}
		must(t, raw.Control(func(fd uintptr) { must(t, sys.LimitUnsent(fd)) }))

		chunk, total := make([]byte, 16<<10), 0
		fill := func(fd uintptr) {
			for n := -1; n != 0 && total < 1<<20; total += n {
				n, err = sys.TryWrite(fd, chunk)
				must(t, err)
			}
		}
		must(t, raw.Write(func(fd uintptr) bool { fill(fd); return true }))
		if total < 32<<10 || total > 512<<10 {
			t.Errorf("the connection took %d bytes, want the unsent limit plus at most a receive buffer", total)
		}

		must(t, server.SetWriteDeadline(time.Now().Add(moment)))
		wantError(t, "waiting for space", raw.Write(func(fd uintptr) bool { fill(fd); return false }), os.ErrDeadlineExceeded)
		must(t, server.SetWriteDeadline(time.Time{}))

		read := make(chan int64, 1)
		time.AfterFunc(moment, func() {
			n, _ := io.Copy(io.Discard, client)
			read <- n
		})
		must(t, raw.Write(func(fd uintptr) bool { fill(fd); return total >= 1<<20 }))
		must(t, server.Close())
		if n := <-read; int(n) != total {
			t.Errorf("the client read %d bytes, want %d", n, total)
		}
	})
}

func TestPackets(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		a, b := listenUDP(t, network), listenUDP(t, network)
		send(t, a, b.LocalAddr(), "truncated")
		buf := make([]byte, 5)
		if n, from, err := b.ReadFrom(buf); err != nil || string(buf[:n]) != "trunc" || from.String() != a.LocalAddr().String() {
			t.Errorf("received %q from %v, %v, want \"trunc\" from %v", buf[:n], from, err, a.LocalAddr())
		}
		_, err := a.WriteTo(nil, b.LocalAddr())
		must(t, err)
		wantPacket(t, b, "")
	})
}

func TestOnlyConnectedSocketsSeeRefusals(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		closed := closedUDPPort(t, network)
		connected, unconnected := dialUDP(t, network, closed), listenUDP(t, network)
		send(t, unconnected, closed, "x")
		send(t, connected, closed, "x")
		_, err := receive(connected)
		wantError(t, "ReadFrom", err, syscall.ECONNREFUSED)
		send(t, unconnected, unconnected.LocalAddr(), "no error")
		wantPacket(t, unconnected, "no error")
	})
}

func TestConnectedSocketIgnoresOthers(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		server, other := listenUDP(t, network), listenUDP(t, network)
		client := dialUDP(t, network, server.LocalAddr())
		send(t, other, client.LocalAddr(), "from another socket")
		send(t, server, client.LocalAddr(), "from the server")
		wantPacket(t, client, "from the server")
	})
}

func TestLivenessProbeFilter(t *testing.T) {
	both(t, func(t *testing.T, network sockets.Network) {
		server := listenUDP(t, network)
		client := dialUDP(t, network, server.LocalAddr())
		knock := udp.Knock([]byte("packet"))
		probe := string(knock[:])
		send(t, client, server.LocalAddr(), probe)
		wantPacket(t, server, probe)
		must(t, udp.NewSocket(server).DropKnocks())
		for _, similar := range []string{probe + "x", "x" + probe, probe[1:], probe[:len(probe)-1] + "x"} {
			send(t, client, server.LocalAddr(), probe)
			send(t, client, server.LocalAddr(), similar)
			wantPacket(t, server, similar)
		}
	})
}

// serveUntilKilled opens the sockets that checkKilled expects, and reports their addresses. It answers each connection
// after reading one byte from it.
func serveUntilKilled(network sockets.Network, report func(tcpAddr, udpAddr string)) error {
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	defer l.Close()
	p, err := network.ListenUDP(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	defer p.Close()
	report(l.Addr().String(), p.LocalAddr().String())
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		defer c.Close()
		if err := errors.Join(readError(c), write(c, "ok")); err != nil {
			return err
		}
	}
}

// checkKilled checks what clients see when kill ends a process that runs serveUntilKilled.
func checkKilled(t *testing.T, network sockets.Network, tcpAddr, udpAddr string, kill func()) {
	idle, busy := dial(t, network, tcpAddr), dial(t, network, tcpAddr)
	must(t, errors.Join(write(idle, "a"), write(busy, "ab")))
	wantRead(t, idle, "ok")
	wantRead(t, busy, "ok")
	to, err := net.ResolveUDPAddr("udp", udpAddr)
	must(t, err)
	packets := dialUDP(t, network, to)
	kill()
	wantError(t, "idle connection", readError(idle), io.EOF)
	wantError(t, "connection with unread data", readError(busy), syscall.ECONNRESET)
	_, err = network.Dial(t.Context(), tcpAddr)
	wantError(t, "Dial", err, syscall.ECONNREFUSED)
	send(t, packets, to, "x")
	_, err = receive(packets)
	wantError(t, "ReadFrom", err, syscall.ECONNREFUSED)

	l, err := network.Listen(tcpAddr)
	must(t, err)
	p, err := network.ListenUDP(to)
	must(t, err)
	must(t, errors.Join(l.Close(), p.Close()))
}

// TestKill has its kernel half in TestRealKill.
func TestKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newOrderedNet()
		server, addrs := n.Start("server"), make(chan string, 2)
		go serveUntilKilled(server, func(tcpAddr, udpAddr string) { addrs <- tcpAddr; addrs <- udpAddr })
		checkKilled(t, n.Start("client"), <-addrs, <-addrs, server.Kill)

		_, err := server.Listen("127.0.0.1:0")
		wantError(t, "Listen of a dead process", err, net.ErrClosed)
		_, err = server.ListenUDP(&net.UDPAddr{})
		wantError(t, "ListenUDP of a dead process", err, net.ErrClosed)
		_, err = server.Dial(t.Context(), n.FreeAddr())
		wantError(t, "Dial of a dead process", err, net.ErrClosed)
	})
}

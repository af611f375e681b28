package web

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestSocketOnTheKernel checks what the in-memory network only imitates. The kernel is told to hold
// little unsent data, a write returns although the client reads nothing, and flush sends the rest.
func TestSocketOnTheKernel(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer l.Close()
	reader, err := net.Dial("tcp", l.Addr().String())
	must(err)
	defer reader.Close()
	conn, err := l.Accept()
	must(err)
	defer conn.Close()
	s, err := newSocket(conn)
	must(err)
	must(s.loosen())

	var limit int
	must(s.raw.Control(func(fd uintptr) { limit, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT) }))
	if err != nil || limit != maxUnsent {
		t.Errorf("TCP_NOTSENT_LOWAT is %d, %v, want %d", limit, err, maxUnsent)
	}

	var sent []byte
	for i := 0; !s.full(); i++ {
		piece := bytes.Repeat([]byte{byte(i)}, pieceSize)
		_, err := s.Write(piece)
		must(err)
		sent = append(sent, piece...)
	}
	flushed := make(chan error, 1)
	go func() { flushed <- errors.Join(s.flush(time.Hour), s.Close()) }()
	got, err := io.ReadAll(reader)
	must(errors.Join(err, <-flushed))
	if !bytes.Equal(got, sent) {
		t.Errorf("the %d bytes that arrived differ from the %d that were written", len(got), len(sent))
	}
}

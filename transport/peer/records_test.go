package peer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// countingConn records the writes that reach it.
type countingConn struct {
	net.Conn
	writes [][]byte
	err    error
}

func (c *countingConn) Write(b []byte) (int, error) {
	c.writes = append(c.writes, bytes.Clone(b))
	return len(b), c.err
}

// TestRecordsHeld checks that all writes between hold and flush become one, in order, and that
// other writes are sent at once.
func TestRecordsHeld(t *testing.T) {
	under := &countingConn{}
	r := newRecords(under)
	write := func(s string) {
		t.Helper()
		if n, err := r.Write([]byte(s)); n != len(s) || err != nil {
			t.Fatalf("wrote %d of %q: %v", n, s, err)
		}
	}
	write("hello")
	r.hold()
	write("one ")
	write("two")
	if len(under.writes) != 1 {
		t.Fatalf("%d writes between hold and flush, want none", len(under.writes)-1)
	}
	if err := r.flush(); err != nil {
		t.Fatal(err)
	}
	write("bye")
	if got := string(bytes.Join(under.writes, []byte("|"))); got != "hello|one two|bye" {
		t.Errorf("wrote %s, want hello|one two|bye", got)
	}
	under.err = io.ErrClosedPipe
	r.hold()
	write("lost")
	if err := r.flush(); err != io.ErrClosedPipe {
		t.Errorf("flush: %v, want io.ErrClosedPipe", err)
	}
}

// TestStreamWritesAtOnce checks that many TLS records need only one write and arrive unchanged.
func TestStreamWritesAtOnce(t *testing.T) { simtest.Run(t, testStreamWritesAtOnce) }

func testStreamWritesAtOnce(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	l1, l2 := n1.Streams(1), n2.Streams(1)
	awaitUp(t, n1, "n2")
	conn, err := l1.Dial("n2", patience)
	must(t, err)
	defer conn.Close()
	in, err := l2.Accept()
	must(t, err)
	defer in.Close()
	out := conn.(*stream)
	data := bytes.Repeat([]byte("0123456789abcdef"), 20<<10)
	under := &tapConn{Conn: out.records.Conn}
	out.records.Conn = under
	sent := make(chan error, 1)
	go func() {
		_, err := out.Write(data)
		sent <- err
	}()
	got := make([]byte, len(data))
	if _, err := io.ReadFull(in, got); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("read: %v, or the data has changed", err)
	}
	must(t, <-sent)
	if under.writes != 1 {
		t.Errorf("%d writes for %d bytes, want 1", under.writes, len(data))
	}
}

type tapConn struct {
	net.Conn
	writes int
}

func (c *tapConn) Write(b []byte) (int, error) {
	c.writes++
	return c.Conn.Write(b)
}

// TestDeadlineIsForSilence checks that a request may take any time while parts of it get through.
// After that, its answer has the full timeout, but not more.
func TestDeadlineIsForSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const silence = time.Second
		here, there := net.Pipe()
		defer here.Close()
		r := newRecords(here)
		data := bytes.Repeat([]byte("0123456789"), 100)
		got := make(chan []byte, 1)
		go func() {
			all := make([]byte, len(data))
			for i := range 10 {
				time.Sleep(silence * 9 / 10)
				_, _ = io.ReadFull(there, all[i*100:(i+1)*100])
			}
			got <- all
			time.Sleep(silence * 9 / 10)
			_, _ = there.Write([]byte("yes"))
		}()
		must(t, r.SetDeadline(time.Now().Add(silence)))
		send := func() error {
			r.hold()
			_, _ = r.Write(data)
			return r.flush()
		}
		if err := send(); err != nil || !bytes.Equal(<-got, data) {
			t.Fatalf("a request over a slow link: %v, or the data has changed", err)
		}
		answer := make([]byte, 3)
		if _, err := io.ReadFull(r, answer); err != nil {
			t.Errorf("the answer to the slow request: %v", err)
		}
		must(t, r.SetDeadline(time.Now().Add(silence)))
		began := time.Now()
		if err := send(); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != silence {
			t.Errorf("a request that is never read ended after %v with %v", time.Since(began), err)
		}
	})
}

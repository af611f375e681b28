package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client/internal/backoff"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func TestDialErrors(t *testing.T) {
	const addr = "127.0.0.1:7400"
	for _, tt := range []struct {
		name    string
		servers []string
		opts    []Option
		is      error
		words   []string
	}{
		{name: "no servers", words: []string{"no servers"}},
		{name: "no port", servers: []string{"localhost"}, words: []string{`"localhost"`, "host:port"}},
		{name: "empty port", servers: []string{"localhost:"}, words: []string{"port is missing"}},
		{name: "publisher name of 65 bytes", servers: []string{addr}, opts: []Option{WithName(strings.Repeat("n", 65))}, words: []string{"65 bytes", "at most 64"}},
		{name: "token of 5000 bytes", servers: []string{addr}, opts: []Option{WithToken(strings.Repeat("t", 5000))}, words: []string{"5000 bytes"}},
		{name: "wrong token", servers: []string{addr}, opts: []Option{WithToken("guess")}, is: ErrDenied, words: []string{addr, "wrong token"}},
		{name: "wrong CA", servers: []string{addr, addr}, opts: []Option{WithTLS(&tls.Config{RootCAs: x509.NewCertPool()})}, words: []string{addr, "certificate"}},
	} {
		simtest.Subtest(t, tt.name, func(t *testing.T) {
			f := startFake(t, 1, 1, func(f *fake) { f.token, f.listen = "secret", addr })
			began := time.Now()
			_, err := Dial(within(t), tt.servers, append(f.options(), tt.opts...)...)
			checkElapsed(t, "Dial", began, 0)
			if err == nil || tt.is != nil && !errors.Is(err, tt.is) {
				t.Fatalf("%v, want %v", err, tt.is)
			}
			for _, w := range tt.words {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("%q does not contain %q", err, w)
				}
			}
			if n := strings.Count(err.Error(), "wrong token"); n > 1 {
				t.Errorf("%q contains the words \"wrong token\" %d times, want once", err, n)
			}
			if n := f.nodes[0].full.count(); n > 1 {
				t.Errorf("the server was dialed %d times, want at most once", n)
			}
			if left := ours(); len(left) > 0 {
				t.Errorf("goroutines left:\n%s", strings.Join(left, "\n\n"))
			}
			if n := transports(); n != 1 { // n1's
				t.Errorf("%d sockets left open", n-1)
			}
		})
	}
}

func TestDialNobodyThere(t *testing.T) {
	for _, limit := range []time.Duration{200 * time.Millisecond, time.Hour} {
		simtest.Subtest(t, fmt.Sprint("ctx ends after ", limit), func(t *testing.T) {
			addr := simtest.Net(t).FreeAddr()
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			began := time.Now()
			_, err := Dial(ctx, []string{addr, addr}, WithDialer(simtest.Sockets(t).DialUDP))
			if took, want := time.Since(began), min(limit, dialBudget); took != want {
				t.Errorf("Dial took %v, want %v", took, want)
			}
			if !errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, context.DeadlineExceeded) != (limit < dialBudget) ||
				strings.Count(err.Error(), addr+": ") != 1 || !strings.Contains(err.Error(), "refused") {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestDialAsksOnceForAWrongToken checks that Dial does not retry a server that refused the token
// while other servers may still answer.
func TestDialAsksOnceForAWrongToken(t *testing.T) { simtest.Run(t, testDialAsksOnceForAWrongToken) }

func testDialAsksOnceForAWrongToken(t *testing.T) {
	f := startFake(t, 2, 1)
	f.token = "secret"
	f.nodes[1].kill()
	_, err := Dial(within(t), f.addrs(), append(f.options(), WithToken("guess"))...)
	if !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "connection refused") {
		t.Errorf("%v", err)
	}
	f.await(t, "denied n1")
	if n := f.nodes[0].full.count(); n != 1 {
		t.Errorf("n1 was asked %d times, want once", n)
	}
}

// TestDialerFails checks that Dial retries a dial function that fails, with growing pauses, and
// returns its error if it never succeeds.
func TestDialerFails(t *testing.T) { simtest.Run(t, testDialerFails) }

func testDialerFails(t *testing.T) {
	f := startFake(t, 1, 1)
	broken := errors.New("no socket is left")
	const failures = 8
	var calls []time.Time
	f.dial(t, WithDialer(func(to *net.UDPAddr) (net.PacketConn, error) {
		if calls = append(calls, time.Now()); len(calls) <= failures {
			return nil, broken
		}
		return f.sockets.DialUDP(to)
	}))
	if len(calls) != failures+1 {
		t.Fatalf("the dial function was called %d times, want %d", len(calls), failures+1)
	}
	for i := 1; i < len(calls); i++ {
		least, most := backoff.Retry.Range(i)
		if pause := calls[i].Sub(calls[i-1]); pause < least || pause > most {
			t.Errorf("pause %d took %v, want %v to %v", i, pause, least, most)
		}
	}

	began := time.Now()
	_, err := Dial(t.Context(), f.addrs(), WithDialer(func(*net.UDPAddr) (net.PacketConn, error) { return nil, broken }))
	if took := time.Since(began); !errors.Is(err, broken) || took != dialBudget {
		t.Errorf("Dial returned %v after %v, want %v after %v", err, took, broken, dialBudget)
	}
}

func TestDialTakesTheFirstThatAnswers(t *testing.T) { simtest.Run(t, testDialTakesTheFirstThatAnswers) }

func testDialTakesTheFirstThatAnswers(t *testing.T) {
	f := startFake(t, 2, 1)
	f.nodes[0].kill()
	began := time.Now()
	c := f.dial(t)
	checkElapsed(t, "Dial", began, 0)
	if name := c.router.home.node; name != "n2" {
		t.Errorf("connected to %s, want n2", name)
	}
}

func TestNodes(t *testing.T) { simtest.Run(t, testNodes) }

func testNodes(t *testing.T) {
	f := startFake(t, 2, 1)
	c := f.dial(t)
	for range 2 {
		nodes, err := c.Nodes(within(t))
		if err != nil {
			t.Fatal(err)
		}
		want := []Node{{"n1", f.nodes[0].addr, "http-n1", true}, {"n2", f.nodes[1].addr, "http-n2", true}}
		if fmt.Sprint(nodes) != fmt.Sprint(want) {
			t.Errorf("%+v, want %+v", nodes, want)
		}
		time.Sleep(transit) // a dial to the other node may be under way
		f.nodes[0].breakConns(0)
		f.nodes[1].breakConns(0)
		waitFor(t, c.alone)
	}
	c.Close()
	if _, err := c.Nodes(within(t)); !errors.Is(err, ErrClosed) {
		t.Errorf("%v", err)
	}
}

// TestNodesAmongMessages checks that Nodes pings the node even if a message arrives at the same
// moment.
func TestNodesAmongMessages(t *testing.T) { simtest.Run(t, testNodesAmongMessages) }

func testNodesAmongMessages(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	c.router.anyConn().alive.heard()
	began := time.Now()
	if _, err := c.Nodes(within(t)); err != nil {
		t.Error(err)
	}
	checkElapsed(t, "Nodes", began, 0)
}

func TestCloseLeavesNothing(t *testing.T) { simtest.Run(t, testCloseLeavesNothing) }

func testCloseLeavesNothing(t *testing.T) {
	f := startFake(t, 3, 4)
	c := f.dial(t)
	for i := range 40 {
		if _, err := c.PublishAsync(within(t), fmt.Sprintf("room %d", i), []byte("m1")); err != nil {
			t.Fatal(err)
		}
	}
	f.append("lobby", "a")
	ended := make(chan error)
	seen := make(chan struct{})
	go func() {
		for _, err := range c.Subscribe(context.Background(), "lobby") {
			if err != nil {
				ended <- err
			} else {
				close(seen)
			}
		}
	}()
	<-seen
	f.nodes[1].kill()
	c.Close()
	if err := <-ended; !errors.Is(err, ErrClosed) {
		t.Errorf("%v", err)
	}
	if left := ours(); len(left) > 0 {
		t.Errorf("goroutines left:\n%s", strings.Join(left, "\n\n"))
	}
	if n := transports(); n != 2 { // n1's and n3's
		t.Errorf("%d sockets left", n-2)
	}
}

// TestNodeComesBack checks that a client finds a node again that restarts on its port.
func TestNodeComesBack(t *testing.T) { simtest.Run(t, testNodeComesBack) }

func testNodeComesBack(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	all := send(t, c, "lobby", 3)
	if err := c.Flush(within(t)); err != nil {
		t.Fatal(err)
	}
	f.nodes[0].kill()
	p, err := c.PublishAsync(within(t), "lobby", []byte("m4"))
	if err != nil {
		t.Fatal(err)
	}
	f.nodes[0].restart(t)
	checkLog(t, f, "lobby", append(all, p))
	if r, err := p.Wait(within(t)); err != nil || r.Seq != 4 {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestSilentAddress: a name has several addresses, and the first one swallows every packet.
func TestSilentAddress(t *testing.T) { simtest.Run(t, testSilentAddress) }

func testSilentAddress(t *testing.T) {
	f := startFake(t, 1, 1)
	_, text, _ := net.SplitHostPort(f.addrs()[0])
	port, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	simtest.Net(t).Cut("silent", simtest.Host)
	silent := simtest.Net(t).Start("silent")
	dialer := WithDialer(func(to *net.UDPAddr) (net.PacketConn, error) {
		if to.IP.Equal(net.IPv4(127, 0, 0, 2)) {
			return silent.DialUDP(to)
		}
		return f.sockets.DialUDP(to)
	})
	cfg := config{}
	for _, opt := range append(f.options(), dialer) {
		opt(&cfg)
	}
	if err := cfg.check(f.addrs()); err != nil {
		t.Fatal(err)
	}
	settings := cfg.tls.Clone()
	settings.ServerName = "localhost"
	began := time.Now()
	c, _, err := cfg.dialFirst(within(t), []net.IPAddr{{IP: net.IPv4(127, 0, 0, 2)}, {IP: net.IPv4(127, 0, 0, 1)}}, port, settings, f.token)
	if err != nil {
		t.Fatalf("the second address was not tried in time: %v", err)
	}
	checkElapsed(t, "connecting", began, tryBudget/2)
	c.kill(0, "done")
	c.release()
}

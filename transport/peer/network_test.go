package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/credentials"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func TestStreamsReachTheirNodeAndGroup(t *testing.T) {
	simtest.Run(t, testStreamsReachTheirNodeAndGroup)
}

func testStreamsReachTheirNodeAndGroup(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	names := []string{"n1", "n2", "n3"}
	nets := make(map[string]*Network)
	for _, name := range names {
		n := c.start(name)
		nets[name] = n
		for group := range uint32(2) {
			l := n.Streams(group)
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					fmt.Fprintf(conn, "%s/%d", name, group)
					conn.Close()
				}
			}()
		}
	}
	for _, from := range names {
		for _, to := range names {
			if from == to {
				continue
			}
			awaitUp(t, nets[from], to)
			for group := range uint32(2) {
				conn, err := nets[from].Streams(group).Dial(raft.ServerAddress(to), patience)
				must(t, err)
				got, err := io.ReadAll(conn)
				must(t, err)
				if want := fmt.Sprintf("%s/%d", to, group); string(got) != want {
					t.Errorf("%s dialed %s, but reached %q", from, want, got)
				}
				must(t, conn.Close())
			}
		}
		for _, s := range nets[from].Status() {
			if !s.Alive || string(s.Info) != "info of "+s.Node {
				t.Errorf("%s has the status %+v", from, s)
			}
		}
	}
	if addr := nets["n1"].Streams(0).Addr().String(); addr != "n1" {
		t.Errorf("the layer's address is %q, want the node's name", addr)
	}
}

// TestRaftTransport checks that a raft.NetworkTransport works on these layers.
func TestRaftTransport(t *testing.T) { simtest.Run(t, testRaftTransport) }

func testRaftTransport(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	a, b := c.start("n1"), c.start("n2")
	ta := raft.NewNetworkTransport(a.Streams(7), 2, patience, io.Discard)
	tb := raft.NewNetworkTransport(b.Streams(7), 2, patience, io.Discard)
	defer ta.Close()
	defer tb.Close()
	if ta.LocalAddr() != "n1" {
		t.Errorf("local address %q", ta.LocalAddr())
	}
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		rpc := <-tb.Consumer()
		rpc.Respond(&raft.RequestVoteResponse{Term: 4, Granted: true}, nil)
	}()
	awaitUp(t, a, "n2")
	var resp raft.RequestVoteResponse
	must(t, ta.RequestVote("n2", "n2", &raft.RequestVoteRequest{Term: 4}, &resp))
	<-answered
	if resp.Term != 4 || !resp.Granted {
		t.Errorf("response %+v", resp)
	}
}

func TestForeignCAIsRefused(t *testing.T) { simtest.Run(t, testForeignCAIsRefused) }

func testForeignCAIsRefused(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	j1, j3 := newJournal(), newJournal()
	n1 := c.start("n1", logTo(j1))
	n2 := c.start("n2")
	other := newAuthority(t)
	n3 := c.start("n3", logTo(j3), func(cfg *Config) { cfg.Credentials = credentials.New(other.certFor(t, "n3"), other.pool) })
	j1.await(t, "cannot link to node", "node=n3", "certificate")
	j3.await(t, "cannot link to node", "node=n1", "certificate")
	j1.await(t, "refused a connection on the peer port", "status=tls")
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	for _, n := range []*Network{n1, n2} {
		if n.Up("n3") || n3.Up(n.cfg.Node) {
			t.Errorf("%s and n3 are linked", n.cfg.Node)
		}
	}
	if got := value(t, n1.metrics.refused.WithLabelValues(refusedTLS)); got == 0 {
		t.Error("the refusal was not counted")
	}
}

// TestForeignClientCertificateIsToldWhy checks that a node whose certificate is refused gets a TLS
// alert with the reason.
func TestForeignClientCertificateIsToldWhy(t *testing.T) {
	simtest.Run(t, testForeignClientCertificateIsToldWhy)
}

func testForeignClientCertificateIsToldWhy(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.start("n1")
	foreign := newAuthority(t).certFor(t, "n2")
	conn := c.call("n1", foreign)
	_, err := readAnswer(conn)
	if err == nil || !strings.Contains(cause(err).Error(), "certificate") {
		t.Errorf("the foreign node got %v, want an alert about its certificate", err)
	}
}

func TestServerCertificateOfAnotherNode(t *testing.T) {
	simtest.Run(t, testServerCertificateOfAnotherNode)
}

func testServerCertificateOfAnotherNode(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	j := newJournal()
	n1 := c.start("n1", logTo(j))
	cfg := c.config("n2")
	cfg.Credentials = credentials.New(c.ca.certFor(t, "n4"), c.ca.pool)
	wrong := start(cfg, c.timing, c.listeners["n2"])
	defer wrong.Close()
	j.await(t, "cannot link to node", "node=n2", "n4")
	if n1.Up("n2") {
		t.Error("linked to a node with the certificate of another node")
	}
}

func TestHellosThatAreRefused(t *testing.T) {
	fine := hello{kind: kindLink, instance: instance{1}, from: "n2", to: "n1", cluster: "n1,n2,n3/16"}
	for _, tt := range []struct {
		name   string
		names  []string // in the certificate
		change func(*hello)
		want   status
		reason string
	}{
		{"certificate of another node", []string{"n3"}, func(*hello) {}, statusCertificate, `does not name node "n2"`},
		{"no member", []string{"n9"}, func(h *hello) { h.from = "n9" }, statusStranger, `node "n9" is not a member`},
		{"meant for another", []string{"n2"}, func(h *hello) { h.to = "n3" }, statusNotMe, `this is node "n1", not "n3"`},
		{"other cluster", []string{"n2"}, func(h *hello) { h.cluster = "n1,n2/8" }, statusCluster, `your cluster is "n1,n2/8", this node's is "n1,n2,n3/16"`},
		{"stream without a link", []string{"n2"}, func(h *hello) { h.kind = kindStream }, statusNoLink, "has no link"},
	} {
		simtest.Subtest(t, tt.name, func(t *testing.T) {
			c := newCluster(t, "n1", "n2")
			c.start("n1")
			h := fine
			tt.change(&h)
			conn := c.call("n1", c.ca.certFor(t, tt.names...))
			a := conn.hello(h)
			if a.status != tt.want || !strings.Contains(a.reason, tt.reason) {
				t.Errorf("answer %v %q, want %v %q", a.status, a.reason, tt.want, tt.reason)
			}
			if a.info != nil {
				t.Errorf("a refused node got the info %q", a.info)
			}
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("after the refusal: %v, want io.EOF", err)
			}
		})
	}
}

func TestAnotherVersionIsToldSo(t *testing.T) { simtest.Run(t, testAnotherVersionIsToldSo) }

func testAnotherVersionIsToldSo(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.start("n1")
	for _, theirs := range []byte{version - 1, version + 1} {
		conn := c.call("n1", c.ca.certFor(t, "n2"))
		b := hello{kind: kindLink, from: "n2", to: "n1"}.append(nil)
		b[4] = theirs
		_, err := conn.Write(b)
		must(t, err)
		a, err := readAnswer(conn)
		must(t, err)
		if a.status != statusVersion || !strings.Contains(a.reason, fmt.Sprintf("your node speaks version %d", theirs)) {
			t.Errorf("answer %v %q", a.status, a.reason)
		}
	}
}

func TestOtherFingerprint(t *testing.T) { simtest.Run(t, testOtherFingerprint) }

func testOtherFingerprint(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	j1, j2 := newJournal(), newJournal()
	n1 := c.start("n1", logTo(j1))
	n2 := c.start("n2", logTo(j2), func(cfg *Config) { cfg.Cluster = "n1,n2/8" })
	j1.await(t, "cannot link to node", "node=n2", "n2 refused", "must be equal on all nodes")
	j2.await(t, "refused a connection", "status=cluster", "node=n1")
	if n1.Up("n2") || n2.Up("n1") {
		t.Error("nodes of different clusters are linked")
	}
	n2.SetCluster(n1.cfg.Cluster)
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
}

func TestGarbageOnThePort(t *testing.T) { simtest.Run(t, testGarbageOnThePort) }

func testGarbageOnThePort(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1")
	cert := c.ca.certFor(t, "n2")
	end := func(conn net.Conn) {
		t.Helper()
		conn.SetDeadline(time.Now().Add(patience))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("a connection with garbage was not closed")
		}
	}
	for _, garbage := range []string{"GET / HTTP/1.1\r\n\r\n", strings.Repeat("\x00", 70_000), "\x16\x03\x01\xff\xff"} {
		raw := c.dial("n1")
		_, _ = io.WriteString(raw, garbage)
		raw.(interface{ CloseWrite() error }).CloseWrite()
		end(raw)
	}
	for _, garbage := range []string{"garbage", fmt.Sprintf("RLPH%c\xff\xff", version), fmt.Sprintf("RLPH%c\x02\x00\x07\x07", version)} {
		conn := c.call("n1", cert)
		_, err := io.WriteString(conn, garbage)
		must(t, err)
		conn.CloseWrite()
		end(conn)
	}
	link := c.call("n1", cert)
	if a := link.hello(hello{kind: kindLink, instance: instance{9}, from: "n2", to: "n1", cluster: "n1,n2,n3/16"}); a.status != statusOK {
		t.Fatalf("link refused: %+v", a)
	}
	_, err := io.WriteString(link, "\xff\xffgarbage in a link")
	must(t, err)
	end(link)

	if tls, bad := value(t, n1.metrics.refused.WithLabelValues(refusedTLS)), value(t, n1.metrics.refused.WithLabelValues("malformed")); tls != 3 || bad != 3 {
		t.Errorf("%v TLS failures and %v malformed frames were counted, want 3 and 3", tls, bad)
	}
	n2 := c.start("n2")
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	l := n1.Streams(1)
	_, err = n2.Streams(1).Dial("n1", patience)
	must(t, err)
	accept(t, l)
}

func TestTooManyHalfOpen(t *testing.T) { simtest.Run(t, testTooManyHalfOpen) }

func testTooManyHalfOpen(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1")
	idle := make([]net.Conn, maxHalfOpen/2) // the limit for one address
	for i := range idle {
		idle[i] = c.dial("n1")
	}
	more := c.dial("n1")
	more.SetDeadline(time.Now().Add(transit))
	if _, err := more.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("one connection too many: %v, want it to be closed", err)
	}
	if got := value(t, n1.metrics.refused.WithLabelValues(refusedHalfOpen)); got != 1 {
		t.Errorf("%v refusals were counted, want 1", got)
	}
	for _, conn := range idle {
		conn.Close()
	}
	n2 := c.start("n2")
	awaitUp(t, n2, "n1")
}

// TestHalfOpenByAddress checks that one address cannot use up the handshakes of all others.
func TestHalfOpenByAddress(t *testing.T) {
	var h halfOpen
	from := func(addr string) net.Conn { return addressed{addr: addr} }
	for range maxHalfOpen / 2 {
		if !h.take(from("10.0.0.1:1")) {
			t.Fatal("refused below the limit of one address")
		}
	}
	if h.take(from("10.0.0.1:2")) {
		t.Error("one address got more than its share")
	}
	for i := range maxHalfOpen / 2 {
		if !h.take(from(fmt.Sprintf("10.0.1.%d:1", i))) {
			t.Fatal("another address was refused")
		}
	}
	if h.take(from("10.0.2.1:1")) {
		t.Error("more connections than the total limit were accepted")
	}
	h.give(from("10.0.0.1:9"))
	if !h.take(from("10.0.0.1:3")) {
		t.Error("a place that was given back is not free")
	}
}

// addressed is a connection that has only an address.
type addressed struct {
	net.Conn
	addr string
}

func (a addressed) RemoteAddr() net.Addr {
	addr, _ := net.ResolveTCPAddr("tcp", a.addr)
	return addr
}

func TestSecondProcessOfANodeIsRefused(t *testing.T) {
	simtest.Run(t, testSecondProcessOfANodeIsRefused)
}

func testSecondProcessOfANodeIsRefused(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	j2 := newJournal()
	n1, n2 := c.start("n1"), c.start("n2", logTo(j2))
	awaitUp(t, n1, "n2")
	accepting := n2.Streams(0)
	mine, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	theirs := accept(t, accepting)

	second := start(c.config("n1"), c.timing, loopback(t))
	defer second.Close()
	var failure error
	select {
	case failure = <-second.Failed():
	case <-time.After(patience):
		t.Fatal("the second process did not fail")
	}
	var dup *DuplicateError
	if !errors.As(failure, &dup) || dup.Node != "n1" || dup.At != "n2" {
		t.Fatalf("failure %v, want a DuplicateError", failure)
	}
	for _, words := range []string{`node id "n1" is in use twice`, "127.0.0.1:", `key "node"`} {
		if !strings.Contains(failure.Error(), words) {
			t.Errorf("the error does not contain %q: %s", words, failure)
		}
	}
	j2.await(t, "refused a connection", "node=n1", "status=duplicate")
	if _, err := second.Streams(0).Dial("n2", patience); !errors.Is(err, ErrLinkDown) {
		t.Errorf("the second process dialed a stream: %v, want ErrLinkDown", err)
	}
	a := c.call("n2", c.ca.certFor(t, "n1")).hello(hello{kind: kindStream, instance: second.instance, from: "n1", to: "n2", cluster: "n1,n2,n3/16"})
	if a.status != statusNoLink {
		t.Errorf("a stream of the second process: %v, want no-link", a.status)
	}
	if !n1.Up("n2") {
		t.Error("the first process lost its link")
	}
	_, err = mine.Write([]byte("x"))
	must(t, err)
	if _, err := io.ReadFull(theirs, make([]byte, 1)); err != nil {
		t.Errorf("the first process lost its stream: %v", err)
	}
	select {
	case err := <-n1.Failed():
		t.Errorf("the first process failed: %v", err)
	default:
	}
}

func TestDeadProcessIsReplaced(t *testing.T) { simtest.Run(t, testDeadProcessIsReplaced) }

func testDeadProcessIsReplaced(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n2 := c.start("n2")
	l := n2.Streams(0)
	cert := c.ca.certFor(t, "n1")
	say := hello{kind: kindLink, instance: instance{1}, from: "n1", to: "n2", cluster: "n1,n2,n3/16"}

	hung := c.call("n2", cert) // is admitted, but never answers a ping
	if a := hung.hello(say); a.status != statusOK {
		t.Fatalf("first process: %+v", a)
	}
	say.kind = kindStream
	hungStream := c.call("n2", cert)
	if a := hungStream.hello(say); a.status != statusOK {
		t.Fatalf("stream of the first process: %+v", a)
	}
	accept(t, l)

	began := time.Now()
	n1 := c.start("n1")
	awaitUp(t, n1, "n2")
	checkElapsed(t, "replacing the hung process", began, c.timing.probe)
	if f, err := readFrame(hung); err != nil || f.typ != framePing {
		t.Errorf("the hung process got %+v, %v, want a ping that checks whether it is alive", f, err)
	}
	for what, conn := range map[string]*caller{"link": hung, "stream": hungStream} {
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the %s of the hung process was not closed: %v", what, err)
		}
	}
	_, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	accept(t, l)
}

// TestSameProcessComesAgain checks that a process may link again at once, because it may notice the
// end of its link before the other node does.
func TestSameProcessComesAgain(t *testing.T) { simtest.Run(t, testSameProcessComesAgain) }

func testSameProcessComesAgain(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.start("n2")
	cert := c.ca.certFor(t, "n1")
	say := hello{kind: kindLink, instance: instance{1}, from: "n1", to: "n2", cluster: "n1,n2,n3/16"}
	first := c.call("n2", cert)
	if a := first.hello(say); a.status != statusOK {
		t.Fatalf("the first link was refused: %+v", a)
	}
	began := time.Now()
	second := c.call("n2", cert).hello(say)
	if second.status != statusOK {
		t.Fatalf("the second link was refused: %+v", second)
	}
	if _, err := first.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the first link was not closed: %v", err)
	}
	checkElapsed(t, "replacing the link", began, 0)
}

func TestLinkDownAndUpAgain(t *testing.T) { simtest.Run(t, testLinkDownAndUpAgain) }

func testLinkDownAndUpAgain(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	l2 := n2.Streams(0)
	out, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	accept(t, l2)
	l1 := n1.Streams(0)
	_, err = n2.Streams(0).Dial("n1", patience)
	must(t, err)
	in := accept(t, l1)

	began := time.Now()
	n2.Close()
	awaitState(t, n1, "link down", func() bool { return !n1.Up("n2") })
	for name, conn := range map[string]net.Conn{"dialed": out, "accepted": in} {
		conn.SetDeadline(time.Now().Add(patience))
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the %s stream is still open after the end of its link: %v", name, err)
		}
	}
	checkElapsed(t, "ending the link and its streams", began, 0)
	if _, err := n1.Streams(0).Dial("n2", patience); !errors.Is(err, ErrLinkDown) {
		t.Errorf("Dial while the link is down: %v, want ErrLinkDown", err)
	}
	if s := n1.Status()[0]; s.Alive || s.Down.IsZero() || string(s.Info) != "info of n2" {
		t.Errorf("status while the link is down: %+v", s)
	}

	waiting := make(chan error, 1)
	ctx := soon(t)
	go func() { waiting <- n1.WaitUp(ctx, "n2") }()
	c.start("n2", func(cfg *Config) { cfg.Info = []byte("back") }).Streams(0)
	must(t, <-waiting)
	if s := n1.Status()[0]; !s.Alive || !s.Down.IsZero() || string(s.Info) != "back" {
		t.Errorf("status after n2 has returned: %+v", s)
	}
	conn, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	conn.Close()
	if got := value(t, n1.metrics.linksUp); got != 1 {
		t.Errorf("the metric says %v links up, want 1", got)
	}
	if got := value(t, n1.metrics.linkDowns.WithLabelValues("n2")); got != 1 {
		t.Errorf("the metric says %v link downs, want 1", got)
	}
}

// answering plays n2 by hand. It accepts every handshake and then calls serve. Links and streams
// get different instances, as if n2 had restarted in between. The caller closes n1.
func answering(t *testing.T, c *cluster, serve func(*tls.Conn)) {
	t.Helper()
	l := c.listeners["n2"]
	cfg := serverTLS(Config{Credentials: credentials.New(c.ca.certFor(t, "n2"), c.ca.pool)})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			raw, err := l.Accept()
			if err != nil {
				return
			}
			conn := tls.Server(raw, cfg)
			wg.Go(func() {
				defer raw.Close()
				h, err := readHello(conn)
				if err != nil {
					return
				}
				conn.Write(answer{node: "n2", instance: instance{1 + byte(h.kind)}}.append(nil))
				serve(conn)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})
}

func TestSilentLinkIsDown(t *testing.T) { simtest.Run(t, testSilentLinkIsDown) }

func testSilentLinkIsDown(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	// Reads pings, but never answers.
	answering(t, c, func(conn *tls.Conn) { io.Copy(io.Discard, conn) })
	j := newJournal()
	n1 := c.start("n1", logTo(j))
	awaitUp(t, n1, "n2")
	began := time.Now()
	j.await(t, "link down", "node=n2", "silent for 1.5s")
	if took := time.Since(began); took != c.timing.silence {
		t.Errorf("the link went down after %v, want %v", took, c.timing.silence)
	}
	n1.Close()
}

// TestStreamToARestartedProcess checks that a stream reaches only the process that has the link.
func TestStreamToARestartedProcess(t *testing.T) { simtest.Run(t, testStreamToARestartedProcess) }

func testStreamToARestartedProcess(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	answering(t, c, func(conn *tls.Conn) { io.Copy(io.Discard, conn) })
	n1 := c.start("n1")
	defer n1.Close()
	awaitUp(t, n1, "n2")
	if _, err := n1.Streams(0).Dial("n2", patience); !errors.Is(err, ErrLinkDown) || !strings.Contains(err.Error(), "restarted") {
		t.Errorf("Dial to a restarted process: %v, want ErrLinkDown", err)
	}
}

func TestDialsWaitForTheirTurn(t *testing.T) { simtest.Run(t, testDialsWaitForTheirTurn) }

func testDialsWaitForTheirTurn(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	n2.Streams(0)
	out := n1.Streams(0)
	p := n1.peers["n2"]
	for range maxDialing {
		p.dialing <- struct{}{}
	}
	// Dial ignores Raft's timeout, and waits as long as a handshake may take.
	began := time.Now()
	if _, err := out.Dial("n2", time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != c.timing.handshake {
		t.Errorf("Dial without a turn: %v after %v, want os.ErrDeadlineExceeded after %v", err, time.Since(began), c.timing.handshake)
	}
	p.giveTurn()
	_, err := out.Dial("n2", patience)
	must(t, err)

	p.dialing <- struct{}{}
	over, cancel := context.WithCancel(context.Background())
	cancel()
	if err := p.takeTurn(over, context.Background(), patience); !errors.Is(err, ErrLinkDown) {
		t.Errorf("takeTurn when the link ends: %v, want ErrLinkDown", err)
	}
	if err := p.takeTurn(context.Background(), over, patience); !errors.Is(err, net.ErrClosed) {
		t.Errorf("takeTurn when the group ends: %v, want net.ErrClosed", err)
	}
}

func TestClockOffset(t *testing.T) { simtest.Run(t, testClockOffset) }

func testClockOffset(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	measured := make(chan struct{}, 1)
	answering(t, c, func(conn *tls.Conn) {
		ping, err := readFrame(conn)
		if err != nil {
			return
		}
		theirs := time.Now().Add(time.Hour).UnixNano()
		conn.Write(frame{typ: framePong, nonce: ping.nonce, received: theirs, sent: theirs}.append(nil))
		// Its answer shows that n1 has read the pong.
		conn.Write(frame{typ: framePing, nonce: 77}.append(nil))
		for {
			f, err := readFrame(conn)
			if err != nil {
				return
			}
			if f.typ == framePong && f.nonce == 77 {
				select {
				case measured <- struct{}{}:
				default:
				}
			}
		}
	})
	n1 := c.start("n1")
	defer n1.Close()
	select {
	case <-measured:
	case <-time.After(patience):
		t.Fatal("the ping was not answered")
	}
	s := n1.Status()[0]
	hour := milliseconds(time.Hour)
	if s.RTTMs <= 0 || s.RTTMs > milliseconds(roundTrip) || s.OffsetMs < hour-s.RTTMs/2 || s.OffsetMs > hour+s.RTTMs/2 {
		t.Errorf("offset %v ms, round trip %v ms, want %v within half of the round trip", s.OffsetMs, s.RTTMs, hour)
	}
}

func TestGroupsOpenAndCloseAlone(t *testing.T) { simtest.Run(t, testGroupsOpenAndCloseAlone) }

func testGroupsOpenAndCloseAlone(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	one, two := n2.Streams(1), n2.Streams(2)
	dial := func(group uint32) (net.Conn, error) { return n1.Streams(group).Dial("n2", patience) }

	if _, err := dial(3); err == nil || !strings.Contains(err.Error(), "group 3 is not open") {
		t.Errorf("Dial to a group that was never open: %v", err)
	}
	kept, err := dial(2)
	must(t, err)
	keptThere := accept(t, two)
	closed, err := dial(1)
	must(t, err)
	accept(t, one)

	ended := make(chan error, 1)
	go func() {
		_, err := one.Accept()
		ended <- err
	}()
	must(t, one.Close())
	select {
	case err := <-ended:
		if !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after Close: %v", err)
		}
	case <-time.After(patience):
		t.Fatal("Close did not end Accept")
	}
	if _, err := closed.Read(make([]byte, 1)); err == nil {
		t.Error("a stream of the closed group is still open")
	}
	if _, err := dial(1); err == nil || !strings.Contains(err.Error(), "not open") {
		t.Errorf("Dial to a closed group: %v", err)
	}
	if _, err := one.Dial("n1", patience); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Dial from a closed group: %v, want net.ErrClosed", err)
	}
	_, err = kept.Write([]byte("x"))
	must(t, err)
	if _, err := io.ReadFull(keptThere, make([]byte, 1)); err != nil {
		t.Errorf("the other group lost its stream: %v", err)
	}
	again, err := dial(2)
	must(t, err)
	again.Close()

	one = n2.Streams(1)
	_, err = dial(1)
	must(t, err)
	accept(t, one)
}

func TestAcceptQueueIsBounded(t *testing.T) { simtest.Run(t, testAcceptQueueIsBounded) }

func testAcceptQueueIsBounded(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	l := n2.Streams(0)
	n2.Streams(1)
	for range maxWaiting {
		_, err := n1.Streams(0).Dial("n2", patience)
		must(t, err)
	}
	if _, err := n1.Streams(0).Dial("n2", patience); err == nil || !strings.Contains(err.Error(), "wait to be accepted") {
		t.Errorf("one stream too many: %v, want an error", err)
	}
	_, err := n1.Streams(1).Dial("n2", patience)
	must(t, err)
	accept(t, l)
	_, err = n1.Streams(0).Dial("n2", patience)
	must(t, err)
}

func TestDialUnknownNode(t *testing.T) { simtest.Run(t, testDialUnknownNode) }

func testDialUnknownNode(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1")
	for _, node := range []raft.ServerAddress{"n9", "n1", ""} {
		if _, err := n1.Streams(0).Dial(node, patience); err == nil || !strings.Contains(err.Error(), "no other member") {
			t.Errorf("dial %q: %v", node, err)
		}
	}
	if err := n1.WaitUp(soon(t), "n9"); err == nil || !strings.Contains(err.Error(), "not a member") {
		t.Errorf("WaitUp for an unknown node: %v", err)
	}
	if n1.Up("n9") || !n1.Up("n1") {
		t.Error("Up must be true for the node itself and false for an unknown node")
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := n1.WaitUp(ctx, "n2"); !errors.Is(err, context.Canceled) {
		t.Errorf("WaitUp with an ended context: %v", err)
	}
}

// TestCloseLeavesNothing checks that Close ends all goroutines and all waiting calls, whatever is
// under way, without waiting for their timeouts.
func TestCloseLeavesNothing(t *testing.T) { simtest.Run(t, testCloseLeavesNothing) }

func testCloseLeavesNothing(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	// N3 does not start: its listener accepts TCP connections, but nothing answers.
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(t, n1, "n2")
	awaitUp(t, n2, "n1")
	c.dial("n1") // never begins its handshake
	l := n2.Streams(0)
	out, err := n1.Streams(0).Dial("n2", patience)
	must(t, err)
	in := accept(t, l)
	_, err = n1.Streams(0).Dial("n2", patience) // is never accepted
	must(t, err)
	waits := make(chan error, 3)
	ctx := soon(t)
	go func() { waits <- n1.WaitUp(ctx, "n3") }()
	mine := n1.Streams(0)
	go func() { _, err := mine.Accept(); waits <- err }()
	go func() { _, err := out.Read(make([]byte, 1)); waits <- err }()

	var ended atomic.Bool
	n1.wg.Go(func() {
		<-n1.ctx.Done()
		time.Sleep(time.Nanosecond)
		ended.Store(true)
	})
	began := time.Now()
	must(t, n1.Close())
	if !ended.Load() {
		t.Error("Close did not wait for a goroutine of the Network")
	}
	must(t, n2.Close())
	for range cap(waits) {
		select {
		case err := <-waits:
			if err == nil {
				t.Error("a waiting call succeeded after Close")
			}
		case <-time.After(patience):
			t.Fatal("a waiting call did not return")
		}
	}
	checkElapsed(t, "closing", began, 0)
	if _, err := in.Read(make([]byte, 1)); err == nil {
		t.Error("an accepted stream is still open")
	}
	if _, err := n1.Streams(5).Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept on a closed network: %v", err)
	}
	if err := n1.WaitUp(ctx, "n2"); !errors.Is(err, ErrClosed) {
		t.Errorf("WaitUp on a closed network: %v", err)
	}
	if n1.Up("n2") || n1.Up("n1") {
		t.Error("Up is true on a closed network")
	}
	must(t, n1.Close())
	if left := ours(); len(left) > 0 {
		t.Errorf("%d goroutines left:\n%s", len(left), strings.Join(left, "\n\n"))
	}
	if len(n1.conns)+len(n1.streams)+len(n2.conns)+len(n2.streams) > 0 {
		t.Errorf("connections left: %v %v %v %v", n1.conns, n1.streams, n2.conns, n2.streams)
	}
}

// TestPortInUse checks the error that the kernel returns.
func TestPortInUse(t *testing.T) {
	taken := loopback(t)
	_, err := Listen(Config{Node: "n1", Addr: taken.Addr().String(), Members: map[string]string{"n1": taken.Addr().String()}})
	if err == nil {
		t.Fatal("Listen succeeded on a port that is in use")
	}
	for _, words := range []string{taken.Addr().String(), `key "peer"`, "another process uses this port"} {
		if !strings.Contains(err.Error(), words) {
			t.Errorf("the error does not contain %q: %v", words, err)
		}
	}
}

func TestNodeAlone(t *testing.T) { simtest.Run(t, testNodeAlone) }

func testNodeAlone(t *testing.T) {
	n, err := Listen(Config{Node: "n1", Addr: "127.0.0.1:0", Members: map[string]string{"n1": "127.0.0.1:7410"}, Sockets: simtest.Sockets(t), Logger: slog.New(newJournal())})
	must(t, err)
	defer n.Close()
	if !n.Up("n1") || len(n.Status()) != 0 {
		t.Error("a node without other members must be up and have no peers")
	}
}

func TestConfigIsChecked(t *testing.T) { simtest.Run(t, testConfigIsChecked) }

func testConfigIsChecked(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	for _, tt := range []struct {
		name   string
		change func(*Config)
		want   string
	}{
		{"node is no member", func(c *Config) { c.Node = "n7" }, `node "n7" is not among the members`},
		{"address without a port", func(c *Config) { c.Members = map[string]string{"n1": "localhost"} }, `"localhost" of member "n1"`},
		{"one address twice", func(c *Config) { c.Members = map[string]string{"n1": "a:1", "n2": "a:1"} }, `members "n1" and "n2" have the same address a:1`},
		{"a name too long", func(c *Config) { c.Members[strings.Repeat("n", 256)] = "b:1" }, "1 to 255 bytes"},
		{"fingerprint too long", func(c *Config) { c.Cluster = strings.Repeat("c", 256) }, "fingerprint of 256 bytes"},
		{"info too long", func(c *Config) { c.Info = make([]byte, maxInfo+1) }, "info of 4097 bytes"},
		{"no CA", func(c *Config) { c.Credentials = credentials.New(c.Credentials.Cert(), nil) }, `key "ca"`},
		{"no certificate", func(c *Config) { c.Credentials = credentials.New(tls.Certificate{}, c.Credentials.CA()) }, `key "cert"`},
		{"foreign CA", func(c *Config) { c.Credentials = credentials.New(c.Credentials.Cert(), newAuthority(t).pool) }, "will refuse this node's certificate"},
		{"certificate of another", func(cfg *Config) { cfg.Credentials = credentials.New(c.ca.certFor(t, "n2"), c.ca.pool) }, `must name node "n1"`},
	} {
		cfg := c.config("n1")
		cfg.Members = map[string]string{"n1": cfg.Members["n1"], "n2": cfg.Members["n2"]}
		tt.change(&cfg)
		if err := cfg.check(); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error %v, want %q", tt.name, err, tt.want)
		}
	}
	cfg := c.config("n1")
	cfg.Info, cfg.Cluster = make([]byte, maxInfo), strings.Repeat("c", maxString)
	must(t, cfg.check())
}

// TestLargestInfo checks that the largest Info arrives complete.
func TestLargestInfo(t *testing.T) { simtest.Run(t, testLargestInfo) }

func testLargestInfo(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	info := bytes.Repeat([]byte("i"), maxInfo)
	n1 := c.start("n1")
	c.start("n2", func(cfg *Config) { cfg.Info = info })
	awaitUp(t, n1, "n2")
	if got := n1.Status()[0].Info; !bytes.Equal(got, info) {
		t.Errorf("%d bytes of info arrived, want %d", len(got), len(info))
	}
}

// TestRefusalsAreNews checks that a refusal is logged once, not at every retry.
func TestRefusalsAreNews(t *testing.T) {
	n := newNetwork(Config{Node: "n1"}, defaultTiming, nil)
	for i, tt := range []struct {
		who, status string
		from        instance
		want        bool
	}{
		{"n2", "cluster", instance{1}, true},
		{"n2", "cluster", instance{1}, false},
		{"n2", "version", instance{1}, true},
		{"n2", "version", instance{2}, true},
		{"n3", "version", instance{2}, true},
		{"n2", "version", instance{2}, false},
	} {
		if got := n.news(tt.who, tt.status, tt.from); got != tt.want {
			t.Errorf("refusal %d: news = %v, want %v", i, got, tt.want)
		}
	}
	n.welcomed("n2", "127.0.0.1")
	if !n.news("n2", "version", instance{2}) {
		t.Error("a refusal after a success was not news")
	}
	for i := range 2 * maxTold {
		n.news(fmt.Sprint(i), "tls", instance{})
	}
	if len(n.told) > maxTold {
		t.Errorf("%d refusals are kept, want at most %d", len(n.told), maxTold)
	}
}

func BenchmarkDial(b *testing.B) {
	c := newCluster(b, "n1", "n2")
	n1, n2 := c.start("n1"), c.start("n2")
	awaitUp(b, n1, "n2")
	in := n2.Streams(0)
	out := n1.Streams(0)
	b.ReportAllocs()
	for b.Loop() {
		conn, err := out.Dial("n2", patience)
		must(b, err)
		theirs, err := in.Accept()
		must(b, err)
		conn.Close()
		theirs.Close()
	}
}

func value(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var d dto.Metric
	must(t, m.Write(&d))
	if d.Counter != nil {
		return d.Counter.GetValue()
	}
	return d.Gauge.GetValue()
}

func TestEachTroubleIsLoggedOnce(t *testing.T) { simtest.Run(t, testEachTroubleIsLoggedOnce) }

func testEachTroubleIsLoggedOnce(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	tries := make(chan struct{})
	l := c.listeners["n2"]
	cfg := serverTLS(Config{Credentials: credentials.New(c.ca.certFor(t, "n2"), c.ca.pool)})
	go func() {
		defer close(tries)
		for range 5 {
			raw, err := l.Accept()
			if err != nil {
				return
			}
			conn := tls.Server(raw, cfg)
			if _, err := readHello(conn); err == nil {
				conn.Write(answer{status: statusCluster, node: "n2", reason: "no"}.append(nil))
				io.Copy(io.Discard, conn)
			}
			raw.Close()
		}
	}()
	j := newJournal()
	n1 := c.start("n1", logTo(j))
	began := time.Now()
	select {
	case <-tries:
	case <-time.After(patience):
		t.Fatal("the link was not retried")
	}
	if took := time.Since(began); took < 4*c.timing.refused/2 || took > 4*c.timing.refused+5*transit {
		t.Errorf("5 attempts took %v, want 4 pauses of %v to %v", took, c.timing.refused/2, c.timing.refused)
	}
	n1.Close()
	if lines := j.with("cannot link to node", "n2 refused: no"); len(lines) != 1 {
		t.Errorf("%d log lines about 5 refusals, want 1: %q", len(lines), lines)
	}

	n1 = c.start("n1", logTo(j))
	defer n1.Close()
	cert := c.ca.certFor(t, "n2")
	for range 3 {
		c.call("n1", cert).hello(hello{kind: kindLink, from: "n2", to: "n1", cluster: "other"})
	}
	if lines := j.with("refused a connection", "status=cluster"); len(lines) != 1 {
		t.Errorf("%d log lines about 3 refused hellos, want 1: %q", len(lines), lines)
	}
}

func TestRetryAfter(t *testing.T) {
	n := &Network{timing: defaultTiming}
	for _, tt := range []struct {
		err         error
		least, most time.Duration
	}{
		{io.EOF, 20 * time.Millisecond, 200 * time.Millisecond},
		{&refusedError{status: statusBusy}, 20 * time.Millisecond, 200 * time.Millisecond},
		{&refusedError{status: statusCluster}, 500 * time.Millisecond, time.Second},
		{fmt.Errorf("answer: %w", versionError(1)), 500 * time.Millisecond, time.Second},
	} {
		for range 100 {
			if d := n.retryAfter(tt.err); d < tt.least || d > tt.most {
				t.Fatalf("retryAfter(%v) = %v, want %v to %v", tt.err, d, tt.least, tt.most)
			}
		}
	}
}

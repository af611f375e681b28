package peer

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"math/big"
	"net"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/credentials"

	"github.com/hashicorp/raft"
)

// patience ends a wait that would otherwise last forever. It is longer than the timeouts of a link.
const patience = 10 * time.Second

// roundTrip is the longest round trip on the in-memory network.
const roundTrip = 240 * time.Microsecond

// transit is the time that TCP, TLS, a hello and a request need on the in-memory network. It is
// less than the shortest pause of a Network.
const transit = 4 * roundTrip

// checkElapsed checks that the time since began is want, plus the time in transit.
func checkElapsed(t *testing.T, what string, began time.Time, want time.Duration) {
	t.Helper()
	if took := time.Since(began); took < want || took > want+transit {
		t.Errorf("%s took %v, want %v to %v", what, took, want, want+transit)
	}
}

func soon(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// authority signs the certificates of one cluster.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

func newAuthority(t testing.TB) *authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &authority{cert: cert, key: key, pool: pool}
}

func (a *authority) certFor(t testing.TB, names ...string) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), DNSNames: names,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	must(t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// journal collects what a Network logs.
type journal struct {
	mu    *sync.Mutex
	lines *[]string
	more  chan struct{} // holds a token if a line was added since the last look
}

func newJournal() journal {
	return journal{mu: new(sync.Mutex), lines: new([]string), more: make(chan struct{}, 1)}
}

func (j journal) Enabled(context.Context, slog.Level) bool { return true }
func (j journal) WithAttrs([]slog.Attr) slog.Handler       { return j }
func (j journal) WithGroup(string) slog.Handler            { return j }
func (j journal) Handle(_ context.Context, r slog.Record) error {
	j.mu.Lock()
	*j.lines = append(*j.lines, line(r))
	j.mu.Unlock()
	select {
	case j.more <- struct{}{}:
	default:
	}
	return nil
}

// with returns the lines that contain all the words.
func (j journal) with(words ...string) []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var found []string
next:
	for _, l := range *j.lines {
		for _, w := range words {
			if !strings.Contains(l, w) {
				continue next
			}
		}
		found = append(found, l)
	}
	return found
}

func line(r slog.Record) string {
	var b strings.Builder
	b.WriteString(r.Message)
	r.Attrs(func(a slog.Attr) bool {
		b.WriteString(" " + a.String())
		return true
	})
	return b.String()
}

// await waits for a line that contains all the words. An earlier line counts too.
func (j journal) await(t testing.TB, words ...string) {
	t.Helper()
	timeout := time.After(patience)
	for len(j.with(words...)) == 0 {
		select {
		case <-j.more:
		case <-timeout:
			t.Fatalf("no log line with %q, only:\n%s", words, strings.Join(j.with(), "\n"))
		}
	}
}

// cluster is what the Networks of a test share.
type cluster struct {
	t         testing.TB
	ca        *authority
	listeners map[string]net.Listener // not yet used
	members   map[string]string
	timing    timing
}

func newCluster(t testing.TB, names ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, ca: newAuthority(t), listeners: make(map[string]net.Listener), members: make(map[string]string), timing: defaultTiming}
	for _, name := range names {
		l := loopback(t)
		c.listeners[name] = l
		c.members[name] = l.Addr().String()
	}
	return c
}

func loopback(t testing.TB) net.Listener {
	t.Helper()
	l, err := simtest.Sockets(t).Listen("127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func (c *cluster) config(name string) Config {
	return Config{
		Node: name, Addr: c.members[name], Members: c.members, Cluster: "n1,n2,n3/16",
		Credentials: credentials.New(c.ca.certFor(c.t, name), c.ca.pool), Info: []byte("info of " + name), Logger: slog.New(newJournal()),
		Sockets: simtest.Sockets(c.t),
	}
}

// start starts a node at its address. For the first process of a node the port is already open.
func (c *cluster) start(name string, change ...func(*Config)) *Network {
	c.t.Helper()
	cfg := c.config(name)
	for _, f := range change {
		f(&cfg)
	}
	must(c.t, cfg.check())
	l := c.listeners[name]
	delete(c.listeners, name)
	if l == nil {
		var err error
		l, err = cfg.Sockets.Listen(cfg.Addr)
		must(c.t, err)
	}
	n := start(cfg, c.timing, l)
	c.t.Cleanup(func() { n.Close() })
	return n
}

func logTo(j journal) func(*Config) { return func(c *Config) { c.Logger = slog.New(j) } }

func awaitUp(t testing.TB, n *Network, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		if err := n.WaitUp(soon(t), node); err != nil {
			t.Fatalf("link of %s to %s: %v (%+v)", n.cfg.Node, node, err, n.Status())
		}
	}
}

// awaitState waits until cond holds. It checks again whenever a link changes.
func awaitState(t testing.TB, n *Network, what string, cond func() bool) {
	t.Helper()
	ctx := soon(t)
	for {
		changed := n.Changed()
		if cond() {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("%s: not within %v", what, patience)
		}
	}
}

// caller is a connection on which a test speaks the protocol by hand.
type caller struct {
	t   testing.TB
	raw net.Conn
	*tls.Conn
}

// dial opens a TCP connection to a node, and closes it when the test ends.
func (c *cluster) dial(node string) net.Conn {
	c.t.Helper()
	raw, err := simtest.Sockets(c.t).Dial(soon(c.t), c.members[node])
	must(c.t, err)
	c.t.Cleanup(func() { raw.Close() })
	return raw
}

// call connects to a node with the given certificate.
func (c *cluster) call(node string, cert tls.Certificate) *caller {
	c.t.Helper()
	raw := c.dial(node)
	raw.SetDeadline(time.Now().Add(patience))
	conn := tls.Client(raw, clientTLS(Config{Credentials: credentials.New(cert, c.ca.pool)}, node))
	must(c.t, conn.Handshake())
	return &caller{t: c.t, raw: raw, Conn: conn}
}

func (c *caller) hello(h hello) answer {
	c.t.Helper()
	_, err := c.Write(h.append(nil))
	must(c.t, err)
	a, err := readAnswer(c)
	must(c.t, err)
	return a
}

// accept accepts one stream.
func accept(t testing.TB, l raft.StreamLayer) net.Conn {
	t.Helper()
	type result struct {
		conn net.Conn
		err  error
	}
	got := make(chan result, 1)
	go func() {
		conn, err := l.Accept()
		got <- result{conn, err}
	}()
	select {
	case r := <-got:
		must(t, r.err)
		t.Cleanup(func() { r.conn.Close() })
		return r.conn
	case <-time.After(patience):
		t.Fatal("no stream arrived")
		return nil
	}
}

var bubbleLabel = regexp.MustCompile(`synctest bubble \d+\b`)

// ours returns the stacks of this package's own goroutines in the caller's bubble.
func ours() []string {
	buf := make([]byte, 4<<20)
	var found []string
	all := strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n")
	for _, stack := range all {
		if bubbleLabel.FindString(stack) != bubbleLabel.FindString(all[0]) {
			continue
		}
		if strings.Contains(stack, "peer.(*Network)") || strings.Contains(stack, "peer.(*link)") || strings.Contains(stack, "peer.(*layer)") {
			found = append(found, stack)
		}
	}
	return found
}

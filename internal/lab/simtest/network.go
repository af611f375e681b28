package simtest

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/udp"
)

// Net returns the test's in-memory network, or nil outside a bubble. Use it to start processes and to inject faults.
func Net(tb testing.TB) *simnet.Net {
	if b := bubbleOf(tb); b != nil {
		return b.net
	}
	return nil
}

// Sockets returns the network on which the test opens its own sockets. In a bubble, they are closed when the test ends.
func Sockets(tb testing.TB) sockets.Network {
	if b := bubbleOf(tb); b != nil {
		return b.process
	}
	return sockets.OS{}
}

// DialContext returns a TCP dial function for http.Transport and similar types.
func DialContext(tb testing.TB) func(ctx context.Context, network, addr string) (net.Conn, error) {
	network := Sockets(tb)
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) }
}

// HTTPClient returns a client that opens a new connection for every request.
func HTTPClient(tb testing.TB) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: DialContext(tb), DisableKeepAlives: true}}
}

// HTTPServer is like httptest.NewServer. The server is closed when the test ends. Reach it with HTTPClient.
func HTTPServer(tb testing.TB, handler http.Handler) *httptest.Server {
	tb.Helper()
	l, err := Sockets(tb).Listen("127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	server.Start()
	tb.Cleanup(server.Close)
	return server
}

// DialQUIC is like quic.DialAddr.
func DialQUIC(ctx context.Context, tb testing.TB, addr string, tlsConf *tls.Config, conf *quic.Config) (*quic.Conn, error) {
	b := bubbleOf(tb)
	if b == nil {
		return quic.DialAddr(ctx, addr, tlsConf, conf)
	}
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return nil, err
	}
	socket, err := b.process.ListenUDP(&net.UDPAddr{})
	if err != nil {
		return nil, err
	}
	return quic.Dial(ctx, udp.NewSocket(socket), to, tlsConf, conf)
}

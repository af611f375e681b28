package simnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simnet"
)

const latency = 10 * time.Millisecond

// twoHosts runs a test with a process on each of the hosts "a" and "b", and with a constant latency.
func twoHosts(t *testing.T, test func(t *testing.T, n *simnet.Net, a, b *simnet.Process)) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New(1)
		n.SetConditions(simnet.Conditions{Latency: latency})
		test(t, n, n.Start("a"), n.Start("b"))
	})
}

func wantDuration(t *testing.T, what string, want time.Duration, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took != want {
		t.Errorf("%s took %v, want %v", what, took, want)
	}
}

// wantSilence checks that nothing arrives on c for an hour.
func wantSilence(t *testing.T, c net.Conn) {
	t.Helper()
	must(t, c.SetReadDeadline(time.Now().Add(time.Hour)))
	wantError(t, "read", readError(c), os.ErrDeadlineExceeded)
	must(t, c.SetReadDeadline(time.Time{}))
}

// drain returns the packets that arrive on c within an hour.
func drain(t *testing.T, c net.PacketConn) (packets []string) {
	t.Helper()
	must(t, c.SetReadDeadline(time.Now().Add(time.Hour)))
	defer c.SetReadDeadline(time.Time{})
	for {
		p, err := receive(c)
		if err != nil {
			wantError(t, "ReadFrom", err, os.ErrDeadlineExceeded)
			return packets
		}
		packets = append(packets, p)
	}
}

// sendNumbers sends count packets at once, and returns their contents, which are in sorted order.
func sendNumbers(t *testing.T, from, to net.PacketConn, count int) (sent []string) {
	for i := range count {
		sent = append(sent, strconv.Itoa(10000+i))
		send(t, from, to.LocalAddr(), sent[i])
	}
	return sent
}

func TestLatency(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
		var client, server net.Conn
		wantDuration(t, "connecting", 2*latency, func() { client, server = connect(t, a, b) })
		wantDuration(t, "a refused Dial", 2*latency, func() { a.Dial(t.Context(), n.FreeAddr()) })
		wantDuration(t, "writing", 0, func() { must(t, write(client, "x")) })
		wantDuration(t, "reading", latency, func() { wantRead(t, server, "x") })
		must(t, client.Close())
		wantDuration(t, "EOF", latency, func() { readError(server) })

		dst := listenUDP(t, b)
		src := dialUDP(t, a, dst.LocalAddr())
		send(t, src, dst.LocalAddr(), "x")
		wantDuration(t, "a packet", latency, func() { wantPacket(t, dst, "x") })
		must(t, dst.Close())
		send(t, src, dst.LocalAddr(), "x")
		wantDuration(t, "a refusal", 2*latency, func() { receive(src) })
	})
}

func TestDeadlineIsExact(t *testing.T) {
	twoHosts(t, func(t *testing.T, _ *simnet.Net, a, b *simnet.Process) {
		client, _ := connect(t, a, b)
		must(t, client.SetReadDeadline(time.Now().Add(time.Second)))
		time.AfterFunc(time.Second/2, func() { client.SetReadDeadline(time.Now().Add(time.Second)) })
		wantDuration(t, "a read with an extended deadline", 3*time.Second/2, func() { readError(client) })
	})
}

// TestCloseWithDataInFlight checks that data which arrives after Close causes a reset only after the regular end of the
// stream.
func TestCloseWithDataInFlight(t *testing.T) {
	twoHosts(t, func(t *testing.T, _ *simnet.Net, a, b *simnet.Process) {
		client, server := connect(t, a, b)
		must(t, errors.Join(write(client, "x"), server.Close()))
		wantError(t, "read", readError(client), io.EOF)
		time.Sleep(latency - 1)
		wantError(t, "write before the reset", write(client, "x"), nil)
		time.Sleep(time.Nanosecond)
		wantError(t, "write after the reset", write(client, "x"), syscall.EPIPE)
	})
}

func TestJitter(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
		client, server := connect(t, a, b)
		src, dst := listenUDP(t, a), listenUDP(t, b)
		n.SetConditions(simnet.Conditions{Latency: latency, Jitter: latency})
		began, sent := time.Now(), sendNumbers(t, src, dst, 100)
		var got []string
		for range sent {
			p, err := receive(dst)
			if took := time.Since(began); err != nil || took < latency || took > 2*latency {
				t.Fatalf("a packet took %v, %v, want %v to %v", took, err, latency, 2*latency)
			}
			got = append(got, p)
		}
		if slices.IsSorted(got) || !slices.Equal(slices.Sorted(slices.Values(got)), sent) {
			t.Errorf("received %v, want every packet once, in another order", got)
		}
		for _, text := range sent {
			must(t, write(client, text))
		}
		wantRead(t, server, strings.Join(sent, ""))
	})
}

func TestLossAndDuplication(t *testing.T) {
	for _, tt := range []struct {
		name        string
		conditions  simnet.Conditions
		sent        int
		least, most int
	}{
		{"default", simnet.DefaultConditions, 1000, 1000, 1000},
		{"some loss", simnet.Conditions{Loss: 0.25}, 1000, 700, 800},
		{"total loss", simnet.Conditions{Loss: 1}, 1000, 0, 0},
		{"duplication", simnet.Conditions{Duplication: 0.25}, 1000, 1200, 1300},
		{"full receive buffer", simnet.DefaultConditions, 5000, 4096, 4096},
	} {
		t.Run(tt.name, func(t *testing.T) {
			twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
				n.SetConditions(tt.conditions)
				dst := listenUDP(t, b)
				sendNumbers(t, listenUDP(t, a), dst, tt.sent)
				if got := len(drain(t, dst)); got < tt.least || got > tt.most {
					t.Errorf("%d packets arrived, want %d to %d", got, tt.least, tt.most)
				}
				client, server := connect(t, a, b)
				must(t, write(client, "TCP is reliable"))
				wantRead(t, server, "TCP is reliable")
				wantSilence(t, server)
			})
		})
	}
}

func TestCutDelaysTCP(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
		client, server := connect(t, a, b)
		n.Cut("a", "b")
		must(t, errors.Join(write(client, "one "), write(client, "two"), write(server, "back")))
		wantRead(t, client, "back")
		must(t, client.Close())
		wantSilence(t, server)
		n.Heal()
		wantDuration(t, "retransmission", latency, func() { wantRead(t, server, "one two") })
		wantError(t, "read", readError(server), io.EOF)
	})
}

func TestCutDelaysDial(t *testing.T) {
	for _, cut := range [][2]string{{"a", "b"}, {"b", "a"}} {
		twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
			addr := listen(t, b).Addr().String()
			n.Cut(cut[0], cut[1])
			dial(t, n.Start("c"), addr)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := a.Dial(ctx, addr)
			wantError(t, "Dial", err, context.DeadlineExceeded)
			time.AfterFunc(2500*time.Millisecond, n.Heal)
			wantDuration(t, "Dial", 3*time.Second+2*latency, func() { dial(t, a, addr) })
		})
	}
}

func TestCutDropsUDP(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
		server := listenUDP(t, b)
		client := dialUDP(t, a, server.LocalAddr())
		n.Cut("b", "a")
		send(t, client, server.LocalAddr(), "request")
		wantPacket(t, server, "request")
		send(t, server, client.LocalAddr(), "response")
		must(t, server.Close())
		send(t, client, server.LocalAddr(), "the refusal of this packet is dropped too")
		n.Heal()
		if got := drain(t, client); got != nil {
			t.Errorf("received %q", got)
		}
	})
}

func TestPowerOff(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, b *simnet.Process) {
		idle, server := connect(t, a, b)
		active, neighbor := connect(t, a, n.Start("b"))
		inFlight, _ := connect(t, a, b)
		addr, udpAddr := server.LocalAddr().String(), listenUDP(t, b).LocalAddr()
		packets := dialUDP(t, a, udpAddr)
		must(t, write(inFlight, "x"))

		b.PowerOff()
		wantError(t, "read on the host", readError(server), net.ErrClosed)
		wantError(t, "read of another process on the host", readError(neighbor), net.ErrClosed)
		must(t, write(active, "x"))
		send(t, packets, udpAddr, "x")
		drain(t, packets)
		for _, c := range []net.Conn{idle, active, inFlight} {
			wantSilence(t, c)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := a.Dial(ctx, addr)
		wantError(t, "Dial while the host is off", err, context.DeadlineExceeded)

		n.Start("b")
		wantDuration(t, "the resets", 2*latency, func() {
			wantError(t, "connection written to meanwhile", readError(active), syscall.ECONNRESET)
			wantError(t, "connection with data in flight", readError(inFlight), syscall.ECONNRESET)
		})
		wantSilence(t, idle)
		must(t, write(idle, "x"))
		wantError(t, "idle connection after a write", readError(idle), syscall.ECONNRESET)
		_, err = a.Dial(t.Context(), addr)
		wantError(t, "Dial when the host is back", err, syscall.ECONNREFUSED)
	})
}

func TestPortsAreNotSharedOrExhausted(t *testing.T) {
	twoHosts(t, func(t *testing.T, n *simnet.Net, a, _ *simnet.Process) {
		taken := []string{n.FreeAddr(), n.FreeAddr(), listen(t, a).Addr().String(), listenUDP(t, a).LocalAddr().String()}
		if taken[0] == taken[1] {
			t.Errorf("FreeAddr returned %s twice", taken[0])
		}
		for range 1<<15 + 10 {
			c, err := a.ListenUDP(&net.UDPAddr{})
			must(t, err)
			if addr := c.LocalAddr().(*net.UDPAddr); addr.Port > 65535 || slices.Contains(taken, addr.String()) {
				t.Fatalf("a socket got the address %v", addr)
			}
			c.Close()
		}
	})
}

// TestSeedDeterminesTraffic runs an exchange whose timing depends on the network's random choices, including the order
// in which it retransmits and closes.
func TestSeedDeterminesTraffic(t *testing.T) {
	type result struct {
		sent  int
		sum   uint32
		trace string
	}
	run := func(seed uint64, text string) (r result) {
		synctest.Test(t, func(t *testing.T) {
			var trace strings.Builder
			n := simnet.New(seed)
			n.Trace = &trace
			a, b := n.Start("a"), n.Start("b")
			var clients []net.Conn
			for range 20 {
				client, _ := connect(t, a, b)
				clients = append(clients, client)
			}
			n.Cut("b", "a")
			b.Kill()
			n.Heal()
			p := listenUDP(t, a)
			for _, c := range clients {
				readError(c)
				send(t, p, p.LocalAddr(), text)
			}
			r.sent, r.sum = n.Sum()
			r.trace = trace.String()
		})
		return r
	}
	first := run(1, "x")
	if first.sent != 20 || strings.Count(first.trace, " udp ") != 20 {
		t.Errorf("counted %d packets, want 20; the trace is:\n%s", first.sent, first.trace)
	}
	if again := run(1, "x"); again != first {
		t.Errorf("the same seed gave %+v and %+v", first, again)
	}
	if run(2, "x").sum == first.sum {
		t.Error("another seed gave the same sum")
	}
	if run(1, "y").sum == first.sum {
		t.Error("other contents gave the same sum")
	}
}

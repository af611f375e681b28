package client

import (
	"bytes"
	"net"
	"testing"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/udp"
)

// socketKinds has a dial function for each kind of socket that WithDialer accepts.
var socketKinds = map[string]func(to *net.UDPAddr) (net.PacketConn, error){
	"connected UDPConn":   sockets.OS{}.DialUDP,
	"unconnected UDPConn": listenLoopback,
	"plain PacketConn": func(to *net.UDPAddr) (net.PacketConn, error) {
		c, err := listenLoopback(to)
		return struct{ net.PacketConn }{c}, err
	},
}

func listenLoopback(*net.UDPAddr) (net.PacketConn, error) {
	return sockets.OS{}.ListenUDP(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

// TestLivenessProbe checks that each kind of socket sends the server a probe that is made from the
// last packet.
func TestLivenessProbe(t *testing.T) {
	for name, dial := range socketKinds {
		t.Run(name, func(t *testing.T) {
			server, err := listenLoopback(nil)
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			to := server.LocalAddr().(*net.UDPAddr)
			var cfg config
			WithDialer(dial)(&cfg)
			s, err := cfg.openSocket(to)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			packet := bytes.Repeat([]byte("packet"), udp.KnockSize)
			if oob, ok := s.(quic.OOBCapablePacketConn); ok { // as quic-go does
				_, _, err = oob.WriteMsgUDP(packet, nil, to)
			} else {
				_, err = s.WriteTo(packet, to)
			}
			if err != nil {
				t.Fatal(err)
			}
			s.knock()
			probe := udp.Knock(packet)
			for _, want := range [][]byte{packet, probe[:]} {
				got := make([]byte, 2*len(packet))
				if n, _, err := server.ReadFrom(got); err != nil || !bytes.Equal(got[:n], want) {
					t.Errorf("the server got %q, %v, want %q", got[:n], err, want)
				}
			}
		})
	}
}

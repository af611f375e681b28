package web

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/centrifugal/protocol"

	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
)

func TestFrameSizes(t *testing.T) {
	for _, size := range []int{0, 1, 125, 126, 65535, 65536, 1 << 20} {
		payload := bytes.Repeat([]byte("x"), size)
		got := appendFrame([]byte("before"), frameText, func(dst []byte) []byte { return append(dst, payload...) })
		frame := got[len("before"):]
		if frameSize(frame) != len(frame) || !bytes.HasSuffix(frame, payload) {
			t.Errorf("%d bytes: frameSize %d of %d", size, frameSize(frame), len(frame))
		}
		head := map[bool]int{true: 2, false: 4}[size < 126]
		if size > 65535 {
			head = 10
		}
		if len(frame) != head+size {
			t.Errorf("%d bytes: the frame has %d", size, len(frame))
		}
	}
}

// blockOf returns a block with messages of two publishers, ada and nobody.
func blockOf(payloads ...string) *partition.Block {
	data := append(binary.AppendUvarint(nil, uint64(len(payloads))), 2, 3, 'a', 'd', 'a', 0)
	for i, p := range payloads {
		data = binary.AppendUvarint(append(data, byte(i%2)), uint64(len(p)))
		data = append(data, p...)
	}
	return &partition.Block{Room: `a "room"`, First: 7, Last: partition.Seq(6 + len(payloads)), Data: data}
}

// TestPushes reads what the codecs write with the protocol's own decoders.
func TestPushes(t *testing.T) {
	payloads := []string{"{\n\"a\": 1}", "text\n", "\xff", "", `"` + strings.Repeat("x", 70000) + `"`}
	asJSON := []string{`{"a":1}`, `"text\n"`, `"/w=="`, `""`, payloads[4]}
	b := blockOf(payloads...)
	for _, tt := range []struct {
		codec  codec
		decode func(frame []byte) protocol.ReplyDecoder
		want   []string
	}{
		{jsonCodec{}, func(f []byte) protocol.ReplyDecoder { return protocol.NewJSONReplyDecoder(f) }, asJSON},
		{protobufCodec{}, func(f []byte) protocol.ReplyDecoder { return protocol.NewProtobufReplyDecoder(f) }, payloads},
	} {
		frame := tt.codec.Frame(nil, b)
		decode := tt.decode(frame[10:])
		for i, want := range tt.want {
			r, err := decode.Decode()
			if err != nil {
				t.Fatalf("%T: message %d: %v", tt.codec, i, err)
			}
			pub, user := r.Push.Pub, []string{"ada", ""}[i%2]
			if r.Push.Channel != b.Room || string(pub.Data) != want || pub.Offset != uint64(7+i) || pub.Info == nil || pub.Info.User != user {
				t.Errorf("%T: message %d: %.200v", tt.codec, i, r)
			}
			if base64 := pub.Tags["encoding"] == "base64"; base64 != (want == `"/w=="`) {
				t.Errorf("%T: message %d: tags %v", tt.codec, i, pub.Tags)
			}
		}
		if _, err := decode.Decode(); err == nil {
			t.Errorf("%T: more messages than published", tt.codec)
		}
	}
	if lines := bytes.Count(jsonCodec{}.Frame(nil, b), []byte("\n")) + 1; lines != len(payloads) { // SDKs split there
		t.Errorf("%d lines, want one for each message", lines)
	}
}

// TestSinkWaitsItsTurn sends while an earlier frame has not been taken as a whole.
func TestSinkWaitsItsTurn(t *testing.T) {
	s := &sink{out: &outbox{busy: true, rest: []byte("the end of a frame"), socket: &socket{}, held: &budget{}}}
	frame := appendFrame(nil, frameText, func(dst []byte) []byte { return append(dst, "{}"...) })
	if n, pause, err := s.Send(frame, 0); n != 0 || pause == 0 || err != nil || len(s.out.refused) != 1 {
		t.Errorf("Send = %d, %v, %v, want nothing but a pause", n, pause, err)
	}
}

// TestTurns: the sink that has filled the socket goes on after those that were refused since.
func TestTurns(t *testing.T) {
	var chat, score sink
	o := outbox{refused: []*sink{&score}, cut: &chat}
	if turns := o.turns(); !slices.Equal(turns, []*sink{&score, &chat}) || len(o.turns()) > 0 {
		t.Errorf("%d sinks go on, and not the refused one first", len(turns))
	}
}

// TestSlowReader lets a client read nothing for a while. The server must hold little for it, serve
// others meanwhile, and then send everything in order.
func TestSlowReader(t *testing.T) {
	simtest.Subtest(t, "plain", func(t *testing.T) { testSlowReader(t, nil) })
	simtest.Subtest(t, "TLS", func(t *testing.T) {
		ca, err := certs.NewCA()
		if err != nil {
			t.Fatal(err)
		}
		pair, err := ca.Issue("n1")
		if err != nil {
			t.Fatal(err)
		}
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		testSlowReader(t, &tls.Config{Certificates: []tls.Certificate{cert}})
	})
}

func testSlowReader(t *testing.T, settings *tls.Config) {
	r := openReplica(t, partition.Config{})
	s := startServer(t, r, func(cfg *Config) { cfg.TLS = settings })
	token := tokenFor(t, "*=subscribe+publish")
	slow, other := connect(t, s, token), connect(t, s, token)
	for _, c := range []*sdk{slow, other} {
		for _, room := range []string{"a", "b"} {
			if got := c.ask(&protocol.Command{Subscribe: &protocol.SubscribeRequest{Channel: room}}); got.Subscribe == nil {
				t.Fatal(got)
			}
		}
	}
	const messages = 400
	payload := `"` + strings.Repeat("x", 32<<10) + `"`
	for i := range messages {
		r.publish(t, []string{"a", "b"}[i%2], payload)
		if got := other.next(); got.Push == nil || got.Push.Pub.Offset != uint64(i/2+1) {
			t.Fatalf("the other client got %.200v", got)
		}
	}
	if held := s.rests(); held == 0 || held > 2*largeFrame {
		t.Errorf("the server holds %d bytes for a slow client", held)
	}
	next := map[string]uint64{"a": 1, "b": 1}
	for range messages {
		push := slow.next().Push
		if push.Pub.Offset != next[push.Channel] {
			t.Fatalf("message %d of %s, want %d", push.Pub.Offset, push.Channel, next[push.Channel])
		}
		next[push.Channel]++
	}
	if got := slow.ask(&protocol.Command{Publish: &protocol.PublishRequest{Channel: "c", Data: []byte("1")}}); got.Publish == nil {
		t.Errorf("publish afterwards: %v", got)
	}
	s.Close()
	if s.held.all != 0 || len(s.held.users) > 0 {
		t.Errorf("the server still holds %d bytes, for %v", s.held.all, s.held.users)
	}
}

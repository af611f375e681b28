package tracing

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/transport/sockets"
)

// fakeCollector stands for the network and the collector.
type fakeCollector struct {
	says     string                                      // with the answer; "": nothing
	kind     string                                      // its content type
	answer   func(*http.Request) (status int, err error) // nil: always 200
	requests []*http.Request
	got      []*tracepb.Span
}

func (f *fakeCollector) RoundTrip(r *http.Request) (*http.Response, error) {
	f.requests = append(f.requests, r)
	status := 200
	if f.answer != nil {
		var err error
		if status, err = f.answer(r); err != nil {
			return nil, err
		}
	}
	if status == 200 {
		body, err := io.ReadAll(r.Body)
		var data tracepb.TracesData
		if err = errors.Join(err, proto.Unmarshal(body, &data)); err != nil {
			return nil, err
		}
		for _, rs := range data.ResourceSpans {
			for _, ss := range rs.ScopeSpans {
				f.got = append(f.got, ss.Spans...)
			}
		}
	}
	return &http.Response{
		StatusCode: status, Status: http.StatusText(status), Header: http.Header{"Content-Type": {f.kind}}, Body: io.NopCloser(strings.NewReader(f.says)),
	}, nil
}

// open returns a Sender that sends to f, and a function that ends and awaits its Run.
func open(f *fakeCollector) (s *Sender, log *bytes.Buffer, end func()) {
	log = &bytes.Buffer{}
	s = New("n1", "v1", sockets.OS{}, slog.New(slog.NewTextHandler(log, nil)))
	s.http.Transport = f
	s.Configure(Config{Endpoint: "http://collector:4318", Every: 1})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); s.Run(ctx) }()
	return s, log, func() { cancel(); <-ended }
}

// copied is what a follower tells about a message.
func copied(seq partition.Seq) partition.Trip {
	at := time.Now()
	return partition.Trip{
		Trace: &partition.Trace{Room: "lobby", Seq: seq, Time: 7},
		Spans: []drift.Span{{Stage: drift.Append, Began: at, Ended: at.Add(time.Second)}, {Stage: drift.Apply, Began: at.Add(time.Second), Ended: at.Add(time.Second)}},
	}
}

func (s *Sender) counted(outcome string) int {
	var m dto.Metric
	s.spans.WithLabelValues(outcome).Write(&m)
	return int(m.Counter.GetValue())
}

// TestBatches checks that spans travel together, and soon.
func TestBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCollector{}
		s, log, end := open(f)
		for range 3 {
			for seq := range partition.Seq(10) {
				s.Tracer.Tell(copied(seq))
			}
			time.Sleep(batchTime)
			synctest.Wait()
		}
		if len(f.requests) != 3 || len(f.got) != 60 || s.counted("sent") != 60 {
			t.Errorf("%d spans in %d requests, %d counted", len(f.got), len(f.requests), s.counted("sent"))
		}
		for seq := range partition.Seq(maxBatch) {
			s.Tracer.Tell(copied(seq))
		}
		synctest.Wait()
		if len(f.requests) != 5 {
			t.Errorf("%d requests, want that full batches do not wait", len(f.requests))
		}
		s.Tracer.Tell(copied(1))
		began := time.Now()
		end()
		if len(f.got) != 60+2*maxBatch+2 || time.Since(began) > 0 {
			t.Errorf("%d spans after the end, which took %v", len(f.got), time.Since(began))
		}
		if log.Len() > 0 {
			t.Errorf("log: %s", log)
		}
	})
}

// TestHangingCollector checks that nobody waits for a collector that hangs, that the log says it once, and
// that spans arrive again afterwards.
func TestHangingCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := func(r *http.Request) (int, error) { <-r.Context().Done(); return 0, r.Context().Err() }
		f := &fakeCollector{answer: hangs}
		s, log, end := open(f)
		began := time.Now()
		const n = 3 * maxQueue
		for seq := range partition.Seq(n) {
			s.Tracer.Tell(copied(seq))
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("a partition has waited %v", took)
		}
		time.Sleep(10 * patience)
		if dropped := s.counted("dropped"); dropped != 2*n {
			t.Errorf("%d spans are dropped, want %d", dropped, 2*n)
		}
		if lines := strings.Count(log.String(), "\n"); lines != 1 || !strings.Contains(log.String(), "the collector does not take spans") {
			t.Errorf("%d lines after %d requests:\n%s", lines, len(f.requests), log)
		}

		f.answer = nil
		s.Tracer.Tell(copied(1))
		time.Sleep(batchTime)
		synctest.Wait()
		if len(f.got) != 2 || strings.Count(log.String(), "\n") != 2 || !strings.Contains(log.String(), "takes spans again") {
			t.Errorf("%d spans, log:\n%s", len(f.got), log)
		}

		f.answer = hangs
		s.Tracer.Tell(copied(2))
		time.Sleep(batchTime)
		synctest.Wait()
		s.Tracer.Tell(copied(3))
		began = time.Now()
		end()
		if took := time.Since(began); took > lastTry {
			t.Errorf("the node waits %v for the collector when it stops", took)
		}
	})
}

// TestRefusingCollector checks the log for each kind of refusal, and that another collector that refuses is
// told, too.
func TestRefusingCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCollector{answer: func(*http.Request) (int, error) { return http.StatusUnauthorized, nil }}
		s, log, end := open(f)
		defer end()
		for _, want := range []string{
			`trace_endpoint=http://collector:4318/v1/traces err="traces export: it answers Unauthorized"`,
			`trace_endpoint=http://other:4318/v1/traces err="traces export: it answers Unauthorized"`,
		} {
			for range 3 {
				s.Tracer.Tell(copied(1))
				time.Sleep(batchTime)
				synctest.Wait()
			}
			if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), want) {
				t.Errorf("want one line with %s, got\n%s", want, log)
			}
			log.Reset()
			s.Configure(Config{Endpoint: "http://other:4318", Every: 1})
		}
		if s.counted("dropped") != 12 || s.counted("sent") != 0 {
			t.Errorf("%d dropped, %d sent, want 12 and 0", s.counted("dropped"), s.counted("sent"))
		}
	})
}

// TestUntruthfulSuccess checks that spans do not count as sent if somebody else than a collector answers, or if
// the collector rejects them.
func TestUntruthfulSuccess(t *testing.T) {
	for _, tt := range []struct {
		kind, says, log string
		dropped, sent   int
	}{
		{"text/html; charset=utf-8", "<!doctype html>", "it answers with a web page", 2, 0},
		{"application/x-protobuf", "\x0a\x09\x08\x01\x12\x05quota", "it has rejected 1 spans: quota", 1, 1},
		{"application/x-protobuf", "\x0a\x07\x12\x05quota", "", 0, 2}, // a warning only
		{"application/x-protobuf", "\x0a\xff", "", 0, 2},
		{"application/json", "{}", "", 0, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, log, end := open(&fakeCollector{kind: tt.kind, says: tt.says})
			s.Tracer.Tell(copied(1))
			end()
			if d, sent := s.counted("dropped"), s.counted("sent"); d != tt.dropped || sent != tt.sent || !strings.Contains(log.String(), tt.log) || (log.Len() > 0) != (tt.log != "") {
				t.Errorf("%q: %d dropped, %d sent, log %s", tt.says, d, sent, log)
			}
		})
	}
}

// TestSilentTLS checks that connections do not pile up if a collector takes them and never answers.
func TestSilentTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int64
		s := New("n1", "v1", sockets.OS{}, slog.New(slog.DiscardHandler))
		s.http.Transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) {
			ours, _ := net.Pipe()
			open.Add(1)
			return &counted{Conn: ours, open: &open}, nil
		}
		s.Configure(Config{Endpoint: "https://collector:4318", Every: 1})
		for range 5 {
			s.maker.add(copied(1))
			s.send(t.Context())
		}
		time.Sleep(patience)
		synctest.Wait()
		if open.Load() > 0 || s.counted("dropped") != 10 {
			t.Errorf("%d connections are open, %d spans dropped", open.Load(), s.counted("dropped"))
		}
	})
}

// counted is a connection that lowers a number once when it is closed.
type counted struct {
	net.Conn
	open *atomic.Int64
	once sync.Once
}

func (c *counted) Close() error {
	c.once.Do(func() { c.open.Add(-1) })
	return c.Conn.Close()
}

// TestHeaders checks that the variables of OpenTelemetry set headers.
func TestHeaders(t *testing.T) {
	t.Setenv(headersVariable, "api-key=a%2Cb, Authorization=Basic%20eHl6,")
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCollector{}
		s, _, end := open(f)
		s.Tracer.Tell(copied(1))
		end()
		if len(f.requests) != 1 {
			t.Fatalf("%d requests", len(f.requests))
		}
		r := f.requests[0]
		if r.Method != "POST" || r.Header.Get("Api-Key") != "a,b" || r.Header.Get("Authorization") != "Basic eHl6" || r.Header.Get("Content-Type") != "application/x-protobuf" {
			t.Errorf("%s with %v", r.Method, r.Header)
		}
	})
	t.Setenv(tracesHeadersVariable, "x=1")
	if h, err := headersFromEnv(); err != nil || len(h) != 1 || h.Get("x") != "1" {
		t.Errorf("headers for traces: %v, %v", h, err)
	}
	for _, wrong := range []string{"hush", "=hush", "a=hush%", "Basic hush==", "a=hush%0A"} {
		t.Setenv(tracesHeadersVariable, wrong)
		err := Config{Endpoint: "http://h"}.Check()
		if err == nil || strings.Contains(err.Error(), "hush") || !strings.Contains(err.Error(), "use NAME=VALUE,NAME=VALUE, with %20 for a space") {
			t.Errorf("%q: %v", wrong, err)
		}
		if err := (Config{}).Check(); err != nil {
			t.Errorf("without tracing the headers matter: %v", err)
		}
	}
}

func TestTracesURL(t *testing.T) {
	for endpoint, want := range map[string]string{
		"http://127.0.0.1:4318":                 "http://127.0.0.1:4318/v1/traces",
		"http://[::1]:4318/":                    "http://[::1]:4318/v1/traces",
		"https://otel.example/otlp":             "https://otel.example/otlp/v1/traces",
		"https://otel.example/v1/traces":        "https://otel.example/v1/traces",
		"HTTPS://otel.example/a%2Fb/v1/traces/": "https://otel.example/a%2Fb/v1/traces/",
		"":                                      "",
		"127.0.0.1:4318":                        "",
		"http://:4318":                          "",
		"unix:///run/otel":                      "",
	} {
		if got, err := tracesURL(endpoint); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v, want %q", endpoint, got, err, want)
		}
	}
}

// TestTurnedOff checks that what was under way when tracing was turned off goes nowhere.
func TestTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCollector{}
		s, log, end := open(f)
		s.Tracer.Tell(copied(1))
		s.Configure(Config{Every: 1})
		end()
		if len(f.requests) > 0 || s.counted("dropped") != 2 || log.Len() > 0 {
			t.Errorf("%d requests, %d dropped, log %s", len(f.requests), s.counted("dropped"), log)
		}
	})
}

// BenchmarkSpans turns what the leader tells about a message into spans, and sends them.
func BenchmarkSpans(b *testing.B) {
	f := &fakeCollector{answer: func(*http.Request) (int, error) { return http.StatusNoContent, nil }}
	s := New("n1", "v1", sockets.OS{}, slog.New(slog.DiscardHandler))
	s.http.Transport = f
	s.Configure(Config{Endpoint: "http://collector:4318", Every: 1})
	trip := copied(1)
	trip.Spans, trip.Published = slices.Concat(trip.Spans, trip.Spans, trip.Spans[:1]), true
	b.ReportAllocs()
	for b.Loop() {
		if s.maker.add(trip); s.maker.made() >= maxBatch {
			s.send(b.Context())
			f.requests = nil
		}
	}
}

package clustertest

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/internal/tracing"
)

// collector takes spans as a collector of OpenTelemetry does.
type collector struct {
	*httptest.Server
	mu     sync.Mutex
	bodies []byte
	spans  []collected
}

type collected struct {
	node              string
	trace, id, parent string
	name              string
	began, ended      uint64
	room              string
	seq               int64
}

// exportDelay is the longest time until a span reaches the collector. A node collects spans for a second.
const exportDelay = time.Second + 2*prompt

// stages are the names of the spans, in the order in which they begin.
var stages = []string{"publish", "receive", "propose", "append", "commit", "apply", "write"}

func newCollector(t *testing.T) *collector {
	c := &collector{}
	c.Server = simtest.HTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		var data tracepb.TracesData
		if err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Content-Type") != "application/x-protobuf" || proto.Unmarshal(body, &data) != nil {
			t.Errorf("%s %s with %v: %v", r.Method, r.URL, r.Header, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.bodies = append(c.bodies, body...)
		for _, from := range data.ResourceSpans {
			for _, scope := range from.ScopeSpans {
				for _, s := range scope.Spans {
					c.spans = append(c.spans, collected{
						node:  attribute(from.Resource.Attributes, "service.instance.id").GetStringValue(),
						trace: hex.EncodeToString(s.TraceId), id: hex.EncodeToString(s.SpanId), parent: hex.EncodeToString(s.ParentSpanId),
						name: s.Name, began: s.StartTimeUnixNano, ended: s.EndTimeUnixNano,
						room: attribute(s.Attributes, "messaging.destination.name").GetStringValue(),
						seq:  attribute(s.Attributes, "roomlog.seq").GetIntValue(),
					})
				}
			}
		}
	}))
	return c
}

func attribute(all []*commonpb.KeyValue, key string) *commonpb.AnyValue {
	for _, a := range all {
		if a.Key == key {
			return a.Value
		}
	}
	return nil
}

// of returns the spans of a message that have arrived, in the order in which they began.
func (c *collector) of(room string, seq int64) (spans []collected) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if s.room == room && s.seq == seq {
			spans = append(spans, s)
		}
	}
	slices.SortFunc(spans, func(a, b collected) int {
		return cmp.Or(cmp.Compare(a.began, b.began), cmp.Compare(slices.Index(stages, a.name), slices.Index(stages, b.name)))
	})
	return spans
}

// TestTracing: a message leaves one trace, to which each node adds the stages that it has seen.
func TestTracing(t *testing.T) { simtest.Run(t, testTracing) }

func testTracing(t *testing.T) {
	const room, payload = "général/🙂", "a secret"
	to := newCollector(t)
	c := Start(t, 3, 1, func(cfg *node.Config) {
		cfg.Tracing = tracing.Config{Endpoint: to.URL, Every: 1}
		takeTime(cfg) // so that the spans have a length
	})
	p := c.Client("p")
	publish := func() {
		t.Helper()
		_, err := p.Publish(t.Context(), room, []byte(payload))
		c.must(err)
	}
	publish()
	for _, name := range c.Names() {
		c.listen(name, room)
	}
	time.Sleep(time.Second)
	publish()
	time.Sleep(exportDelay)
	spans := to.of(room, 2)
	if len(spans) != 7+3+3 {
		t.Fatalf("the message has %d spans, want 7 from the leader and 3 from each follower: %+v", len(spans), spans)
	}
	root := spans[slices.IndexFunc(spans, func(s collected) bool { return s.name == "publish" })]
	leader := root.node
	want := map[string]string{leader: strings.Join(stages, " ")}
	for _, name := range c.Names() {
		if name != leader {
			want[name] = "append apply write"
		}
	}
	for _, name := range c.Names() {
		var names []string
		end := uint64(0)
		for _, s := range spans {
			if s.node != name {
				continue
			}
			names = append(names, s.name)
			if s.trace != root.trace || s.id != root.id && s.parent != root.id {
				t.Errorf("%+v is no child of %+v", s, root)
			}
			if s.began < end || s.ended < s.began {
				t.Errorf("%s: %s begins %d ns before the end of the stage before it, and takes %d ns", name, s.name, end-s.began, s.ended-s.began)
			}
			if away := time.Duration(s.began - root.began).Abs(); away > 10*time.Millisecond {
				t.Errorf("%s: %s begins %v from the publish", name, s.name, away)
			}
			if s.id != root.id {
				end = s.ended
			}
		}
		if got := strings.Join(names, " "); got != want[name] {
			t.Errorf("%s, led by %s, has the spans %q, want %q", name, leader, got, want[name])
		}
	}
	if first := to.of(room, 1); len(first) == 0 || first[0].trace == root.trace {
		t.Errorf("the message before has the same trace, or none: %+v", first)
	}
	for _, secret := range []string{payload, Token, "127.0.0.1"} {
		if bytes.Contains(to.bodies, []byte(secret)) {
			t.Errorf("the spans have %q", secret)
		}
	}
}

// TestTracingIsTurnedOff: a node can begin and cease to trace while it runs.
func TestTracingIsTurnedOff(t *testing.T) { simtest.Run(t, testTracingIsTurnedOff) }

func testTracingIsTurnedOff(t *testing.T) {
	to := newCollector(t)
	var cfg node.Config
	c := Start(t, 1, 1, func(c *node.Config) { cfg = *c })
	p := c.Client("p")
	for seq, on := range []bool{false, true, false, true} {
		cfg.Tracing = tracing.Config{Every: 1}
		if on {
			cfg.Tracing.Endpoint = to.URL
		}
		c.must(c.Node("n1").Configure(cfg))
		_, err := p.Publish(t.Context(), "lobby", nil)
		c.must(err)
		if on {
			c.Within(exportDelay, "the message is traced", func() bool { return len(to.of("lobby", int64(seq+1))) == 6 })
		}
	}
	if off := slices.Concat(to.of("lobby", 1), to.of("lobby", 3)); len(off) > 0 {
		t.Errorf("with tracing off there are the spans %+v", off)
	}
	cfg.Tracing.Endpoint = "localhost:4318"
	if err := c.Node("n1").Configure(cfg); err == nil || !strings.Contains(err.Error(), "use the URL of a collector") {
		t.Errorf("with a wrong endpoint: %v", err)
	}
}

// TestTracingWithoutCollector: publishes and readers do not notice that the collectors are down or hang.
func TestTracingWithoutCollector(t *testing.T) { simtest.Run(t, testTracingWithoutCollector) }

func testTracingWithoutCollector(t *testing.T) {
	stopped := make(chan struct{})
	hanging := simtest.HTTPServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-stopped }))
	t.Cleanup(func() { close(stopped) }) // after the nodes have stopped, and before the server closes
	at := map[string]string{"n1": hanging.URL, "n2": "http://" + freeAddr(t), "n3": hanging.URL}
	c := Start(t, 3, 1, func(cfg *node.Config) { cfg.Tracing = tracing.Config{Endpoint: at[cfg.Name], Every: 1} })
	p := &Publisher{Name: "p", Client: c.Client("p"), History: &c.History}
	began := time.Now()
	for i := range 3000 { // more than a node keeps for its collector
		c.must(p.Send(fmt.Sprint("room-", i), 10)) // in each room a message is traced
	}
	c.must(p.Wait())
	checkDuration(t, "publishing", time.Since(began), 0, 500*time.Millisecond)
	for _, name := range c.Names() {
		c.listen(name, "room-2999")
		c.Until(name+" has dropped spans", func() bool {
			return strings.Contains(c.get(name, "/metrics"), `roomlog_trace_spans_total{outcome="dropped"} `)
		})
	}
}

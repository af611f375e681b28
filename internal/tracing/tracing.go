// Package tracing sends the ways of some messages through the stages to a collector of
// OpenTelemetry, as spans.
//
//	partition.Tracer -> queue -> Run: spans -> batch -> collector
//
// Nothing here holds up a partition: if the queue is full, or the collector does not take a batch,
// the spans are dropped and counted.
package tracing

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"

	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/sockets"
)

// Config says which messages are traced.
type Config struct {
	Endpoint string // URL of the collector; "": nothing is traced
	Every    int    // one of so many publishes is traced
}

const (
	maxQueue  = 1024                   // trips
	maxBatch  = 512                    // spans, and those of the last trip
	batchTime = time.Second            // after its first span a batch waits for so long
	patience  = 10 * time.Second       // with the collector
	lastTry   = 300 * time.Millisecond // what the collector gets when the node stops
)

// Sender turns trips into spans and sends them.
type Sender struct {
	Tracer partition.Tracer // for all partitions of the node

	log       *slog.Logger
	http      *http.Client
	queue     chan partition.Trip
	spans     *prometheus.CounterVec
	collector atomic.Pointer[collector] // nil: tracing is off

	// These belong to Run.
	maker   *maker
	failing string // URL of the collector, if it has not taken the last batch
}

// New returns a Sender that is off until Configure is called.
func New(node, version string, network sockets.Network, log *slog.Logger) *Sender {
	s := &Sender{
		log:   log,
		http:  &http.Client{Transport: transport(network), CheckRedirect: noRedirect},
		queue: make(chan partition.Trip, maxQueue),
		spans: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "roomlog", Name: "trace_spans_total", Help: "Spans of traced messages, by outcome.",
		}, []string{"outcome"}),
		maker: newMaker(node, version, log),
	}
	s.Tracer.Tell = s.take
	return s
}

// Collectors returns the metrics for a registry.
func (s *Sender) Collectors() []prometheus.Collector { return []prometheus.Collector{s.spans} }

// Configure puts cfg into force, which must have passed Check.
func (s *Sender) Configure(cfg Config) {
	c, _ := newCollector(cfg.Endpoint, s.http)
	s.collector.Store(c)
	if c == nil {
		cfg.Every = 0
	}
	s.Tracer.Follow(uint64(cfg.Every))
}

// take is called by the partitions.
func (s *Sender) take(t partition.Trip) {
	select {
	case s.queue <- t:
	default:
		s.count("dropped", spansOf(t))
	}
}

func (s *Sender) count(outcome string, spans int) {
	s.spans.WithLabelValues(outcome).Add(float64(spans))
}

// Run sends spans until ctx ends, and then for lastTry what is left.
func (s *Sender) Run(ctx context.Context) {
	defer s.http.CloseIdleConnections()
	sending, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	context.AfterFunc(ctx, func() { time.AfterFunc(lastTry, end) })
	for sending.Err() == nil && s.gather(ctx) {
		s.send(sending)
	}
}

// gather fills a batch. It returns false when ctx has ended and nothing is left to send.
func (s *Sender) gather(ctx context.Context) bool {
	var late <-chan time.Time
	for s.maker.made() < maxBatch {
		select {
		case t := <-s.queue:
			if s.maker.add(t); late == nil {
				late = time.After(batchTime)
			}
		case <-late:
			return true
		case <-ctx.Done():
			if len(s.queue) == 0 {
				return s.maker.made() > 0
			}
		}
	}
	return true
}

// send sends the batch. It logs only when the collector begins or ceases to fail.
func (s *Sender) send(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	batch, to := s.maker.take(), s.collector.Load()
	if to == nil { // turned off meanwhile
		s.count("dropped", len(batch))
		return
	}
	err := otlptrace.NewUnstarted(to).ExportSpans(ctx, batch)
	if err != nil {
		dropped := len(batch)
		if some, ok := errors.AsType[*rejectedError](err); ok {
			dropped = min(dropped, some.spans)
		}
		s.count("dropped", dropped)
		s.count("sent", len(batch)-dropped)
		if s.failing != to.url {
			s.log.Warn("the collector does not take spans: they are dropped until it does", "trace_endpoint", to.url, "err", err)
		}
		s.failing = to.url
		return
	}
	s.count("sent", len(batch))
	if s.failing == to.url {
		s.log.Info("the collector takes spans again", "trace_endpoint", to.url)
	}
	s.failing = ""
}

package clustertest

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/roomlog/roomlog/client/clientprom"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/transport/admin"
)

// TestRareFields checks the names and types of released JSON fields that are missing from testdata/surface.txt,
// because a node sends them only in rare states, such as when a replica is corrupt.
func TestRareFields(t *testing.T) {
	for _, tt := range []struct {
		value  any
		fields string
	}{
		{new(admin.PartitionStatus), `{"nonvoters":["n4"],"diverged":["n2"],"fenced":"x","damaged":"x","stalled":true,"rebuilding":true}`},
		{new(admin.NodeStatus), `{"not_ready":"x"}`},
		{new(admin.MemberStatus), `{"reader":true}`},
		{new(overview.Node), `{"not_ready":"x","clock_ms":1,"reached":true,"unheard":true}`},
	} {
		var want, got map[string]any
		decodeJSON(t, []byte(tt.fields), &want)
		decodeJSON(t, []byte(tt.fields), tt.value)
		encoded, err := json.Marshal(tt.value)
		if err != nil {
			t.Fatal(err)
		}
		decodeJSON(t, encoded, &got)
		for name := range want {
			if !reflect.DeepEqual(got[name], want[name]) {
				t.Errorf("%T: field %s is %v, want %v", tt.value, name, got[name], want[name])
			}
		}
	}
}

// TestClientMetrics checks the released metrics of package clientprom, which no node shows.
func TestClientMetrics(t *testing.T) { simtest.Run(t, testClientMetrics) }

func testClientMetrics(t *testing.T) {
	c := Start(t, 1, 1, nil)
	registry := prometheus.NewRegistry()
	registry.MustRegister(clientprom.New(c.Client("p")))
	families, err := registry.Gather()
	c.must(err)
	got := map[string]string{}
	for _, f := range families {
		got[f.GetName()] = f.GetType().String()
	}
	for name, kind := range map[string]string{
		"roomlog_client_connections":              "GAUGE",
		"roomlog_client_failovers_total":          "COUNTER",
		"roomlog_client_unacked_messages":         "GAUGE",
		"roomlog_client_unacked_bytes":            "GAUGE",
		"roomlog_client_acked_messages_total":     "COUNTER",
		"roomlog_client_failed_messages_total":    "COUNTER",
		"roomlog_client_retried_messages_total":   "COUNTER",
		"roomlog_client_ack_seconds":              "HISTOGRAM",
		"roomlog_client_subscriptions":            "GAUGE",
		"roomlog_client_subscription_lag_seconds": "GAUGE",
	} {
		if got[name] != kind {
			t.Errorf("metric %s has type %q, want %s", name, got[name], kind)
		}
	}
}

func decodeJSON(t *testing.T, text []byte, into any) {
	t.Helper()
	if err := json.Unmarshal(text, into); err != nil {
		t.Fatal(err)
	}
}

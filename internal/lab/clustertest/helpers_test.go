package clustertest

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// prompt is the limit for something that waits for no timer, only for a few round trips of the in-memory network.
const prompt = 5 * time.Millisecond

// checkDuration fails the test unless got is between least and most, inclusive.
func checkDuration(t *testing.T, what string, got, least, most time.Duration) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s took %v, want between %v and %v", what, got, least, most)
	}
}

// mustNotOpen checks that a node refuses to start, with an error that contains want.
func mustNotOpen(t *testing.T, cfg node.Config, want string) {
	t.Helper()
	n, err := node.Open(cfg)
	if err == nil {
		n.Kill()
	}
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("Open of %s = %v, want an error with %q", cfg.Name, err, want)
	}
}

// status returns the status of a node's first replica.
func status(c *Cluster, name string) admin.PartitionStatus { return c.Node(name).Partitions()[0] }

// get returns the body of a node's answer to an operator's request.
func (c *Cluster) get(name, path string) string {
	c.tb.Helper()
	req, err := http.NewRequestWithContext(c.tb.Context(), "GET", "http://"+c.HTTP(name)+path, nil)
	c.must(err)
	req.Header.Set("Authorization", "Bearer "+Token)
	resp, err := simtest.HTTPClient(c.tb).Do(req)
	c.must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	c.must(err)
	return string(body)
}

// counted returns the value of a node's metric, whose name includes any labels.
func counted(c *Cluster, name, metric string) float64 {
	c.tb.Helper()
	return metricIn(c.tb, c.get(name, "/metrics"), metric)
}

// metricIn finds the value of a metric in the text of a node's metrics.
func metricIn(tb testing.TB, text, metric string) (value float64) {
	tb.Helper()
	for line := range strings.Lines(text) {
		if n, _ := fmt.Sscanf(line, metric+" %g", &value); n == 1 {
			return value
		}
	}
	tb.Fatalf("no metric %s", metric)
	return 0
}

//go:build long

package clustertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
)

// TestLongCatchUpOverASlowLink restarts a node that has missed many messages and can only receive them slowly. The other
// nodes must continue to serve, and the node must not need much longer than its link does.
func TestLongCatchUpOverASlowLink(t *testing.T) { simtest.Run(t, testLongCatchUpOverASlowLink) }

func testLongCatchUpOverASlowLink(t *testing.T) {
	const rate, missed, size = 2 << 20, 32 << 20, 64 << 10 // bytes per second, in all, and per message
	slow := false
	c := startDirect(t, 4, func(cfg *node.Config) {
		if slow {
			cfg.Sockets = &slowNetwork{Network: cfg.Sockets, rate: rate}
		}
	})
	l := c.startLoad()
	c.crash("n3")
	l.flows()
	bulk := c.Client("bulk", "n1", "n2")
	for i := range missed / size {
		_, err := bulk.PublishAsync(t.Context(), fmt.Sprint("bulk/", i%16), make([]byte, size))
		c.must(err)
	}
	c.must(bulk.Flush(t.Context()))
	slow = true
	began := time.Now()
	c.Run("n3")
	l.flows()
	c.WaitReady()
	if took, least := time.Since(began), missed/rate*time.Second; took < least || took > least*5/4 {
		t.Errorf("n3 was ready after %v, want a little more than %v", took, least)
	}
	l.flows()
	l.end()
}

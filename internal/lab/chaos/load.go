package chaos

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
)

// again is how long to wait before something that has failed is tried again.
const again = 100 * time.Millisecond

// startLoad starts the clients and waits until some publishes have been acked. The caller must close r.load, even
// after an error.
func (r *run) startLoad(ctx context.Context) (err error) {
	c := r.cluster
	r.load, err = workload.Start(ctx, workload.Cluster{
		Nodes: c.Names(), Token: c.Layout().Token, TLS: c.TLS, Dial: c.dial,
		DialQUIC: func(ctx context.Context, node string, tlsConf *tls.Config, conf *quic.Config) (*quic.Conn, error) {
			n, _ := c.Layout().Node(node)
			return quic.DialAddr(ctx, n.Listen, tlsConf, conf)
		},
	}, r.rec, workload.Config{
		Seed: r.opts.Seed, Rooms: r.opts.Rooms, Publishers: 4, Readers: len(c.Names()), Seekers: 2,
		Rate: r.opts.Rate, HeadEvery: 100 * time.Millisecond, SeekEvery: 150 * time.Millisecond,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	for r.rec.Acked() < 50 {
		if err := wait(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("publishes do not flow: %w", err)
		}
	}
	return nil
}

// stream returns an independent source of random numbers.
func stream(seed uint64, n int) *rand.Rand { return rand.New(rand.NewPCG(seed, uint64(n))) }

// recordExit records the end of a process. Without a request to end, this is a crash, unless a fault of
// its disk explains it, or the cluster has removed the node.
func recordExit(rec *workload.Recorder, e devcluster.Exit, mayEnd bool) {
	asked := e.Asked && (e.How == "signal: killed" || e.How == "exit status 0" || e.How == "exit status 1")
	removed := strings.Contains(e.Said, "was removed from the cluster") // then it ends with another code
	gaveUp := mayEnd && (e.How == "exit status 1" || removed)
	rec.Exited(history.Exit{Node: e.Node, How: e.How, Asked: e.Asked}, asked || gaveUp)
}

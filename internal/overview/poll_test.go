package overview

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/transport/admin"
)

// fakeNodes returns a Poller whose nodes answer as answer says, after 3 ms, or fail after 1 ms.
func fakeNodes(answer func(ctx context.Context, node string) error) *Poller {
	return &Poller{
		Nodes: []string{"n1", "n2"}, Interval: time.Second, Timeout: 1900 * time.Millisecond,
		Ask: func(ctx context.Context, node string) (Part, error) {
			time.Sleep(time.Millisecond)
			if err := answer(ctx, node); err != nil {
				return Part{}, err
			}
			time.Sleep(2 * time.Millisecond)
			return Part{
				Status: admin.NodeStatus{Node: node}, Partitions: []admin.PartitionStatus{{Leader: "n1", Term: 1}},
				Drift: admin.Drift{Node: node, Partitions: []admin.PartitionDrift{{InObjective: true, Subscribers: 1}}},
			}, nil
		},
	}
}

func hang(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }

var errEnough = errors.New("enough")

// TestFollowWithANodeThatHangs checks that a node that hangs is down after the timeout and comes
// back later. It must never delay the other node.
func TestFollowWithANodeThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		p := fakeNodes(func(ctx context.Context, node string) error {
			if at := time.Since(began); node == "n2" && at > 2500*time.Millisecond && at < 8500*time.Millisecond {
				return hang(ctx)
			}
			return nil
		})
		var alive strings.Builder
		err := Follow(t.Context(), p, 0, func(s Snapshot) error {
			alive.WriteByte('0' + byte(s.Alive))
			if s.Alive == 1 && s.Nodes[1].Error != "no answer within 1.9s" {
				t.Errorf("the error of n2 is %q", s.Nodes[1].Error)
			}
			if s.Subscribers != s.Alive || !s.Nodes[0].Alive {
				t.Errorf("after %v the snapshot is %+v", time.Since(began), s)
			}
			if alive.Len() == 12 {
				return errEnough
			}
			return nil
		})
		// n2 hangs when it is asked at 3 s. That request times out at 4.9 s. n2 answers again when
		// it is asked at 8.7 s.
		if got, want := alive.String(), "222221111222"; !errors.Is(err, errEnough) || got != want {
			t.Errorf("live nodes in each second: %s, want %s (%v)", got, want, err)
		}
	})
}

// TestFollowMembers lets n3 join and n1 leave. Each node hears of it at another time.
func TestFollowMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		members := func() []string {
			if time.Since(began) < 2500*time.Millisecond {
				return []string{"n1", "n2"}
			}
			return []string{"n2", "n3"}
		}
		p := fakeNodes(func(_ context.Context, node string) error {
			if !slices.Contains(members(), node) {
				return errGone
			}
			return nil
		})
		p.Members = func(context.Context) ([]string, error) { return members(), nil }
		inner := p.Ask
		p.Ask = func(ctx context.Context, node string) (Part, error) {
			part, err := inner(ctx, node)
			for _, other := range members() {
				if other != node {
					part.Status.Peers = append(part.Status.Peers, admin.PeerStatus{Node: other})
				}
			}
			return part, err
		}
		var seen []string
		err := Follow(t.Context(), p, 6, func(s Snapshot) error {
			now := ""
			for _, n := range s.Nodes {
				now += n.Node
				if !n.Alive {
					now += "?"
				}
			}
			seen = append(seen, now)
			return nil
		})
		if want := []string{"n1n2", "n1n2", "n1n2", "n1?n2", "n2n3", "n2n3"}; err != nil || !slices.Equal(seen, want) {
			t.Errorf("the nodes are %q, want %q (%v)", seen, want, err)
		}
	})
}

func TestFollowCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, n := time.Now(), 0
		err := Follow(t.Context(), fakeNodes(func(context.Context, string) error { return nil }), 3, func(s Snapshot) error {
			if n++; s.Alive != 2 {
				t.Errorf("snapshot %d lacks a node: %+v", n, s.Nodes)
			}
			return nil
		})
		if took := time.Since(began); err != nil || n != 3 || took != 2*time.Second+3*time.Millisecond {
			t.Errorf("Follow sent %d snapshots in %v, %v", n, took, err)
		}
	})
}

func TestFollowWithoutAnyAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fakeNodes(func(ctx context.Context, node string) error {
			if node == "n1" {
				return errGone
			}
			return hang(ctx)
		})
		err := Follow(t.Context(), p, 1, func(Snapshot) error { t.Error("Follow sent a snapshot without any answer"); return nil })
		if want := "no node answered: n1: connection refused; n2: no answer within 1.9s"; err == nil || err.Error() != want {
			t.Errorf("Follow = %v, want %s", err, want)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := Follow(ctx, p, 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Follow with a context that ends = %v", err)
		}
	})
}

func TestGetIsAllOrNothing(t *testing.T) {
	for _, missing := range []string{"/v1/node", "/v1/partitions", "/v1/drift?limit=100"} {
		asked := false
		part, err := Get(t.Context(), func(_ context.Context, path string, out any) error {
			if path == missing {
				asked = true
				return errGone
			}
			if st, ok := out.(*admin.NodeStatus); ok {
				st.Version = "v1"
			}
			return nil
		})
		if !asked || !errors.Is(err, errGone) || part.Status.Version != "" {
			t.Errorf("without %s: asked is %v, the answer %+v, the error %v", missing, asked, part, err)
		}
	}
}

//go:build linux && amd64 && real

package faultclock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/clustertest"
)

const (
	room     = "lobby"
	patience = 30 * time.Second
)

// TestRealClusterLeaderSkewed moves the clock of a leader a day ahead, then the clock of the next
// leader a day back, and then corrects both. Each leader must hand over its leadership. Messages
// published in the meantime must not be lost and must have the right time.
func TestRealClusterLeaderSkewed(t *testing.T) {
	t.Parallel()
	start := time.Now()
	p := clustertest.StartProcesses(t, 4)
	pub := p.Publisher("p")
	pub.Stream(time.Millisecond, room)
	for _, offset := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		p.Flows(pub, 200)
		leader := p.Leader(room)
		pid, _ := p.PID(leader)
		c := attach(t, pid)
		must(t, c.Set(offset))
		began := time.Now()
		for p.Leader(room) == leader {
			if time.Since(began) > patience {
				t.Fatalf("%s still leads, although its clock is off by %v", leader, offset)
			}
			time.Sleep(10 * time.Millisecond)
		}
		t.Logf("%s, off by %v, handed over after %v; it read a wrong time %d times", leader, offset, time.Since(began), count(t, c))
		p.Flows(pub, 200)
		if count(t, c) == 0 {
			t.Errorf("%s never read its clock", leader)
		}
		must(t, c.Set(0))
	}
	p.Flows(pub, 200)
	pub.Halt()
	must(t, pub.Wait())
	p.CheckReplicas()
	p.CheckRooms(room)
	checkTimes(t, p, start)
}

// checkTimes reads the room on every node. All times must be between start and now, must not
// decrease, and must be the same on all nodes.
func checkTimes(t *testing.T, p *clustertest.Processes, start time.Time) {
	t.Helper()
	end := time.Now()
	var first []client.Message
	for _, node := range p.Layout().Nodes {
		got := readRoom(t, p.Client("", node.Name))
		if first == nil {
			first = got
		}
		for i, m := range got {
			if m.Time.Before(start) || m.Time.After(end) {
				t.Fatalf("on %s: seq %d has time %v, but was published between %v and %v", node.Name, m.Seq, m.Time, start, end)
			}
			if i > 0 && m.Time.Before(got[i-1].Time) {
				t.Fatalf("on %s: seq %d has time %v, the previous one has %v", node.Name, m.Seq, m.Time, got[i-1].Time)
			}
			if !m.Time.Equal(first[i].Time) {
				t.Fatalf("on %s: seq %d has time %v, but %v on another node", node.Name, m.Seq, m.Time, first[i].Time)
			}
		}
	}
}

func readRoom(t *testing.T, c *client.Client) []client.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	info, err := c.Room(ctx, room)
	must(t, err)
	got, err := clustertest.ReadRoom(ctx, c, room, info.Last)
	must(t, errors.Join(err, c.Close()))
	return got
}

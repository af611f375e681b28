//go:build real

package clustertest

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/faultclock"
)

// TestRealWrongClockTrimsNothing: a leader whose clock is an hour ahead must not trim messages.
// Retention is a minute, and all messages are younger. The node leads repeatedly for a short time,
// and then for a long time while another node is down.
func TestRealWrongClockTrimsNothing(t *testing.T) {
	t.Parallel()
	p := startProcesses(t, devcluster.Options{Nodes: 3, Partitions: 1, Settings: map[string]string{"retention-age": "60s", "heartbeat": "2s"}})
	pid, _ := p.PID("n1")
	clock, err := faultclock.Attach(pid)
	p.must(err)
	t.Cleanup(func() { clock.Close() })
	p.must(clock.Set(time.Hour))
	p.until("a node with a right clock leads", func() bool { return p.Leader("room") != "n1" })
	pub := p.Publisher("p")
	began := time.Now()
	pub.Stream(20*time.Millisecond, "room")
	p.Flows(pub, 1)
	reader := p.Client("reader", "n2")
	keeps := func() {
		info, err := reader.Room(t.Context(), "room")
		p.must(err)
		if age := time.Since(began); age < 55*time.Second && info.First > 1 {
			t.Fatalf("messages were trimmed: the room begins at seq %d after %v, led by %s", info.First, age.Round(time.Second), p.Leader("room"))
		}
	}
	for range 3 {
		time.Sleep(5 * time.Second)
		p.Transfer("room", "n1")
		p.until("n1 hands over", func() bool { return p.Leader("room") != "n1" })
		keeps()
	}
	p.must(p.Kill("n3"))
	time.Sleep(3 * time.Second) // until n1 has noticed; before that it would hand over to n2
	var longest time.Duration   // that n1 leads in one piece: a busy machine may unseat it
	for since := time.Now(); time.Since(began) < 50*time.Second; time.Sleep(500 * time.Millisecond) {
		if p.Leader("room") != "n1" {
			p.Transfer("room", "n1")
			since = time.Now()
		}
		keeps()
		longest = max(longest, time.Since(since))
	}
	if longest < 8*time.Second {
		t.Errorf("n1 has led for only %v", longest)
	}
	pub.Halt()
	p.must(pub.Wait())
}

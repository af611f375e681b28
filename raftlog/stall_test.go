package raftlog

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func TestHangWatch(t *testing.T) {
	const every = time.Second
	type look struct {
		after time.Duration
		write int64
	}
	steady := func(n int, write int64) (looks []look) {
		for range n {
			looks = append(looks, look{every, write})
		}
		return looks
	}
	for _, tt := range []struct {
		name  string
		looks []look
		want  int // how often look returns true
	}{
		{"no write", steady(20, 0), 0},
		{"a write of five looks", steady(5, 1), 0},
		{"a write of six looks", steady(6, 1), 1},
		{"a write that never returns is told once", steady(60, 1), 1},
		{"another write each time", []look{{every, 1}, {every, 2}, {every, 3}, {every, 4}, {every, 5}, {every, 6}, {every, 7}}, 0},
		{"the process was paused in a write", append(steady(2, 1), look{time.Hour, 1}, look{every, 1}, look{every, 2}), 0},
		{"it hangs after the pause as well", append([]look{{every, 1}, {time.Hour, 1}}, steady(5, 1)...), 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var h hangWatch
			now, told := int64(1), 0
			for _, l := range tt.looks {
				now += int64(l.after)
				if h.look(l.write, now, every, hangLimit) {
					told++
				}
			}
			if told != tt.want {
				t.Errorf("look returned true %d times, want %d", told, tt.want)
			}
		})
	}
}

// TestStalledDisk checks that a leader is replaced when its disk hangs. Its raft is stuck in the
// write and can neither transfer leadership nor step down. So the others must notice its silence
// and elect another leader, and its process must end. The test takes several seconds of real time.
func TestStalledDisk(t *testing.T) { simtest.Run(t, testStalledDisk) }

func testStalledDisk(t *testing.T) {
	c := newCluster(t, 3)
	c.publish("before")
	stuck := c.leader()
	stuck.disk.shut() // the next write blocks here
	proposal := stuck.group.Propose([]byte("stuck"))

	began := time.Now()
	time.Sleep(stallLimit)
	if stuck.group.Status().Stalled {
		t.Errorf("the write counts as stalled before it has taken more than %v", stallLimit)
	}
	time.Sleep(time.Millisecond) // more than the size of the entry allows
	if !stuck.group.Status().Stalled {
		t.Errorf("the write does not count as stalled after %v", time.Since(began))
	}
	var next *node
	c.await("another node to lead", func() bool {
		for _, n := range c.others(stuck) {
			if n.group.Leading() {
				next = n
			}
		}
		return next != nil
	})
	if st := stuck.group.Status(); !st.Stalled || !stuck.group.LastContact().IsZero() || next.group.Status().Stalled {
		t.Errorf("the stalled node still looks healthy to its readers: last contact %v, %+v", stuck.group.LastContact(), st)
	}
	if stuck.group.Leading() {
		t.Error("the stalled node still claims to lead")
	}
	if leader, _ := stuck.group.Leader(); leader == stuck.name {
		t.Error("the stalled node still names itself as the leader")
	}
	if _, err := proposal.Wait(soon(t)); !errors.Is(err, ErrUnknown) || !errors.Is(err, errStalled) {
		t.Errorf("the proposal that waits for the stalled write got %v", err)
	}
	c.publish("elsewhere")
	c.await("Fatal to be called on the stalled node", func() bool { return len(c.fatals()) > 0 })
	// The check runs once per heartbeat timeout, and counts from the first run that finds the write.
	if took := time.Since(began); took < hangLimit || took > hangLimit+2*c.heartbeat {
		t.Errorf("Fatal was called after %v, want within two checks after %v", took, hangLimit)
	}
	if fatal := c.fatals(); len(fatal) != 1 || !strings.Contains(fatal[0].Error(), "disk hangs") {
		t.Errorf("Fatal was called with %v, want one hanging disk", fatal)
	}
	c.forgive()

	stuck.disk.open() // as if the process had lived on
	c.await("the write to return", func() bool { return !stuck.group.Status().Stalled })
	if _, err := proposal.Wait(t.Context()); err == nil {
		t.Log("the stuck entry was committed after all") // this may happen: the old leader never knew
	}
	c.publish("after")
	c.agree("after")
}

// TestStalledFollower checks that a follower whose disk hangs reports no contact with a leader,
// because it has no new entries for its readers.
func TestStalledFollower(t *testing.T) { simtest.Run(t, testStalledFollower) }

func testStalledFollower(t *testing.T) {
	c := newCluster(t, 3)
	c.handTo("n1")
	n := c.nodes["n2"]
	c.await("n2 to hear of its leader", func() bool { leader, _ := n.group.Leader(); return leader == "n1" })
	n.disk.shut()
	c.publish("a")
	c.await("the write to be stalled", func() bool { return n.group.Status().Stalled })
	if last := n.group.LastContact(); !last.IsZero() {
		t.Errorf("LastContact = %v on a stalled follower, want zero", last)
	}
	n.disk.open()
	c.agree("a")
	c.await("n2 to hear of its leader again", func() bool { return !n.group.LastContact().IsZero() && !n.group.Status().Stalled })
}

// TestLargeWritesTakeTheirTime checks that a large write may take longer before the disk counts as
// stalled.
func TestLargeWritesTakeTheirTime(t *testing.T) {
	for _, tt := range []struct {
		name    string
		bytes   int64
		lasts   time.Duration
		stalled bool
	}{
		{name: "small, soon", bytes: 100, lasts: stallLimit / 2},
		{name: "small, late", bytes: 100, lasts: stallLimit * 3 / 2, stalled: true},
		{name: "large, as late", bytes: 8 * stallRate, lasts: stallLimit * 3 / 2},
		{name: "large, later", bytes: 8 * stallRate, lasts: 12 * time.Second, stalled: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				var s logStore
				s.writing.Store(tt.bytes)
				s.began.Store(sinceStart() - int64(tt.lasts))
				if got := s.stalled(); got != tt.stalled {
					t.Errorf("stalled = %v, want the opposite", got)
				}
			})
		})
	}
	s := logStore{fatal: func(err error) { t.Errorf("Fatal was called: %v", err) }}
	s.writing.Store(hangRate * 10)
	s.began.Store(1)
	s.hang = hangWatch{write: 1, last: sinceStart(), seen: hangLimit + 5*time.Second}
	s.checkHang(time.Second)
}

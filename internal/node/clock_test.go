package node

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/transport/peer"
)

func TestClockMajority(t *testing.T) {
	other := func(name string, offset float64) peer.PeerStatus {
		return peer.PeerStatus{Node: name, Alive: true, OffsetMs: offset, RTTMs: 0.2}
	}
	drained := func(name string) peer.PeerStatus {
		p := other(name, 5000)
		p.Drained = true
		return p
	}
	down := peer.PeerStatus{Node: "n3", OffsetMs: 5000, RTTMs: 0.2}
	unmeasured := peer.PeerStatus{Node: "n3", Alive: true, OffsetMs: 5000}
	for _, tt := range []struct {
		name    string
		others  []peer.PeerStatus
		members int
		to      string // "" if the clock is right
	}{
		{"alone", nil, 1, ""},
		{"all agree", []peer.PeerStatus{other("n2", 3), other("n3", -2)}, 3, ""},
		{"both others are ahead", []peer.PeerStatus{other("n2", 5000), other("n3", 5100)}, 3, "n2"},
		{"both others are behind", []peer.PeerStatus{other("n2", -1001), other("n3", -1500)}, 3, "n2"},
		{"at the limit", []peer.PeerStatus{other("n2", 1000), other("n3", 1000)}, 3, ""},
		{"one other is off", []peer.PeerStatus{other("n2", 5000), other("n3", 0)}, 3, ""},
		{"nobody agrees with anybody", []peer.PeerStatus{other("n2", 5000), other("n3", -5000)}, 3, ""},
		{"one of the others is down", []peer.PeerStatus{other("n2", 5000), down}, 3, ""},
		{"one of the others is not measured", []peer.PeerStatus{other("n2", 5000), unmeasured}, 3, ""},
		{"two of four others agree", []peer.PeerStatus{other("n2", 5000), other("n3", 5000), other("n4", 0), other("n5", 1)}, 5, ""},
		{"a drained one would give it back", []peer.PeerStatus{drained("n2"), other("n3", 5000), drained("n4"), other("n5", 0)}, 5, "n3"},
		{"all others are drained", []peer.PeerStatus{drained("n2")}, 1, "n2"},
		{"three of four others agree", []peer.PeerStatus{other("n2", 5000), other("n3", 5000), other("n4", 5900), other("n5", 1)}, 5, "n2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			node, offset, off := clockMajority(tt.others, tt.members)
			if node != tt.to || off != (tt.to != "") || off != (offset != 0) {
				t.Errorf("clockMajority = %q, %v, %v, want %q", node, offset, off, tt.to)
			}
		})
	}
}

// aClock is a clock with settable wall clocks: its own and those of the other voters.
type aClock struct {
	clock
	start time.Time
	own   time.Duration            // error of its own wall clock
	off   map[string]time.Duration // errors of the other nodes that are alive
}

func newAClock(voters int, others map[string]time.Duration) *aClock {
	c := &aClock{start: time.Now(), off: others}
	c.clock = clock{log: slog.New(slog.DiscardHandler), voters: func() int { return voters }, others: func() (all []peer.PeerStatus) {
		for name, off := range c.off {
			all = append(all, peer.PeerStatus{Node: name, Alive: true, OffsetMs: float64((off - c.own).Milliseconds()), RTTMs: 0.2})
		}
		return all
	}}
	return c
}

// at checks the clock every second between from and to. It returns the error of the resulting time.
func (c *aClock) at(from, to time.Duration) (off time.Duration, agreed bool) {
	for d := from; d <= to; d += clockCheck {
		now := c.start.Add(d)
		c.check(now, now.Add(c.own).UnixNano())
	}
	now := c.start.Add(to + clockCheck/2)
	t, agreed := c.read(now, now.Add(c.own).UnixNano())
	return time.Duration(t - now.UnixNano()), agreed
}

// TestClock checks the time of new messages while wall clocks are wrong. Each step lasts as long as
// it says.
func TestClock(t *testing.T) {
	const day = 24 * time.Hour
	type offs = map[string]time.Duration
	type step struct {
		lasts  time.Duration
		own    time.Duration
		others offs
		want   time.Duration
		agreed bool
	}
	right := offs{"n2": 0, "n3": 0}
	for _, tt := range []struct {
		name   string
		voters int
		steps  []step
	}{
		{"all are right", 3, []step{{5 * time.Second, 0, right, 0, false}, {time.Minute, 0, right, 0, true}}},
		{"ahead for a moment", 3, []step{{time.Minute, 0, right, 0, true}, {3 * time.Second, day, right, 0, true}, {time.Minute, 0, right, 0, true}}},
		{"ahead for long", 3, []step{{time.Minute, 0, right, 0, true}, {time.Hour, day, right, 0, true}}},
		{"behind from the start", 3, []step{{time.Minute, -day, right, 0, true}}},
		{"ahead, and another node is down", 3, []step{{time.Minute, 0, right, 0, true}, {time.Hour, day, offs{"n2": 0}, 0, false}, {time.Minute, day, right, 0, true}}},
		{"another node is ahead, and the third is down", 3, []step{{time.Minute, 0, right, 0, true}, {time.Hour, 0, offs{"n2": day}, 0, false}}},
		{"cut off, and then wrong", 3, []step{{time.Minute, 0, right, 0, true}, {time.Minute, 0, nil, 0, false}, {time.Minute, day, nil, 0, false}}},
		{"all are set at once, for a moment", 3, []step{{time.Minute, 0, right, 0, true}, {3 * time.Second, day, offs{"n2": day, "n3": day}, 0, false}, {time.Minute, 0, right, 0, true}}},
		{"all are set at once, for good", 3, []step{{time.Minute, 0, right, 0, true}, {time.Minute, day, offs{"n2": day, "n3": day}, day, true}}},
		{"nobody has ever agreed: the latest does least harm", 3, []step{{time.Minute, -day, offs{"n2": 0}, 0, false}}},
		{"alone, ahead for a moment", 1, []step{{time.Minute, 0, nil, 0, true}, {3 * time.Second, day, nil, 0, false}, {time.Minute, 0, nil, 0, true}}},
		{"alone, set for good", 1, []step{{time.Minute, 0, nil, 0, true}, {9 * time.Second, -day, nil, 0, false}, {time.Minute, -day, nil, -day, true}}},
		{"alone, set twice", 1, []step{{time.Minute, 0, nil, 0, true}, {9 * time.Second, day, nil, 0, false}, {9 * time.Second, 2 * day, nil, 0, false}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, at := newAClock(tt.voters, nil), time.Duration(0)
			for i, s := range tt.steps {
				c.own, c.off = s.own, s.others
				off, agreed := c.at(at, at+s.lasts)
				if (off-s.want).Abs() > time.Millisecond || agreed != s.agreed {
					t.Fatalf("step %d: the time is off by %v, agreed is %v, want %v, %v", i+1, off, agreed, s.want, s.agreed)
				}
				at += s.lasts + clockCheck
			}
		})
	}
}

// TestLoneClockWarns: no other node can correct the clock of a single one, so its log must tell what happens.
func TestLoneClockWarns(t *testing.T) {
	var log strings.Builder
	c, at := newAClock(1, nil), time.Duration(0)
	c.log = slog.New(slog.NewTextHandler(&log, nil))
	for i, s := range []struct {
		lasts, own time.Duration
		want       string // the only line, if any
	}{
		{time.Minute, 0, ""},
		{3 * time.Second, time.Hour, `level=WARN msg="clock jumped: message times ignore it unless it lasts" ahead_by=1h0m0s`},
		{time.Minute, 0, `level=INFO msg="clock is correct again"`},
		{3 * time.Second, time.Hour, `level=WARN msg="clock jumped`},
		{time.Minute, time.Hour, `level=WARN msg="clock jump has lasted: message times follow it now" ahead_by=1h0m0s`},
	} {
		log.Reset()
		c.own = s.own
		c.at(at, at+s.lasts)
		if got := log.String(); !strings.Contains(got, s.want) || strings.Count(got, "\n") != min(len(s.want), 1) {
			t.Errorf("step %d: the log has %q, want %q", i+1, got, s.want)
		}
		at += s.lasts + clockCheck
	}
}

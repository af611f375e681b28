package drift

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

const ms = time.Millisecond

// usual returns the reading of a leader without problems.
func usual() reading {
	return reading{
		leading: true, p99: 5 * ms,
		stages: [Stages]time.Duration{1 * ms, 100 * time.Microsecond, 1 * ms, 2 * ms, 50 * time.Microsecond, 1 * ms},
		counts: [Stages]uint64{100, 100, 100, 100, 100, 100},
	}
}

// slow returns r with a slower stage, and with the p99 that follows from it.
func (r reading) slow(s Stage, by time.Duration) reading {
	r.stages[s] += by
	if r.p99 += by; r.p99 > DefaultObjective {
		r.late = 10
	}
	return r
}

// learned returns a judge that has seen ten usual readings.
func learned() *judge {
	j := &judge{objective: DefaultObjective}
	for range 10 {
		r := usual()
		j.look(&r, began)
	}
	return j
}

func TestBlame(t *testing.T) {
	type slowness map[Stage]time.Duration
	for _, tt := range []struct {
		name   string
		slow   slowness
		quiet  slowness // added to the usual times before the test
		follow bool     // the replica does not lead
		want   string
	}{
		{name: "receive alone", slow: slowness{Receive: 150 * ms}, want: "receive"},
		{name: "propose", slow: slowness{Propose: 150 * ms}, want: "propose"},
		{name: "append", slow: slowness{Append: 150 * ms}, want: "append"},
		{name: "commit", slow: slowness{Commit: 150 * ms}, want: "commit"},
		{name: "apply", slow: slowness{Apply: 150 * ms}, want: "apply"},
		{name: "write", slow: slowness{Write: 150 * ms}, want: "write"},
		{name: "the queue waits for two entries that are slow to append", slow: slowness{Receive: 300 * ms, Append: 150 * ms}, want: "append"},
		{name: "the queue waits for far more than that", slow: slowness{Receive: 3 * time.Second, Append: 150 * ms}, want: "receive"},
		{name: "commit grows more than append", slow: slowness{Append: 60 * ms, Commit: 80 * ms}, want: "commit"},
		{name: "append was as slow before", slow: slowness{Append: 70 * ms, Commit: 40 * ms}, quiet: slowness{Append: 70 * ms}, want: "commit"},
		{name: "append was slow before and has grown", slow: slowness{Append: 170 * ms, Commit: 40 * ms}, quiet: slowness{Append: 70 * ms}, want: "append"},
		{name: "a follower's own append", slow: slowness{Append: 150 * ms}, follow: true, want: "append"},
		{name: "a follower's own apply", slow: slowness{Apply: 150 * ms}, follow: true, want: "apply"},
		{name: "a follower's readers", slow: slowness{Write: 150 * ms}, follow: true, want: "write"},
		{name: "nothing of the follower's", slow: slowness{Commit: 150 * ms}, follow: true, want: "leader"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			j := &judge{objective: DefaultObjective}
			for range 100 {
				r := usual()
				for s, by := range tt.quiet {
					r = r.slow(s, by)
				}
				if v := j.look(&r, began); v != nothing {
					t.Fatalf("before the slow reading: verdict %v", v)
				}
			}
			r := usual()
			for s, by := range tt.slow {
				r = r.slow(s, by)
			}
			r.leading = !tt.follow
			if v := j.look(&r, began); v != left || j.cause != tt.want {
				t.Errorf("verdict %v, cause %q, want %q", v, j.cause, tt.want)
			}
		})
	}
}

// TestBlameOfANewReplica checks that the largest share counts if the judge has not learned any
// usual times.
func TestBlameOfANewReplica(t *testing.T) {
	j := &judge{objective: DefaultObjective}
	r := usual().slow(Append, 90*ms).slow(Commit, 60*ms)
	if v := j.look(&r, began); v != left || j.cause != "append" {
		t.Errorf("verdict %v, cause %q, want append", v, j.cause)
	}
}

// TestBlameOfAStageThatTookNoTime checks that a usual time of zero counts as learned. Otherwise the first slow message,
// which is not enough to miss the objective, would become the stage's usual time.
func TestBlameOfAStageThatTookNoTime(t *testing.T) {
	j := &judge{objective: DefaultObjective}
	instant := usual()
	instant.stages[Append] = 0
	first := usual().slow(Append, 150*ms)
	first.late = 1
	for _, r := range []reading{instant, first} {
		if v := j.look(&r, began); v != nothing {
			t.Fatalf("before the slow reading: verdict %v", v)
		}
	}
	r := usual().slow(Receive, 150*ms).slow(Append, 150*ms)
	if v := j.look(&r, began); v != left || j.cause != "append" {
		t.Errorf("verdict %v, cause %q, want append", v, j.cause)
	}
}

// TestJudge plays sequences of readings. A letter stands for a slow stage, "-" for a usual reading,
// "." for one without messages, and "~" for one close to the objective. The verdict for each
// reading is at the same position in says.
func TestJudge(t *testing.T) {
	stages := map[byte]Stage{'r': Receive, 'p': Propose, 'a': Append, 'c': Commit, 'y': Apply, 'w': Write}
	for _, tt := range []struct{ name, looks, says string }{
		{"all is well", "----------", "          "},
		{"leaves at once", "--aaaaa", "  <    "},
		{"returns after three good looks", "-aaa-----", " <    >  "},
		{"one or two good looks are not enough", "-aa--a-a--aaa---", " <             >"},
		{"close to the objective is not within", "-aa~~~~~~--~---", " <            >"},
		{"close to the objective is not without", "-~~~~~", "      "},
		{"silence is good", "-aa....", " <   > "},
		{"another cause takes over after three looks", "-aacccccc", " <   = "},
		{"another cause now and then does not", "-aaccaccacca", " <          "},
		{"two others in turn do not", "-aacwcwcwcw", " <         "},
		{"missed twice", "-aa---cc---", " <   ><   >"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			j := learned()
			var says strings.Builder
			for i := range tt.looks {
				r := usual()
				switch look := tt.looks[i]; look {
				case '-':
				case '.':
					r = reading{leading: true}
				case '~':
					r.p99 = 95 * ms
				default:
					r = r.slow(stages[look], 150*ms)
				}
				says.WriteString(map[verdict]string{nothing: " ", left: "<", changed: "=", returned: ">"}[j.look(&r, began.Add(time.Duration(i)*time.Second))])
			}
			if got := strings.TrimRight(says.String(), " "); got != strings.TrimRight(tt.says, " ") {
				t.Errorf("\nlooks %q\nsays  %q\nwant  %q", tt.looks, got, tt.says)
			}
		})
	}
}

// TestJudgeFew checks that a few late messages do not count as a missed objective.
func TestJudgeFew(t *testing.T) {
	j := learned()
	for late, want := range []verdict{nothing, nothing, nothing, left} {
		r := usual().slow(Append, 150*ms)
		if r.late = uint64(late); j.look(&r, began) != want {
			t.Errorf("with %d late messages, out is %v", late, j.out)
		}
	}
}

// TestJudgeTells checks that the duration and the worst p99 are known when the objective is met
// again, and start from zero when it is missed the next time.
func TestJudgeTells(t *testing.T) {
	j := learned()
	now := began
	look := func(by time.Duration) verdict {
		now = now.Add(time.Second)
		r := usual().slow(Append, by)
		return j.look(&r, now)
	}
	for _, by := range []time.Duration{200 * ms, 400 * ms, 300 * ms, 0, 0} {
		look(by)
	}
	if v := look(0); v != returned || j.worst != 405*ms || now.Sub(j.since) != 5*time.Second || j.cause != "" {
		t.Errorf("met again: verdict %v, worst %v, after %v, cause %q", v, j.worst, now.Sub(j.since), j.cause)
	}
	if v := look(150 * ms); v != left || j.worst != 155*ms || j.since != now {
		t.Errorf("missed again: verdict %v, worst %v, since %v", v, j.worst, j.since)
	}
}

// TestLearn checks how the judge learns the usual time of a stage. It follows a decrease at once
// and an increase slowly. It does not learn while the objective is missed.
func TestLearn(t *testing.T) {
	j := learned()
	high := usual().slow(Append, 40*ms)
	j.look(&high, began)
	if got := j.quiet[Append]; got <= ms || got > 2*ms {
		t.Errorf("after one reading of 41ms, the usual time is %v", got)
	}
	for range 300 {
		j.look(&high, began)
	}
	if got := j.quiet[Append]; got < 40*ms {
		t.Errorf("after many readings of 41ms, the usual time is %v", got)
	}
	out := usual().slow(Append, 500*ms)
	for range 300 {
		j.look(&out, began)
	}
	if got := j.quiet[Append]; got > 41*ms {
		t.Errorf("the judge learned while the objective was missed: %v", got)
	}
	j.out = false
	low := usual()
	j.look(&low, began)
	if got := j.quiet[Append]; got != ms {
		t.Errorf("after one reading of 1ms, the usual time is %v", got)
	}
	none := usual()
	none.stages[Append], none.counts[Append] = 0, 0
	j.look(&none, began)
	if got := j.quiet[Append]; got != ms {
		t.Errorf("the judge learned from a reading without messages: %v", got)
	}
}

// TestBlameFromHistograms checks that the judge finds the slow stage from histograms, for each
// stage and for different loads.
func TestBlameFromHistograms(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for guilty := range Stages {
		for _, perSecond := range []int{10, 300, 5000} {
			t.Run(fmt.Sprint(guilty, " at ", perSecond), func(t *testing.T) {
				m, j := NewMonitor(DefaultObjective, slog.New(slog.DiscardHandler)), &judge{objective: DefaultObjective}
				look := func(second int, slow time.Duration) verdict {
					now := began.Add(time.Duration(second) * time.Second)
					for range perSecond {
						var whole time.Duration
						for stage, usual := range usual().stages {
							took := time.Duration(float64(usual) * (0.5 + random.ExpFloat64()))
							if Stage(stage) == guilty {
								took += slow
							}
							m.stages[stage].Add(took, 1, now)
							whole += took
						}
						m.delivery.Add(whole, 1, now)
					}
					w := m.delivery.Window(now)
					r := reading{leading: true, p99: w.Quantile(0.99), late: w.over(j.objective)}
					for stage := range Stages {
						w := m.stages[stage].Window(now)
						r.stages[stage], r.counts[stage] = w.Quantile(0.99), w.total
					}
					return j.look(&r, now)
				}
				for second := range 20 {
					if v := look(second, 0); v != nothing {
						t.Fatalf("second %d: verdict %v, cause %q", second, v, j.cause)
					}
				}
				if v := look(20, 150*ms); v != left || j.cause != guilty.String() {
					t.Fatalf("verdict %v, cause %q", v, j.cause)
				}
				for second := 21; ; second++ {
					if v := look(second, 0); v == returned {
						break
					} else if v != nothing || second > 40 {
						t.Fatalf("second %d: verdict %v, cause %q", second, v, j.cause)
					}
				}
			})
		}
	}
}

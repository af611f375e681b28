package drift

import "time"

// DefaultObjective is the objective if the configuration has none.
const DefaultObjective = 100 * time.Millisecond

// causeLeader is the cause if messages reach readers late but no stage on this replica
// explains it. The leader can name the stage.
const causeLeader = "leader"

// reading is how long messages took, as seen at one moment.
type reading struct {
	leading bool
	p99     time.Duration // of publishing or delivery, whichever is slower
	late    uint64        // messages that took longer than the objective
	stages  [Stages]time.Duration
	counts  [Stages]uint64 // messages in each stage
}

// judge decides whether a partition meets its objective, a p99, and if not, which stage is to
// blame. It gets a reading about once a second and belongs to one goroutine.
//
// The objective is missed when the p99 is above it and at least leaveLate messages were late.
// It is met again after backLooks readings in a row with a p99 a tenth below it, or without
// messages.
//
// To blame is the stage whose p99 has grown most compared with normal times. Only a part of
// Receive counts: messages usually wait in the queue because later stages are slow, and since
// two entries are in flight, a message may wait for both. Another stage takes over the blame
// when it was the worst changeLooks times in a row.
type judge struct {
	objective time.Duration
	quiet     [Stages]time.Duration // the p99s in normal times

	out    bool
	cause  string
	since  time.Time
	worst  time.Duration
	good   int    // readings in a row within the objective
	other  string // the cause that may take over
	others int    // readings in a row with that cause
}

const (
	leaveLate   = 3
	backLooks   = 3
	changeLooks = 3
	queueShare  = 4 // a fourth of Receive's growth counts
)

// verdict is what a reading has changed.
type verdict int

const (
	nothing  verdict = iota
	left             // the objective, for cause
	changed          // the cause
	returned         // after since, worst being the worst p99
)

func (j *judge) look(r *reading, now time.Time) verdict {
	beyond := r.p99 > j.objective && r.late >= leaveLate
	switch {
	case !j.out && beyond:
		*j = judge{objective: j.objective, quiet: j.quiet, out: true, cause: j.blame(r), since: now, worst: r.p99}
		return left
	case !j.out:
		j.learn(r)
		return nothing
	}
	j.worst = max(j.worst, r.p99)
	if r.p99 <= j.objective-j.objective/10 {
		if j.good++; j.good >= backLooks {
			j.out, j.cause = false, ""
			return returned
		}
		return nothing
	}
	if j.good = 0; !beyond {
		return nothing
	}
	return j.again(j.blame(r))
}

// again decides whether the cause has changed.
func (j *judge) again(cause string) verdict {
	if cause == j.cause {
		j.others = 0
		return nothing
	}
	if cause != j.other {
		j.other, j.others = cause, 0
	}
	if j.others++; j.others < changeLooks {
		return nothing
	}
	j.cause, j.others = cause, 0
	return changed
}

// learn updates what is normal: down at once, up slowly.
func (j *judge) learn(r *reading) {
	for s := range r.stages {
		switch d := r.stages[s] - j.quiet[s]; {
		case r.counts[s] == 0:
		case d < 0 || j.quiet[s] == 0:
			j.quiet[s] = max(r.stages[s], 1) // 0 would mean that nothing is known
		default:
			j.quiet[s] += d / 64
		}
	}
}

// blame returns the stage that has grown most. A replica that is not leading blames the
// leader, unless one of its own stages explains at least a fourth of the delay.
func (j *judge) blame(r *reading) string {
	worst, most := Write, time.Duration(0)
	for s := range Stages {
		grown := r.stages[s] - j.quiet[s]
		if s == Receive {
			grown /= queueShare
		}
		if grown > most && (r.leading || s == Append || s == Apply || s == Write) {
			worst, most = s, grown
		}
	}
	if !r.leading && most < r.p99/4 {
		return causeLeader
	}
	return worst.String()
}

// args returns the log attributes: the cause, and how long each stage takes.
func (j *judge) args(r *reading, leader string) []any {
	args := []any{"cause", j.cause, "p99", readable(r.p99), "objective", j.objective}
	if j.cause == causeLeader {
		return append(args, "leader", leader)
	}
	for s := range Stages {
		if r.counts[s] > 0 {
			args = append(args, s.String(), readable(r.stages[s]))
		}
	}
	return args
}

// readable rounds a duration for people.
func readable(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }

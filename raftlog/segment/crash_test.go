package segment_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/raftlog/segment"
)

// segmentBytes is small: a header page and three pages of records.
const segmentBytes = 16 << 10

// thorough multiplies the number of random samples and of recoveries that are crashed in turn. Set
// ROOMLOG_CRASH_THOROUGH to raise it for a long run.
var thorough = func() int {
	if n, err := strconv.Atoi(os.Getenv("ROOMLOG_CRASH_THOROUGH")); err == nil && n > 0 {
		return n
	}
	return 1
}()

var crashScripts = map[string]string{
	"append and roll": `
		open
		store 1x40
		store 5x40
		store 3x1500
		store 1x0
		store 2x4000
		store 2x1000
		close
		open
		store 1x100
		term
		store 4x2900
		store 1x20000
		store 2x100
		abandon
		open
		store 2x700
		close
		open
		close
		open
		store 1x5000
	`,
	"cut": `
		open
		store 4x100
		cut 1
		term
		store 2x700
		store 3x3000
		store 3x3000
		store 3x3000
		store 2x600
		cut 1
		# a whole segment, then across a roll
		cut 4
		cut 5
		term
		store 1x4000
		store 5x2500
		close
		open
		cut 3
		close
		open
		term
		store 2x600
		# all of them
		cut 11
		term
		store 2x600
		close
		open
	`,
	"drop and recycle": `
		open
		store 3x3000
		store 3x3000
		store 3x3000
		store 3x3000
		store 1x100
		drop 5
		drop 11
		store 1x6000
		# into a file that had another life
		store 2x3000
		store 2x600
		store 3x3000
		store 2x2500
		cut 4
		term
		store 1x600
		close
		open
		drop 15
		store 3x3900
		store 3x3900
		drop 99
		store 2x3000
		abandon
		open
		store 1x20000
		store 2x3000
		store 1x600
	`,
	"reset": `
		open
		store 3x3000
		store 3x3000
		store 2x600
		# held: nothing happens
		reset 4/1
		store 1x600
		# ahead of the log
		reset 20/2
		term
		store 2x600
		store 3x3000
		store 3x3000
		# held with another term: what is behind stays until the cut
		reset 24/3
		ghost 25/28
		term
		term
		store 1x600
		store 3x3000
		store 2x3000
		reset 26/9
		close
		open
		store 2x600
		reset 50/9
		close
		open
		reset 60/9
		abandon
		open
		store 3x3000
		store 3x3000
		drop 63
		reset 90/9
		store 1x100
	`,
}

// resend returns the entry that a leader sends next after a crash. This is either an exact copy of
// the interrupted one or a new one.
func (r *run) resend() *raft.Log {
	for _, other := range r.start {
		if other.boundary == r.now.boundary && len(other.entries) > len(r.now.entries) && r.life%3 > 0 {
			return other.entries[len(r.now.entries)]
		}
	}
	return r.entries(1, 600)[0]
}

// goOn opens the log after a crash, uses it and opens it again.
func (r *run) goOn(cleanly bool) error {
	before := r.disk.Ops()
	if report, err := segment.Verify(options(r.disk), func(*raft.Log) error { return nil }); err != nil {
		return fmt.Errorf("verify what is found: %w", err)
	} else if r.closed && !report.Clean {
		return errors.New("it does not look closed")
	}
	if r.disk.Ops() != before {
		return fmt.Errorf("verify has written: %q", r.disk.Trace()[before:])
	}
	if err := r.open(); err != nil {
		return err
	}
	if err := r.store(r.resend()); err != nil {
		return err
	}
	if r.life%25 == 0 {
		if err := r.play("store 3x3000\n store 2x3000\n cut 3\n store 1x100"); err != nil {
			return err
		}
	}
	if err := r.stop(cleanly); err != nil {
		return err
	}
	if cleanly {
		if report, err := segment.Verify(options(r.disk), func(*raft.Log) error { return nil }); err != nil {
			return fmt.Errorf("verify: %w", err)
		} else if int(report.Entries) != len(r.now.entries) || !report.Clean {
			return fmt.Errorf("verify found %+v in %v", report, r.now)
		}
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.stop(false)
}

// next returns a run that continues after a crash or kill of this one.
func (r *run) next(disk *crashfs.FS, after int, allowed []image) *run {
	next := newRun(disk, allowed)
	next.life = (r.life/1000+1)*1000 + uint64(after)%1000
	return next
}

// crashes continues after every possible crash and returns the first error. It calls visit with
// each run that continued, and with the situation in which that run began.
func (r *run) crashes(e crashfs.Explore, visit func(r *run, began string)) error {
	type state struct {
		sum    uint64
		moment int
	}
	seen := map[state]bool{}
	e.From = max(e.From, r.from)
	for crash := range r.disk.Crashes(e) {
		allowed, moment := r.promise(crash.After)
		s := state{crash.Sum(), moment}
		if seen[s] {
			continue
		}
		seen[s] = true
		next := r.next(crash.FS(), crash.After, allowed)
		next.closed = moment > 0 && moment%2 == 0 && r.calls[moment/2-1].text == "close"
		if err := next.goOn(moment%3 == 0); err != nil {
			return fmt.Errorf("crash %s, %v: %w", r.under(moment), crash, err)
		}
		visit(next, "crash "+r.under(moment))
	}
	return nil
}

// kinds keeps a few runs of each kind. Runs are of the same kind if they began in the same
// situation and synced for the same purposes.
type kinds struct {
	each int
	kept map[string][]*run
}

func (k *kinds) add(r *run, began string) {
	kind := []string{strings.Map(func(c rune) rune {
		if c >= '0' && c <= '9' || c == '+' {
			return -1
		}
		return c
	}, began)}
	for _, s := range r.disk.Syncs() {
		if s.After >= r.from {
			kind = append(kind, s.Kind())
		}
	}
	slices.Sort(kind[1:])
	key := strings.Join(slices.Compact(kind), ", ")
	if k.kept == nil {
		k.kept = map[string][]*run{}
	}
	if len(k.kept[key]) < k.each {
		k.kept[key] = append(k.kept[key], r)
	}
}

func (k *kinds) runs() []*run {
	var all []*run
	for _, kind := range slices.Sorted(maps.Keys(k.kept)) {
		all = append(all, k.kept[kind]...)
	}
	return all
}

// kills continues after a kill of the process at every operation. A kill alone loses no data.
func (r *run) kills(visit func(r *run, began string)) error {
	trace := append([]string{"start"}, r.disk.Trace()...)
	for n := r.from; n <= r.disk.Ops(); n++ {
		allowed, moment := r.promise(n)
		next := r.next(r.disk.Killed(n), n, allowed)
		if err := next.goOn(moment%3 == 0); err != nil {
			return fmt.Errorf("kill %s (operation %d): %w", r.under(moment), n, err)
		}
		visit(next, "kill "+r.under(moment)+" by "+trace[n])
	}
	return nil
}

// recordings returns the runs of all scripts, and a few recoveries of each kind after crashes and
// kills.
var recordings = sync.OnceValues(func() (all []*run, err error) {
	killed, crashed := &kinds{each: thorough}, &kinds{each: thorough}
	for _, name := range slices.Sorted(maps.Keys(crashScripts)) {
		r := newRun(crashfs.New(), []image{{}})
		if err := r.play(crashScripts[name]); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		all = append(all, r)
		if err := r.crashes(crashfs.Explore{Samples: 4 * thorough}, crashed.add); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if err := r.kills(killed.add); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return slices.Concat(all, killed.runs(), crashed.runs()), nil
})

// TestCrash cuts the power at every operation of the scripts. The log must open again with all that
// was promised and nothing else, and it must remain usable.
func TestCrash(t *testing.T) {
	t.Parallel()
	if _, err := recordings(); err != nil {
		t.Fatal(err)
	}
}

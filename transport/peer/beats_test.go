package peer

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func TestUntilBeat(t *testing.T) {
	const every = 100 * time.Millisecond
	for _, tt := range []struct{ since, want time.Duration }{
		{0, 30}, {10, 20}, {30, 0}, {31, 69}, {99, 1}, {100, 30},
	} {
		now := time.Unix(1000, int64(tt.since*time.Millisecond))
		if got := untilBeat(now, every); got != tt.want*time.Millisecond {
			t.Errorf("%v ms after a beat time, untilBeat = %v, want %v ms", int64(tt.since), got, int64(tt.want))
		}
	}
	if got := untilBeat(time.Now(), 0); got != 0 {
		t.Errorf("without BeatEvery, untilBeat = %v, want 0", got)
	}
}

// beaten is the result of a call of Beat.
type beaten struct {
	group  uint32
	answer BeatAnswer
	err    error
}

func beatInto(n *Network, results chan<- beaten, group uint32, hurry bool) {
	a, err := n.Beat(context.Background(), "n2", Beat{Group: group, Term: 4}, hurry)
	results <- beaten{group, a, err}
}

// checkBeats checks that the given number of beats of n1 are waiting to be sent.
func checkBeats(t *testing.T, n *Network, count int) {
	t.Helper()
	synctest.Wait()
	g := n.peers["n2"].out.dialer.beats
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.count != count {
		t.Fatalf("%d beats are waiting, want %d", g.count, count)
	}
}

// TestBeatsGoTogether checks that beats wait for each other. A hurried beat sends all of them, and
// so does HurryBeats. Each beat gets the answer of its own group.
func TestBeatsGoTogether(t *testing.T) { simtest.Run(t, testBeatsGoTogether) }

func testBeatsGoTogether(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1", func(cfg *Config) { cfg.BeatEvery = 1000 * time.Hour })
	late := make(chan func())
	c.start("n2", func(cfg *Config) {
		cfg.OnBeat = func(node string, b Beat, answer func(BeatAnswer, bool)) {
			say := func() { answer(BeatAnswer{Term: b.Term + 1, Last: uint64(b.Group), OK: b.Group%2 == 0}, b.Group != 5) }
			if node != "n1" {
				t.Errorf("got a beat from %s, want n1", node)
			}
			if b.Group == 6 {
				go func() { late <- say }()
			} else {
				say()
			}
		}
	})
	if _, err := n1.Beat(soon(t), "n9", Beat{}, true); err == nil {
		t.Error("Beat to a node that is not a member succeeded")
	}
	awaitUp(t, n1, "n2")
	results := make(chan beaten, 10)
	check := func(count int) {
		t.Helper()
		defer checkElapsed(t, "answering", time.Now(), 0)
		for range count {
			select {
			case r := <-results:
				want := BeatAnswer{Term: 5, Last: uint64(r.group), OK: r.group%2 == 0}
				if r.group == 5 && !errors.Is(r.err, ErrNoAnswer) || r.group != 5 && (r.err != nil || r.answer != want) {
					t.Errorf("wrong result: %+v", r)
				}
			case <-time.After(patience):
				t.Fatal("a beat got no answer")
			}
		}
	}
	for group := range uint32(6) {
		go beatInto(n1, results, group, false)
	}
	checkBeats(t, n1, 6)
	n1.HurryBeats()
	check(6)
	go beatInto(n1, results, 1, false)
	checkBeats(t, n1, 1)
	go beatInto(n1, results, 2, true)
	check(2)

	// A beat without an answer does not delay the others.
	go beatInto(n1, results, 6, true)
	say := <-late
	go beatInto(n1, results, 7, true)
	time.Sleep(beatAnswerPause) // an answer waits this long for the others
	check(1)
	say()
	check(1)

	// Without an answer, Beat returns when its context or the link ends.
	go beatInto(n1, results, 6, true)
	<-late
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := n1.Beat(ctx, "n2", Beat{Group: 6}, false); !errors.Is(err, context.Canceled) {
		t.Errorf("with a context that has ended: %v", err)
	}
	n1.end(n1.peers["n2"].out)
	if r := <-results; !errors.Is(r.err, ErrLinkDown) {
		t.Errorf("after the end of the link: %+v, want ErrLinkDown", r)
	}
}

// TestBeatsByTheClock checks that waiting beats are sent at the next multiple of BeatEvery, even
// without a hurried one.
func TestBeatsByTheClock(t *testing.T) { simtest.Run(t, testBeatsByTheClock) }

func testBeatsByTheClock(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	n1 := c.start("n1", func(cfg *Config) { cfg.BeatEvery = 10 * time.Millisecond })
	c.start("n2", func(cfg *Config) {
		cfg.OnBeat = func(_ string, b Beat, answer func(BeatAnswer, bool)) { answer(BeatAnswer{}, true) }
	})
	awaitUp(t, n1, "n2")
	for range 20 {
		began := time.Now()
		if _, err := n1.Beat(soon(t), "n2", Beat{Group: 1}, false); err != nil {
			t.Fatal(err)
		}
		checkElapsed(t, "a beat", began, untilBeat(began, n1.cfg.BeatEvery))
	}
}

// TestAnswersGoTogether checks that the answers to beats that arrived together are sent together,
// although each group answers at once.
func TestAnswersGoTogether(t *testing.T) { simtest.Run(t, testAnswersGoTogether) }

func testAnswersGoTogether(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.start("n1", func(cfg *Config) {
		cfg.OnBeat = func(_ string, b Beat, answer func(BeatAnswer, bool)) { answer(BeatAnswer{Term: b.Term}, true) }
	})
	conn := linkTo(t, c)
	const rounds, beats = 10, 16
	size := len(frame{typ: frameBeaten}.append(nil))
	reads := 0
	for range rounds {
		var together []byte
		for group := range uint32(beats) {
			together = frame{typ: frameBeat, nonce: uint64(group), beat: Beat{Group: group, Term: 1}}.append(together)
		}
		_, err := conn.Write(together)
		must(t, err)
		answers := make([]byte, 16<<10)
		for got := 0; got < beats*size; reads++ {
			n, err := conn.Read(answers) // returns what was written at once
			must(t, err)
			got += n
		}
	}
	if reads != rounds {
		t.Errorf("%d answers came in %d reads, want one read per round", rounds*beats, reads)
	}
}

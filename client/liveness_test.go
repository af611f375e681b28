package client

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestPinger checks what the pinger does each time it wakes up.
func TestPinger(t *testing.T) {
	const ms = time.Millisecond
	// silent describes a subscriber of a busy room that last heard something at heard. 100 ms
	// of silence are unusual there.
	silent := func(now, heard time.Duration) silence {
		return silence{now: now, heard: heard, waiting: true, longest: maxSilence, crowded: -crowdLasts}
	}
	t.Run("no answer", func(t *testing.T) {
		var p pinger
		var story []string
		for now, wait := 1000*ms, time.Duration(0); ; now += wait {
			var do verdict
			do, wait = p.step(silent(now, 1000*ms), false)
			story = append(story, fmt.Sprintf("%v:%d", now-1000*ms, do))
			if do == verdictDead {
				break
			}
		}
		if got := strings.Join(story, " "); got != "0s:0 100ms:1 350ms:1 850ms:1 1s:2" {
			t.Errorf("%s", got)
		}
	})
	t.Run("answered", func(t *testing.T) {
		var p pinger
		if do, _ := p.step(silent(200*ms, 100*ms), false); do != verdictPing {
			t.Fatal("no ping after 100 ms of silence")
		}
		answered := silent(260*ms, 250*ms)
		answered.quiet = 1
		do, wait := p.step(answered, false)
		if do != verdictWait || wait != 190*ms {
			t.Errorf("%v, %v", do, wait)
		}
	})
	t.Run("the client itself was suspended", func(t *testing.T) {
		var p pinger
		p.step(silent(200*ms, 100*ms), false)
		if do, wait := p.step(silent(5000*ms, 100*ms), true); do != verdictPing || wait != pingAgain {
			t.Errorf("%v, %v", do, wait)
		}
		if do, _ := p.step(silent(5900*ms, 100*ms), false); do != verdictDead {
			t.Errorf("%v", do)
		}
	})
}

func TestThreshold(t *testing.T) {
	const (
		longest = 12 * time.Second // 15 s with the spread
		fast    = time.Millisecond
		seldom  = 15 * time.Second
	)
	for _, tt := range []struct {
		name     string
		silence  silence
		want     time.Duration
		patience time.Duration
	}{
		{"idle", silence{mean: fast}, longest, 3 * time.Second},
		{"idle, spread", silence{spread: 1}, 15 * time.Second, 15 * time.Second / 4},
		{"talking fast", silence{waiting: true, mean: fast}, 100 * time.Millisecond, deadAfter},
		{"talking", silence{waiting: true, mean: 100 * time.Millisecond}, 400 * time.Millisecond, deadAfter},
		{"talking, spread", silence{waiting: true, mean: 100 * time.Millisecond, spread: 0.5}, 450 * time.Millisecond, deadAfter},
		{"one answered ping", silence{waiting: true, mean: fast, quiet: 1}, 200 * time.Millisecond, deadAfter},
		{"many answered pings", silence{waiting: true, mean: fast, quiet: 40}, longest, 3 * time.Second},
		{"talking seldom", silence{waiting: true, mean: seldom}, longest, 3 * time.Second},
		{"an answer is due", silence{waiting: true, answerDue: true, mean: seldom}, answerSilence, deadAfter},
		{"an answer is due, and one ping answered", silence{waiting: true, answerDue: true, mean: seldom, quiet: 1}, 2 * answerSilence, deadAfter},
		{"a busy server", silence{waiting: true, mean: fast, trip: 300 * time.Millisecond}, 100 * time.Millisecond, 1200 * time.Millisecond},
		{"a very busy server", silence{waiting: true, mean: fast, trip: time.Minute}, 100 * time.Millisecond, maxPatience},
		{"lost by another node", silence{doubted: 1, spread: 1}, 0, deadAfter},
		{"gone for another node", silence{doubted: 1, gone: 1, waiting: true, mean: seldom}, 0, goneAfter},
		{"gone, and has been slow", silence{doubted: 1, gone: 1, trip: 200 * time.Millisecond}, 0, 800 * time.Millisecond},
		{"has the clients of another", silence{waiting: true, mean: fast, now: crowdLasts - 1}, 100 * time.Millisecond, maxPatience},
		{"had them, and is gone", silence{doubted: 1, gone: 1, now: crowdLasts - 1}, 0, goneAfter},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := tt.silence
			s.longest = maxSilence
			if s.now == 0 {
				s.now = crowdLasts
			}
			if got := s.threshold(); got != tt.want {
				t.Errorf("threshold %v, want %v", got, tt.want)
			}
			if got := s.patience(); got != tt.patience {
				t.Errorf("patience %v, want %v", got, tt.patience)
			}
		})
	}
}

func threshold(a *liveness) time.Duration {
	s := a.look()
	return s.threshold()
}

func quietFrom(a *liveness) time.Duration {
	s := a.look()
	return s.from()
}

func quiet(a *liveness) int {
	s := a.look()
	return s.quiet
}

// TestTalk checks that a silence is unusual only after messages have come often for a while. Pongs
// do not count as messages.
func TestTalk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a liveness
		a.init(maxSilence)
		a.spread = 0
		defer a.follow()()
		if d := threshold(&a); d < 10*time.Second {
			t.Errorf("before the first message, a ping comes after %v, want at least 10 s", d)
		}
		a.heard()
		if d := threshold(&a); d < 5*time.Second {
			t.Errorf("after one message, the next ping comes after %v, want at least 5 s", d)
		}
		for range 20 {
			time.Sleep(50 * time.Millisecond)
			a.heard()
		}
		if d := threshold(&a); d > 500*time.Millisecond {
			t.Errorf("with a message every 50 ms, a ping comes after %v, want at most 500 ms", d)
		}
		for range 40 {
			time.Sleep(time.Second)
			a.pong(time.Millisecond)
		}
		a.heard()
		if d := threshold(&a); d < 5*time.Second {
			t.Errorf("after 40 s without messages, the next ping comes after %v, want at least 5 s", d)
		}
		a.pong(800 * time.Millisecond)
		for range 30 {
			a.pong(time.Millisecond)
		}
		if d := a.trip.Load(); d > int64(50*time.Millisecond) {
			t.Errorf("a slow answer still counts as %v after 30 fast ones", time.Duration(d))
		}
	})
}

// TestTalkWakesWatch checks that a message wakes watch early if only short silences are usual
// again.
func TestTalkWakesWatch(t *testing.T) {
	woken := func(a *liveness) bool {
		select {
		case <-a.poke:
			return true
		default:
			return false
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var a liveness
		a.init(maxSilence)
		a.spread = 0
		done := a.expect()
		woken(&a)
		a.sleep(nanos()+time.Second, a.look())
		time.Sleep(10 * time.Millisecond)
		if a.heard(); !woken(&a) {
			t.Error("an answer is due, but the message did not bring the next ping forward")
		}
		done()
		defer a.follow()()
		woken(&a)
		a.sleep(nanos()+time.Second, a.look())
		time.Sleep(10 * time.Millisecond)
		if a.heard(); woken(&a) {
			t.Error("the message woke watch, but in a quiet room its next look was early enough")
		}

		a.pinging()
		a.pong(time.Millisecond)
		woken(&a)
		s := a.look()
		time.Sleep(time.Millisecond)
		a.heard() // while watch decides how long to sleep
		if a.sleep(nanos()+10*time.Second, s); !woken(&a) {
			t.Error("a message that arrived just before watch fell asleep did not wake it")
		}
	})
}

// TestAskingAgain checks that repeated requests to a dead node do not hide how long it has been
// silent.
func TestAskingAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a liveness
		a.init(maxSilence)
		began := nanos()
		for range 20 {
			defer a.expect()()
			time.Sleep(100 * time.Millisecond)
		}
		if from := quietFrom(&a); from > began {
			t.Errorf("overlapping requests: the silence began %v ago, want 2 s", nanos()-from)
		}
		a.heard()
		began = nanos()
		for range 20 { // one after another
			done := a.expect()
			time.Sleep(100 * time.Millisecond)
			done()
		}
		if from := quietFrom(&a); from > began {
			t.Errorf("successive requests: the silence began %v ago, want 2 s", nanos()-from)
		}
	})
}

// TestPongsOfOneSeries checks that the answers to one series of pings count once.
func TestPongsOfOneSeries(t *testing.T) { simtest.Run(t, testPongsOfOneSeries) }

func testPongsOfOneSeries(t *testing.T) {
	var a liveness
	a.init(maxSilence)
	for range 3 {
		a.pinging()
		for range 3 {
			a.pong(time.Second)
		}
	}
	if n := quiet(&a); n != 3 {
		t.Errorf("%d answered series of pings, want 3", n)
	}
	for range 100 {
		a.heard()
	}
	if d := time.Duration(a.trip.Load()); d > deadAfter/4 {
		t.Errorf("after many messages, a ping still counts as taking %v", d)
	}
}

// TestPingsInSilence checks that a silent room costs few pings. Each answered ping doubles the time
// to the next one, until a message comes.
func TestPingsInSilence(t *testing.T) { simtest.Run(t, testPingsInSilence) }

func testPingsInSilence(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	f.append("lobby", "a")
	alive := &c.router.home.alive
	alive.mean.Store(1) // as if the room talked
	for m := range c.Subscribe(within(t), "lobby") {
		if m.Seq == 2 {
			break
		}
		for _, silence := range []time.Duration{minSilence, 2 * minSilence, 4 * minSilence} {
			began := time.Now()
			f.await(t, "ping n1")
			checkElapsed(t, "the next ping", began, jittered(c.router.home, silence))
		}
		time.Sleep(roundTrip)
		if n := quiet(alive); n != 3 {
			t.Errorf("%d pings count as answered, want 3", n)
		}
		f.append("lobby", "b")
	}
	if n := quiet(alive); n != 0 {
		t.Errorf("%d answered pings still count after a message, want 0", n)
	}
}

// TestQuietRoomOfADeadNode checks that a subscriber notices when its node dies or restarts, even if
// no message comes and the client never pings.
func TestQuietRoomOfADeadNode(t *testing.T) {
	for name, restart := range map[string]bool{"dead": false, "started again": true} {
		simtest.Subtest(t, name, func(t *testing.T) {
			f := startFake(t, 2, 1)
			f.append("lobby", "a")
			c := f.dial(t, unasked)
			seqs := follow(t, c, "lobby")
			expectSeq(t, seqs, 1)
			began, probeAfter := time.Now(), jittered(c.router.home, knockAfter)
			// Wait until QUIC has nothing left to send: a refused packet would reveal
			// the dead node.
			time.Sleep(knockAfter / 2)
			f.nodes[0].kill()
			if restart {
				f.nodes[0].restart(t)
			}
			f.await(t, "subscribe n2 lobby 2")
			checkElapsed(t, "subscribing again", began, probeAfter)
			f.append("lobby", "b")
			expectSeq(t, seqs, 2)
		})
	}
}

// TestKnocks checks that a client knocks only while it has subscriptions and hears nothing.
func TestKnocks(t *testing.T) {
	for _, tt := range []struct {
		name    string
		reading bool
		now     time.Duration // since the client last heard something
		last    time.Duration // when it last knocked
		knock   bool
		wait    time.Duration
	}{
		{"without a reader", false, knockAfter, 0, false, maxSilence},
		{"after half the time", true, knockAfter / 2, 0, false, knockAfter / 2},
		{"after the time", true, knockAfter, 0, true, knockAfter},
		{"having knocked", true, knockAfter, knockAfter, false, knockAfter},
		{"early enough to go on within a second", true, 750 * time.Millisecond, 0, true, knockAfter},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := silence{now: tt.now, reading: tt.reading, longest: maxSilence}
			if knock, wait := s.knocks(tt.last); knock != tt.knock || wait != tt.wait {
				t.Errorf("%v, %v, want %v, %v", knock, wait, tt.knock, tt.wait)
			}
		})
	}
}

package client

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// ackTogether makes the fake ack the first n publishes together, when the last of them has come. So
// none of them confirms an answer.
func (f *fake) ackTogether(n uint64) {
	acked := false // guarded by f.mu, like the hook's calls
	f.onPublish = func(_ *fakeNode, _ wire.SessionID, p wire.Publish) act {
		switch {
		case acked:
			return act{}
		case p.Counter < n:
			return act{noAck: true}
		}
		acked = true
		return act{ackAll: true}
	}
}

// TestSilentAfterABurst checks that the server need not keep the answers to a burst until the next
// publish, which may never come.
func TestSilentAfterABurst(t *testing.T) { simtest.Run(t, testSilentAfterABurst) }

func testSilentAfterABurst(t *testing.T) {
	f := startFake(t, 1, 1)
	attached := make(chan wire.Attach, 10)
	f.onAttach = func(_ *fakeNode, a wire.Attach) *wire.Refused {
		attached <- a
		return nil
	}
	f.ackTogether(2 * burst)
	c := f.dial(t)
	all := send(t, c, "lobby", 2*burst)
	if err := c.Flush(within(t)); err != nil {
		t.Fatal(err)
	}
	began, first := time.Now(), <-attached
	select {
	case next := <-attached:
		checkElapsed(t, "beginning a new session", began, silent)
		if next.Session == first.Session || !next.Open {
			t.Errorf("the second Attach must open a new session: %+v after %+v", next, first)
		}
	case <-within(t).Done():
		t.Fatal("the client did not begin a new session")
	}
	all = append(all, send(t, c, "lobby", 1)...)
	if r, err := all[2*burst].Wait(within(t)); err != nil || r.Seq != 2*burst+1 {
		t.Errorf("the next publish: %+v, %v", r, err)
	}
}

// TestNoSessionWithoutPublishes checks that a client without publishes does not keep asking for a
// session that it was refused.
func TestNoSessionWithoutPublishes(t *testing.T) { simtest.Run(t, testNoSessionWithoutPublishes) }

func testNoSessionWithoutPublishes(t *testing.T) {
	f := startFake(t, 1, 1)
	var refuse bool
	f.onAttach = func(*fakeNode, wire.Attach) *wire.Refused {
		if refuse {
			return &wire.Refused{Code: wire.CodeTooManySessions, RetryAfter: 1}
		}
		refuse = true
		return nil
	}
	f.ackTogether(2 * burst)
	c := f.dial(t)
	all := send(t, c, "lobby", 2*burst)
	if err := c.Flush(within(t)); err != nil {
		t.Fatal(err)
	}
	l := all[0].lane
	waitFor(t, func() bool { // it could attach now, but does not
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.retry.refusal != nil && l.link.hold.IsZero() && l.link.attachDue && !l.link.kicked
	})
	f.mu.Lock()
	refuse = false
	f.mu.Unlock()
	if r, err := c.Publish(within(t), "lobby", nil); err != nil || r.Seq != 2*burst+1 {
		t.Errorf("the next publish: %+v, %v", r, err)
	}
}

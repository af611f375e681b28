package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestNotSentAgain checks that a publish is not sent again after a lost connection if its ctx has
// ended without an answer. Later publishes use a new session, and the server learns that the old
// one is over.
func TestNotSentAgain(t *testing.T) { simtest.Run(t, testNotSentAgain) }

func testNotSentAgain(t *testing.T) {
	f := startFake(t, 1, 1)
	var attached []wire.Attach
	f.onAttach = func(_ *fakeNode, a wire.Attach) *wire.Refused {
		attached = append(attached, a)
		return nil
	}
	f.onPublish = once("m1", 1, act{drop: true})
	c := f.dial(t)
	if _, err := c.Publish(within(t), "lobby", []byte("m0")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		f.await(t, "hook")
		cancel()
	}()
	if _, err := c.Publish(ctx, "lobby", []byte("m1")); !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatal(err)
	}
	f.nodes[0].breakConns(0)
	waitFor(t, c.alone)
	if r, err := c.Publish(within(t), "lobby", []byte("m2")); err != nil || r.Seq != 2 {
		t.Errorf("%+v, %v", r, err)
	}
	for _, m := range f.room("lobby") {
		if m.payload == "m1" {
			t.Error("m1 was sent again after its ctx had ended")
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	story := ""
	for _, a := range attached {
		story += fmt.Sprint(a.Session == attached[0].Session, " ", a.Open, " ")
	}
	// The first session is opened and attached again, then a new one is opened.
	if story != "true true true false false true " {
		t.Error(story)
	}
}

// TestNotSentAgainAfterARefusal checks the same when the connection survives and the server has
// refused a later attempt for a while. The error must not say that the message is not in the log.
func TestNotSentAgainAfterARefusal(t *testing.T) { simtest.Run(t, testNotSentAgainAfterARefusal) }

func testNotSentAgainAfterARefusal(t *testing.T) {
	f := startFake(t, 1, 1)
	scripted(f, func(_ string, times int, _ wire.SessionID, _ uint64) act {
		switch times {
		case 1:
			return act{kill: true} // the message may be in the log
		case 2:
			return act{refuse: &wire.Refused{Code: wire.CodeOverloaded, RetryAfter: 100}}
		}
		return act{}
	})
	c := f.dial(t)
	p, cancel := publishWith(t, c, "m1")
	inLane := func(is func(l *lane) bool) {
		t.Helper()
		waitFor(t, func() bool {
			p.lane.mu.Lock()
			defer p.lane.mu.Unlock()
			return is(p.lane)
		})
	}
	inLane(func(l *lane) bool { return l.retry.refusal != nil })
	cancel()
	_, err := p.Wait(within(t))
	if !errors.Is(err, ErrOutcomeUnknown) || !strings.Contains(err.Error(), "overloaded") {
		t.Errorf("%v", err)
	}
	if _, ok := errors.AsType[*OverloadedError](err); ok {
		t.Errorf("%v is an OverloadedError, but the message may be in the log", err)
	}
	inLane(func(l *lane) bool { return l.window.Len() == 0 })
	if r, err := c.Publish(within(t), "lobby", []byte("m2")); err != nil || r.Seq != 1 {
		t.Errorf("m2: %+v, %v; the room has %v", r, err, f.room("lobby"))
	}
}

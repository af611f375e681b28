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

// TestServerWithoutGuards: the leader runs an earlier version. Publishes that need more fail and name
// it; the others before and after them are published once and in order.
func TestServerWithoutGuards(t *testing.T) { simtest.Run(t, testServerWithoutGuards) }

func testServerWithoutGuards(t *testing.T) {
	f := startFake(t, 3, 4, func(f *fake) { f.old = true })
	c := f.dial(t)
	var all []*Pending
	for i := range 30 {
		var opts []PublishOption
		if i%10 == 5 {
			opts = append(opts, ID(fmt.Sprint(i)))
		}
		p, err := c.PublishAsync(within(t), "lobby", fmt.Appendf(nil, "m%d", i+1), opts...)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	checkLog(t, f, "lobby", all)
	for i, p := range all {
		_, err := p.Wait(within(t))
		if old := i%10 == 5; old != errors.Is(err, ErrUnsupported) || old && !strings.Contains(err.Error(), f.nodes[f.parts[p.lane.partition].leader].name) {
			t.Errorf("m%d: %v", i+1, err)
		}
	}
}

// TestServerWithoutGuardsIsNotFlooded: publishes that an earlier version cannot take must not make the
// client send the others again, nor hide why one before them was refused.
func TestServerWithoutGuardsIsNotFlooded(t *testing.T) {
	simtest.Run(t, testServerWithoutGuardsIsNotFlooded)
}

func testServerWithoutGuardsIsNotFlooded(t *testing.T) {
	sent := 0
	f := startFake(t, 1, 1, func(f *fake) {
		f.old = true
		f.onPublish = func(_ *fakeNode, _ wire.SessionID, p wire.Publish) act {
			if sent++; string(p.Payload) == "m1" {
				return act{refuse: &wire.Refused{Code: wire.CodeDenied}}
			}
			return act{}
		}
	})
	c := f.dial(t)
	var all []*Pending
	for i := range 1000 {
		var opts []PublishOption
		if i%2 == 1 {
			opts = append(opts, ID("x"))
		}
		p, err := c.PublishAsync(within(t), "lobby", fmt.Appendf(nil, "m%d", i+1), opts...)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if _, err := all[0].Wait(within(t)); !errors.Is(err, ErrDenied) {
		t.Errorf("m1: %v, want ErrDenied", err)
	}
	checkLog(t, f, "lobby", all)
	f.mu.Lock()
	defer f.mu.Unlock()
	if sent != 500 {
		t.Errorf("%d publishes were sent, want 500", sent)
	}
}

// TestDeclinedInMidPipeline: publishes whose guard is against them fail alone, also if the answer is
// lost with the connection.
func TestDeclinedInMidPipeline(t *testing.T) { simtest.Run(t, testDeclinedInMidPipeline) }

func testDeclinedInMidPipeline(t *testing.T) {
	kills := 2
	f := startFake(t, 3, 4, func(f *fake) {
		f.onPublish = func(_ *fakeNode, _ wire.SessionID, p wire.Publish) act {
			if string(p.Payload) == "m15" && kills > 0 {
				kills--
				return act{kill: true, apply: true}
			}
			return act{}
		}
	})
	c := f.dial(t)
	if _, err := c.Publish(within(t), "lobby", []byte("m0"), ID("taken")); err != nil {
		t.Fatal(err)
	}
	var all []*Pending
	for i := range 30 {
		var opts []PublishOption
		switch i % 10 {
		case 4:
			opts = append(opts, IfLast(0))
		case 8:
			opts = append(opts, ID("taken"))
		}
		p, err := c.PublishAsync(within(t), "lobby", fmt.Appendf(nil, "m%d", i+1), opts...)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	checkLog(t, f, "lobby", all)
	for i, p := range all {
		_, err := p.Wait(within(t))
		last, notLast := errors.AsType[*NotLastError](err)
		taken, isTaken := errors.AsType[*IDTakenError](err)
		if notLast != (i%10 == 4) || isTaken != (i%10 == 8) || err != nil && !notLast && !isTaken {
			t.Errorf("m%d: %v", i+1, err)
		}
		if notLast && (last.Want != 0 || last.Last == 0) || isTaken && (taken.ID != "taken" || taken.Seq != 1) {
			t.Errorf("m%d: %+v, %+v", i+1, last, taken)
		}
	}
	if err := c.Flush(context.Background()); err == nil {
		t.Error("Flush does not tell of the failures")
	}
}

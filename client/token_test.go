package client

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

// setToken changes the token that the nodes accept from new connections.
func (f *fake) setToken(token string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.token = token
}

func (f *fake) tokenSource(context.Context) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.token, nil
}

// TestRenewToken checks that a client that renews its token neither loses nor repeats a message.
func TestRenewToken(t *testing.T) { simtest.Run(t, testRenewToken) }

func testRenewToken(t *testing.T) {
	f := startFake(t, 3, 1)
	f.setToken("one")
	c := f.dial(t, WithTokenSource(f.tokenSource))
	seqs := follow(t, c, "lobby")
	next := uint64(1)
	publish := func(n int) {
		t.Helper()
		for _, p := range send(t, c, "lobby", n) {
			if r, err := p.Wait(within(t)); err != nil || r.Seq != next {
				t.Fatalf("seq %d, %v, want %d", r.Seq, err, next)
			}
			expectSeq(t, seqs, next)
			next++
		}
	}
	publish(5)
	tokens := c.cfg.tokens
	for _, token := range []string{"two", "three"} {
		f.setToken(token)
		if _, err := tokens.fetch(t.Context(), func() bool { return false }); err != nil {
			t.Fatal(err)
		}
		pending := send(t, c, "lobby", 200)
		for _, old := range c.router.outdated() {
			c.router.replace(old)
		}
		for _, p := range pending {
			if r, err := p.Wait(within(t)); err != nil || r.Seq != next {
				t.Fatalf("seq %d, %v, want %d", r.Seq, err, next)
			}
			expectSeq(t, seqs, next)
			next++
		}
		waitFor(t, func() bool { return len(c.router.outdated()) == 0 })
		publish(5)
	}
}

// TestRefusedToken checks that a client asks its source for another token when a server refuses
// one.
func TestRefusedToken(t *testing.T) { simtest.Run(t, testRefusedToken) }

func testRefusedToken(t *testing.T) {
	f := startFake(t, 1, 1)
	f.setToken("one")
	c := f.dial(t, WithTokenSource(f.tokenSource))
	f.setToken("two") // at once
	for _, n := range f.nodes {
		n.breakConns(wire.CodeGoingAway)
	}
	if _, err := c.Publish(within(t), "lobby", nil); err != nil {
		t.Error(err)
	}

	broken := errors.New("no token today")
	// Dial retries until ctx ends.
	short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err := Dial(short, f.addrs(), append(f.options(), WithTokenSource(func(context.Context) (string, error) { return "", broken }))...)
	if !errors.Is(err, broken) {
		t.Errorf("Dial without a token: %v", err)
	}
	_, err = Dial(within(t), f.addrs(), append(f.options(), WithTokenSource(func(context.Context) (string, error) { return "guess", nil }))...)
	if !errors.Is(err, ErrDenied) {
		t.Errorf("Dial with a wrong token: %v, want ErrDenied", err)
	}
}

// TestSlowSource checks that a source that hangs holds up nobody while the current token is valid.
func TestSlowSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan string)
		tokens := newTokens("", func(ctx context.Context) (string, error) {
			select {
			case token := <-calls:
				return token, nil
			case <-ctx.Done():
				return "", ctx.Err()
			}
		})
		go func() { calls <- jwt(time.Now().Add(time.Minute).Unix(), 0) }()
		first, err := tokens.current(t.Context())
		if err != nil || first == "" {
			t.Fatalf("%q, %v", first, err)
		}
		time.Sleep(50 * time.Second)
		go tokens.renew(t.Context())
		synctest.Wait()
		if now, err := tokens.current(t.Context()); err != nil || now != first {
			t.Errorf("during a renewal: %q, %v", now, err)
		}
		time.Sleep(10 * time.Second) // the token expires
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := tokens.current(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a token: %v", err)
		}
		calls <- "next"
		synctest.Wait()
		if now, err := tokens.current(t.Context()); err != nil || now != "next" {
			t.Errorf("after the renewal: %q, %v", now, err)
		}
		begun := time.Now()
		if next, err := tokens.refused(t.Context(), "next"); next != "" || err != nil {
			t.Errorf("a fresh token was refused: %q, %v", next, err)
		}
		time.Sleep(freshToken)
		if _, err := tokens.refused(t.Context(), "next"); !errors.Is(err, context.DeadlineExceeded) || time.Since(begun) > time.Minute {
			t.Errorf("a source that hangs: %v after %v", err, time.Since(begun))
		}
	})
}

// TestRenewalPauses checks that a source that always returns the same token is not asked again and
// again.
func TestRenewalPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		old := jwt(time.Now().Add(time.Minute).Unix(), 0)
		c := &Client{cfg: config{log: slog.New(slog.DiscardHandler), tokens: newTokens("", func(context.Context) (string, error) {
			asked++
			return old, nil
		})}}
		c.ctx, c.cancel = context.WithCancel(t.Context())
		r := newRouter(c, nil)
		if _, err := c.cfg.tokens.current(t.Context()); err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() { defer close(done); r.renewTokens() }()
		time.Sleep(time.Hour)
		c.cancel()
		<-done
		if asked < 3 || asked > 100 {
			t.Errorf("the source was asked %d times in an hour", asked)
		}
	})
}

func jwt(exp, iat int64) string {
	return "x." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d,"iat":%d}`, exp, iat)) + ".x"
}

func TestRenewal(t *testing.T) { simtest.Run(t, testRenewal) }

func testRenewal(t *testing.T) {
	now := time.Now()
	renewal := (&tokens{fetched: now, life: 1000 * time.Second}).renewal()
	if renewal < 700*time.Second || renewal > 800*time.Second {
		t.Errorf("a token for 1000 s is renewed after %v", renewal)
	}
	if renewal := (&tokens{fetched: now}).renewal(); renewal < time.Minute {
		t.Errorf("a token that does not expire is renewed after %v", renewal)
	}
	at := time.Unix(1_800_000_000, 0)
	for _, c := range []struct {
		name, token string
		want        time.Duration
	}{
		{"for a minute", jwt(1_800_000_060, 0), time.Minute},
		{"a minute old", jwt(1_800_000_060, 1_799_999_940), time.Minute},
		{"the clock here is late", jwt(1_800_003_660, 1_800_003_600), time.Minute},
		{"the clock here is early", jwt(1_799_996_460, 1_799_996_400), time.Minute},
		{"expired, as it seems", jwt(1_799_999_000, 0), 0},
		{"for ever", jwt(0, 0), 0},
		{"no JSON", "x.eA.x", 0},
		{"the cluster's", "secret", 0},
	} {
		if got := lifeOf(c.token, at); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// TestOneNodeRefusesTheToken: while no leader is known, a client asks one node after the other. One that refuses
// its token, because it has an old list of tokens, must not end its calls.
func TestOneNodeRefusesTheToken(t *testing.T) { simtest.Run(t, testOneNodeRefusesTheToken) }

func testOneNodeRefusesTheToken(t *testing.T) {
	f := startFake(t, 2, 1, func(f *fake) { f.token = "old" })
	c := f.dial(t)
	f.mu.Lock()
	f.token = "another" // only new connections need it
	f.mu.Unlock()
	f.lead(0, -1, false)
	ended := make(chan error, 2)
	go func() {
		_, err := c.Publish(within(t), "lobby", nil)
		ended <- err
	}()
	go func() {
		_, err := c.Room(within(t), "lobby")
		ended <- err
	}()
	waitFor(t, func() bool { return f.nodes[1].full.count() > 6 })
	f.lead(0, 0, false)
	for range 2 {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

// TestRefusalAfterAWait: only refusals of the token count against it, not the attempts before.
func TestRefusalAfterAWait(t *testing.T) { simtest.Run(t, testRefusalAfterAWait) }

func testRefusalAfterAWait(t *testing.T) {
	f := startFake(t, 1, 1)
	c := f.dial(t)
	asked := 0
	f.mu.Lock()
	f.onQuery = func(*fakeNode, wire.Query) *wire.Error {
		switch asked++; {
		case asked < 5:
			return &wire.Error{Code: wire.CodeUnavailable}
		case asked == 5:
			return &wire.Error{Code: wire.CodeAuth}
		}
		return nil
	}
	f.mu.Unlock()
	if _, err := c.Room(within(t), "lobby"); err != nil {
		t.Error(err)
	}
}

package web

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/transport/rights"
)

// waiting is a request that is being served.
type waiting struct {
	*httptest.ResponseRecorder
	cancel context.CancelFunc
	done   chan struct{}
	mu     sync.Mutex // guards the recorder's Body until done: a timer may wake the request
}

func (w *waiting) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ResponseRecorder.Write(b)
}

// start begins a GET in the background. The test must run in a synctest bubble.
func start(t *testing.T, h http.Handler, path string, headers ...string) *waiting {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w := &waiting{ResponseRecorder: httptest.NewRecorder(), cancel: cancel, done: make(chan struct{})}
	r := httptest.NewRequestWithContext(ctx, "GET", "https://example.com"+path, nil)
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Set(name, value)
	}
	go func() {
		defer close(w.done)
		h.ServeHTTP(w, r)
	}()
	synctest.Wait()
	return w
}

func (w *waiting) ended() bool {
	synctest.Wait()
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// news returns what has been sent since the last call.
func (w *waiting) news() string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.Body.Reset()
	return w.Body.String()
}

const (
	auth   = "Authorization: Bearer " + operator
	events = "/v1/rooms/lobby/events"
)

// seqs returns the ids of a stream's events.
func seqs(stream string) (ids []string) {
	for line := range strings.Lines(stream) {
		if id, ok := strings.CutPrefix(line, "id: "); ok {
			ids = append(ids, strings.TrimSpace(id))
		}
	}
	return ids
}

func TestEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openReplica(t, partition.Config{})
		a := newTestAPI(t, r)
		r.publish(t, "lobby", "one", "two\r\n\ndata: x\u2028", "three")
		for _, tt := range []struct {
			name, path string
			headers    []string
			want       string
		}{
			{"from the beginning", events, []string{auth}, "[1 2 3]"},
			{"after a seq", events + "?after=1", []string{auth}, "[2 3]"},
			{"resumed", events + "?after=1", []string{auth, "Last-Event-ID: 2"}, "[3]"},
			{"with everything", events + "?after=3", []string{auth}, "[]"},
		} {
			w := start(t, a, tt.path, tt.headers...)
			got := w.news()
			if ids := fmt.Sprint(seqs(got)); ids != tt.want || !strings.HasPrefix(got, "retry: 1000\n\n") || w.Header().Get("Content-Type") != "text/event-stream" {
				t.Errorf("%s: %s, want %s, in %q, %v", tt.name, ids, tt.want, got, w.Header())
			}
			if w.cancel(); !w.ended() {
				t.Errorf("%s: the stream goes on without its client", tt.name)
			}
		}
		if left := a.release(0); left != 0 {
			t.Errorf("%d places are still taken", left)
		}

		w := start(t, a, events+"?after=1", auth)
		defer w.cancel()
		_, second, _ := strings.Cut(w.news(), "\n\n")
		if second, _, _ = strings.Cut(second, "\n\n"); !strings.HasSuffix(second, `"publisher":"ada","data":"two\r\n\ndata: x`+"\u2028\"}") || strings.Count(second, "\n") != 1 {
			t.Errorf("the text has changed the stream: %q", second)
		}
		r.publish(t, "lobby", "four")
		if got := w.news(); fmt.Sprint(seqs(got)) != "[4]" {
			t.Errorf("%q, want message 4", got)
		}
		time.Sleep(31 * time.Second)
		if got := w.news(); got != ":\n\n:\n\n" {
			t.Errorf("%q within 31 s without messages, want two comments", got)
		}
		if a.release(math.MaxInt); !w.ended() || w.news() != "" {
			t.Error("the stream has not ended properly when it was released")
		}
		if left := a.release(1); left != 0 {
			t.Errorf("%d requests still wait", left)
		}
	})
}

// TestEventsWaitForMemory: a large message waits until there is room for it, and nothing is lost.
func TestEventsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openReplica(t, partition.Config{})
		a := newTestAPI(t, r)
		r.publish(t, "lobby", strings.Repeat("x", 2*smallSize), "two")
		a.held.force("eve", maxHeld)
		w := start(t, a, events+"?after=0", auth)
		defer w.cancel()
		if got := fmt.Sprint(seqs(w.news())); got != "[]" {
			t.Errorf("without room for the large message: %s", got)
		}
		a.held.give("eve", maxHeld)
		time.Sleep(refusedPause)
		if got := fmt.Sprint(seqs(w.news())); got != "[1 2]" {
			t.Errorf("with room for it: %s", got)
		}
		if a.held.all != 0 {
			t.Errorf("%d bytes are still counted", a.held.all)
		}
	})
}

func TestEventsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openReplica(t, partition.Config{})
		own := tokenUntil(t, time.Now().Add(time.Minute), rights.Rooms{"**": rights.Subscribe}, rights.Limits{})
		w := start(t, newTestAPI(t, r), events, "Cookie: roomlog_token="+own, "Sec-Fetch-Site: same-origin")
		time.Sleep(time.Minute + rights.Grace - time.Second)
		if w.ended() {
			t.Fatalf("the stream has ended early: %q", w.news())
		}
		time.Sleep(time.Second)
		if got := w.news(); !strings.HasSuffix(got, "\n\nevent: expired\ndata: {}\n\n") || !w.ended() {
			t.Errorf("%q at the end of its token", got)
		}
	})
}

// TestEventsEndSomeTime checks streams without a token that expires.
func TestEventsEndSomeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cfg partition.Config
		cfg.Group.Heartbeat = time.Minute // fewer of them in these hours
		r := openReplica(t, cfg)
		r.session.Detach() // or the partition would write something each second
		a := newTestAPI(t, r)
		a.cfg.Connections = 1
		w := start(t, a, events, auth)
		check(t, "one more", ask(t, a, "GET", events, "", auth), 503, "too many readers")
		check(t, "one more EventSource", ask(t, a, "GET", events, "", auth, "Accept: text/event-stream"), 200, "retry: 1000\n: this node has too many readers\n\n")
		time.Sleep(2 * streamLife)
		if !w.ended() || strings.Contains(w.news(), "event:") {
			t.Errorf("the stream goes on after %v, or has not ended properly", 2*streamLife)
		}
	})
}

func TestEventsTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openReplica(t, partition.Config{ChunkBytes: 1, Retention: partition.Retention{Messages: 1}})
		r.trim(t, "lobby")
		w := start(t, newTestAPI(t, r), events+"?after=0", auth)
		defer w.cancel()
		first, last := r.Head("lobby")
		got := w.news()
		want := fmt.Sprintf("event: gap\nid: %d\ndata: {\"from\":1,\"to\":%d}\n\n", first-1, first-1)
		if ids := seqs(got); !strings.Contains(got, want) || ids[len(ids)-1] != fmt.Sprint(last) {
			t.Errorf("%q, want %q and the messages up to %d", got, want, last)
		}
	})
}

func TestWaitForMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openReplica(t, partition.Config{})
		a := newTestAPI(t, r)
		const path = "/v1/rooms/lobby/messages?wait=20s"
		w := start(t, a, path, auth)
		if w.ended() {
			t.Fatalf("it did not wait: %s", w.Body)
		}
		r.publish(t, "another room", "zero")
		if w.ended() {
			t.Fatalf("a message in another room has ended it: %s", w.Body)
		}
		r.publish(t, "lobby", "one")
		<-w.done
		if got := parse(t, w.ResponseRecorder); len(got.Messages) != 1 || got.Last != 1 {
			t.Errorf("%+v, want one message", got)
		}

		began := time.Now()
		w = start(t, a, path+"&after=1", auth)
		<-w.done
		if got := parse(t, w.ResponseRecorder); len(got.Messages) > 0 || time.Since(began) != 20*time.Second {
			t.Errorf("%+v after %v, want nothing after 20 s", got, time.Since(began))
		}

		w = start(t, a, path+"&after=1", auth)
		a.release(1)
		<-w.done
		if got := parse(t, w.ResponseRecorder); len(got.Messages) > 0 || w.Header().Get("Connection") != "close" {
			t.Errorf("%+v, %v, want nothing and a closed connection", got, w.Header())
		}
	})
}

// TestEventsOverTheNetwork follows a room over a connection while messages arrive.
func TestEventsOverTheNetwork(t *testing.T) { simtest.Run(t, testEventsOverTheNetwork) }

func testEventsOverTheNetwork(t *testing.T) {
	r := openReplica(t, partition.Config{})
	server := simtest.HTTPServer(t, newTestAPI(t, r))
	request, err := http.NewRequestWithContext(t.Context(), "GET", server.URL+events, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+operator)
	answer, err := simtest.HTTPClient(t).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	lines := bufio.NewScanner(answer.Body)
	for i := range 5 {
		r.publish(t, "lobby", strings.Repeat("x", i*10_000))
		want := fmt.Sprint("id: ", i+1)
		for lines.Scan() && lines.Text() != want {
			if strings.HasPrefix(lines.Text(), "id: ") {
				t.Fatalf("%q, want %q", lines.Text(), want)
			}
		}
	}
	if lines.Err() != nil {
		t.Error(lines.Err())
	}
}

package top

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	tea "charm.land/bubbletea/v2"

	"github.com/roomlog/roomlog/internal/overview"
)

// terminal records the output and closes seen when the output contains want.
type terminal struct {
	mu    sync.Mutex
	drawn bytes.Buffer
	want  string
	seen  chan struct{}
}

func (w *terminal) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drawn.Write(p)
	if w.want != "" && strings.Contains(w.drawn.String(), w.want) {
		w.want = ""
		close(w.seen)
	}
	return len(p), nil
}

func TestWatchWithoutAnyAnswer(t *testing.T) {
	p := &overview.Poller{Nodes: []string{"n1"}, Interval: time.Second, Timeout: time.Minute,
		Ask: func(context.Context, string) (overview.Part, error) { return overview.Part{}, errGone }}
	err := Watch(t.Context(), p, overview.ByPartition, nil, io.Discard)
	if want := "no node answered: n1: connection refused"; err == nil || err.Error() != want {
		t.Errorf("Watch = %v, want %s", err, want)
	}
}

// TestWatch checks that the view appears with one node's answer while the other node hangs. It must
// end without an error on a key or with the context. It must have colours unless NO_COLOR is set.
func TestWatch(t *testing.T) {
	for _, by := range []string{"key", "context"} {
		t.Run(by, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				environ := []string{"TERM=xterm-256color", "TTY_FORCE=1"} // as if the output were a terminal
				if by == "key" {
					environ = append(environ, "NO_COLOR=1")
				}
				p := &overview.Poller{Nodes: []string{"n1", "n2"}, Interval: time.Second, Timeout: time.Minute,
					Ask: func(ctx context.Context, node string) (overview.Part, error) {
						if node == "n2" {
							<-ctx.Done()
						}
						return overview.Part{}, ctx.Err()
					}}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				in, keys := io.Pipe()
				defer keys.Close()
				out := &terminal{want: "n2 has not answered yet", seen: make(chan struct{})}
				ended := make(chan error, 1)
				go func() {
					ended <- Watch(ctx, p, overview.ByDrift, in, out, tea.WithWindowSize(80, 24), tea.WithEnvironment(environ))
				}()
				select {
				case <-out.seen:
				case err := <-ended:
					t.Fatalf("Watch ended before it drew the view: %v", err)
				}
				if by == "context" {
					cancel()
				} else {
					_, _ = keys.Write([]byte("q")) // fails if Watch has ended, which is reported below
				}
				if err := <-ended; err != nil {
					t.Errorf("Watch = %v", err)
				}
				if red := strings.Contains(out.drawn.String(), "\x1b[31"); red != (by == "context") {
					t.Errorf("red text: %v, with %v: %q", red, environ, out.drawn.String())
				}
			})
		})
	}
}

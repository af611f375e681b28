package chaos

import (
	"testing"
	"time"
)

func TestWaitedOf(t *testing.T) {
	for text, want := range map[string]time.Duration{"1000 2000000 3\n": 2 * time.Millisecond, "0 0 0\n": 0} {
		if got, ok := waitedOf(text); !ok || got != want {
			t.Errorf("%q: %v, %v", text, got, ok)
		}
	}
	for _, text := range []string{"", "1", "1 x 3"} {
		if got, ok := waitedOf(text); ok {
			t.Errorf("%q: %v", text, got)
		}
	}
}

package partition

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestRaiseLevel checks that the level rises when every member knows the new rules, but not beyond
// the highest level that this program knows.
func TestRaiseLevel(t *testing.T) { simtest.Run(t, testRaiseLevel) }

func testRaiseLevel(t *testing.T) {
	var known atomic.Uint64
	r := openReplica(t, Config{Level: func() Level { return Level(known.Load()) }})
	raise := func() Level {
		r.raiseLevel()
		r.barrier(t)
		return r.Status().Level
	}
	if got := raise(); got != 0 {
		t.Errorf("level %d, want 0 while a member knows no other", got)
	}
	known.Store(uint64(TopLevel + 1))
	if got := raise(); got != TopLevel {
		t.Errorf("level %d, want %d", got, TopLevel)
	}
	last := r.Status().HashIndex
	if raise(); r.Status().HashIndex != last {
		t.Error("the level was raised again")
	}
	known.Store(0)
	r.reopen(t)
	if got := raise(); got != TopLevel {
		t.Errorf("after a restart: level %d, want %d", got, TopLevel)
	}
}

// TestNewRulesAreToldOnce checks that only a partition with messages from an earlier version logs
// the new level. A new partition has no other version to warn about.
func TestNewRulesAreToldOnce(t *testing.T) { simtest.Run(t, testNewRulesAreToldOnce) }

func testNewRulesAreToldOnce(t *testing.T) {
	for _, old := range []bool{false, true} {
		var known atomic.Uint64
		r := openReplica(t, Config{Level: func() Level { return Level(known.Load()) }})
		var log bytes.Buffer
		r.log = slog.New(slog.NewTextHandler(&log, nil))
		if old {
			pub, told := r.session(t, "anna")
			send(t, pub, told, 1, "lobby")
		}
		known.Store(uint64(TopLevel))
		r.raiseLevel()
		if told := strings.Contains(log.String(), "machine level"); told != old {
			t.Errorf("with earlier messages: %v, but the log contains %q", old, &log)
		}
	}
}

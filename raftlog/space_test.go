package raftlog

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog/segment"
)

var errFull = errors.New("the reserve is reached")

// TestNoSpace checks that a replica refuses entries while its disk is full, and goes on when there
// is space again.
func TestNoSpace(t *testing.T) { simtest.Run(t, testNoSpace) }

func testNoSpace(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	full := map[string]*atomic.Bool{}
	c.change = func(cfg *Config) {
		cfg.SegmentBytes = smallSegment
		no := full[cfg.Node]
		cfg.Space = func(int64) error {
			if no.Load() {
				return errFull
			}
			return nil
		}
	}
	t.Cleanup(c.end)
	for _, name := range c.names {
		full[name] = &atomic.Bool{}
		c.open(name)
	}
	c.handTo("n1")
	big := strings.Repeat(".", 64<<10) // fills a segment quickly

	full["n2"].Store(true)
	for i := range 32 {
		c.publish(fmt.Sprint("one is full ", i, big))
	}
	c.await("n2 to lag", func() bool { return c.nodes["n2"].group.Status().Last < c.nodes["n1"].group.Status().Last })
	c.publish("goes on without n2")
	full["n2"].Store(false)
	c.agree("goes on without n2")

	var refused error
	var data string
	leader := c.leader()
	full[leader.name].Store(true)
	for i := 0; refused == nil && i < 64; i++ { // until the current segment is full
		data = fmt.Sprint("the leader is full ", i, big)
		_, refused = leader.group.Propose([]byte(data)).Wait(soon(t))
	}
	if !errors.Is(refused, ErrNoSpace) || !errors.Is(refused, errFull) || errors.Is(refused, ErrUnknown) {
		t.Errorf("the leader answered %v, want ErrNoSpace", refused)
	}
	c.publish("another leads, or it does again")
	for _, no := range full {
		no.Store(false)
	}
	c.publish("there is room")
	if slices.Contains(c.agree("there is room"), data) {
		t.Error("the refused entry was applied")
	}
	c.sameLogs()
}

// TestNoRefusalAfterACut checks that entries that replace truncated ones are not refused. Raft
// remembers where its log ended before the truncation.
func TestNoRefusalAfterACut(t *testing.T) {
	var full bool
	s, err := openLogStore(segment.Options{
		Dir: filepath.Join(t.TempDir(), "log"), Group: 7, SegmentBytes: smallSegment,
		Space: func(int64) error {
			if full {
				return errFull
			}
			return nil
		},
	}, 1000, func(err error) { t.Errorf("Fatal was called: %v", err) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(false) })
	store := func(first, last, term uint64) error { return s.StoreLogs(entries(first, last, term, 64<<10)) }
	if err := store(1, 20, 1); err != nil {
		t.Fatal(err)
	}
	full = true
	refusal := func(term uint64) (next uint64) {
		t.Helper()
		last, _ := s.LastIndex()
		for next = last + 1; next < last+40; next++ {
			if err := store(next, next, term); err != nil {
				if !errors.Is(err, ErrNoSpace) || !errors.Is(err, errFull) {
					t.Fatalf("StoreLogs = %v, want ErrNoSpace", err)
				}
				return next
			}
		}
		t.Fatal("no write was refused on a full disk")
		return 0
	}
	next := refusal(1)
	if err := s.DeleteRange(next-1, next-1); err != nil {
		t.Fatal(err)
	}
	if err := store(next-1, next+30, 2); err != nil {
		t.Errorf("StoreLogs after a truncation = %v", err)
	}
	refusal(2)
	if err := s.Reset(5000, 3); err != nil {
		t.Fatal(err)
	}
	if err := store(5001, 5040, 3); err != nil {
		t.Errorf("StoreLogs after a reset = %v", err)
	}
	refusal(3)
	full = false
	last, _ := s.LastIndex()
	if err := store(last+1, last+20, 3); err != nil {
		t.Errorf("StoreLogs with free space = %v", err)
	}
}

// TestRoomForConfigurations checks that a configuration is written although the disk is full.
func TestRoomForConfigurations(t *testing.T) {
	var full bool
	s, err := openLogStore(segment.Options{
		Dir: filepath.Join(t.TempDir(), "log"), Group: 7, SegmentBytes: smallSegment,
		Space: func(int64) error {
			if full {
				return errFull
			}
			return nil
		},
	}, 1000, func(err error) { t.Errorf("Fatal was called: %v", err) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(false) })
	full = true
	next := uint64(1)
	for ; ; next++ {
		if err := s.StoreLogs(entries(next, next, 1, 64<<10)); errors.Is(err, ErrNoSpace) {
			break
		} else if err != nil || next > 100 {
			t.Fatalf("entry %d: %v, want ErrNoSpace at last", next, err)
		}
	}
	conf := entries(next, next, 1, 64<<10)
	conf[0].Type = raft.LogConfiguration
	if err := s.StoreLogs(conf); err != nil {
		t.Errorf("a configuration was refused: %v", err)
	}
	for refused := false; !refused; {
		next++
		err := s.StoreLogs(entries(next, next, 1, 64<<10))
		if refused = errors.Is(err, ErrNoSpace); err != nil && !refused || next > 200 {
			t.Fatalf("entry %d: %v, want ErrNoSpace at last", next, err)
		}
	}
}

package partition

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// seen reads a room from seq next on, as a subscriber would: "1=a 2-3=gone 4=d", where gone means a gap
// and - a redacted message. Nothing of a redacted message may be in the bytes that it is given.
func (r *replica) seen(t *testing.T, room string, next Seq) string {
	t.Helper()
	var all []string
	for {
		batch, err := r.Read(room, next, 1)
		if err != nil {
			t.Fatal(err)
		}
		if batch.Gap != nil {
			all = append(all, fmt.Sprintf("%d-%d=gone", batch.Gap.From, batch.Gap.To))
		}
		for _, b := range batch.Blocks {
			records, err := readBlock(b)
			if err != nil || strings.Contains(string(b.Data), "secret") {
				t.Errorf("block %+v: %v", b, err)
			}
			for _, m := range records {
				if m.payload == redactedText {
					m.payload = "-"
				}
				all = append(all, fmt.Sprintf("%d=%s", m.seq, m.payload))
			}
		}
		if batch.Next == next {
			return strings.Join(all, " ")
		}
		next = batch.Next
	}
}

// TestRedact takes messages out of rooms. No reader gets them any more, whether it reads from memory,
// from the log, or after a restart.
func TestRedact(t *testing.T) { simtest.Run(t, testRedact) }

func testRedact(t *testing.T) {
	var told []string
	r := openReplica(t, Config{Level: func() Level { return TopLevel }, Redacted: func(room string) { told = append(told, room) }})
	pub, answers := r.session(t, "anna")
	for i, text := range []string{"a", "secret b", "c", "secret d", "secret e", "f"} {
		pub.Publish(Counter(i+1), 1, []byte("Anna "+text), []byte("lobby"), []byte(text))
	}
	for n := 0; n < 6; {
		for _, a := range answers.next(t).([]Answer) {
			n += a.Count
		}
	}
	for _, g := range []Gap{{2, 2}, {5, 5}, {4, 5}} {
		if err := r.Redact(t.Context(), "lobby", g.From, g.To); err != nil {
			t.Fatal(err)
		}
	}
	const want = "1=a 2=- 3=c 4=- 5=- 6=f"
	look := func(when string) {
		t.Helper()
		if got := r.seen(t, "lobby", 1); got != want {
			t.Errorf("%s: %s, want %s", when, got, want)
		}
		if got := r.seen(t, "lobby", 5); got != want[len("1=a 2=- 3=c 4=- "):] {
			t.Errorf("%s, from seq 5: %s", when, got)
		}
	}
	look("in memory")
	if blocks := r.Newest("lobby", 2, 1); len(blocks) == 0 || !blocks[0].Redacted {
		t.Errorf("Newest returns %+v", blocks)
	}
	r.mu.Lock()
	r.mu.tail = newTail(1)
	r.mu.Unlock()
	look("in the log")
	version := r.Redactions("lobby")
	r.reopen(t)
	look("after a restart")
	if r.Redactions("lobby") != version || version == 0 || r.Redactions("other") != 0 {
		t.Errorf("version %d, then %d, in another room %d", version, r.Redactions("lobby"), r.Redactions("other"))
	}

	var beyond *BeyondHeadError
	for _, first := range []Seq{6, 7} {
		if err := r.Redact(t.Context(), "lobby", first, 7); !errors.As(err, &beyond) || beyond.Head != 6 {
			t.Errorf("seqs %d to 7 of 6: %v", first, err)
		}
	}
	look("after a refusal")
	if err := r.Redact(t.Context(), "never", 1, math.MaxUint64); !errors.As(err, &beyond) || beyond.Head != 0 {
		t.Errorf("a room that never was: %v", err)
	}
	if err := r.DeleteRoom(t.Context(), "lobby"); err != nil {
		t.Fatal(err)
	}
	pub, answers = r.session(t, "ben")
	send(t, pub, answers, 1, "lobby")
	if first, last := r.Head("lobby"); first != 7 || last != 7 {
		t.Errorf("after the deletion the room has %d to %d, want 7 to 7", first, last)
	}
	if got := r.seen(t, "lobby", 2); !strings.HasPrefix(got, "2-6=gone 7=") {
		t.Errorf("after the deletion: %s", got)
	}
	if want := []string{"lobby", "lobby", "lobby"}; !slices.Equal(told[:3], want) {
		t.Errorf("told of %q, want %q first", told, want)
	}
}

// TestRedactNeedsAllMembers: as TestGuardsNeedAllMembers.
func TestRedactNeedsAllMembers(t *testing.T) { simtest.Run(t, testRedactNeedsAllMembers) }

func testRedactNeedsAllMembers(t *testing.T) {
	var known atomic.Uint64
	known.Store(uint64(levelRedact) - 1)
	r := openReplica(t, Config{Level: func() Level { return Level(known.Load()) }})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	if err := r.Redact(t.Context(), "lobby", 1, 1); !errors.Is(err, ErrNoRedactions) {
		t.Errorf("a member may not know redactions: %v", err)
	}
	known.Store(uint64(levelRedact))
	if err := r.Redact(t.Context(), "lobby", 1, 1); err != nil {
		t.Error(err)
	}
}

// TestRedactionsAreBounded: neighbours take the place of one, and retention and deletions make room.
func TestRedactionsAreBounded(t *testing.T) {
	l := newLedger()
	l.redactions.limit = 2
	l.add(encodeOpen(1, 1e12, sessionIDs("a")))
	var all []sent
	for i := range 9 {
		all = append(all, sent{session: "a", counter: Counter(i + 1), room: "r"})
	}
	l.add(packed(1, all...))
	redact := func(from, to Seq) bool {
		out, err := l.add(encodeRedact(1, "r", Gap{from, to}))
		l.checked(t)
		return err == nil && !out.Redacted.Full
	}
	if !redact(2, 2) || !redact(4, 4) || redact(6, 6) || l.redactions.ranges != 2 {
		t.Errorf("%d ranges of 2", l.redactions.ranges)
	}
	l.add(encodeRedact(1, "r", Gap{}))
	if l.redactions.ranges != 0 || l.first(l.rooms["r"]) != 10 {
		t.Errorf("after the deletion: %d ranges, first seq %d", l.redactions.ranges, l.first(l.rooms["r"]))
	}
	l.add(encodeCheckpoint(2, 0))
	l.add(encodeTrim(3, l.last, nil))
	if l.checked(t); len(l.redactions.of) != 0 {
		t.Errorf("after the trim %d rooms have redactions", len(l.redactions.of))
	}
}

// TestRedactedIsNotSent: a reader that begins in the middle of an entry's block gets nothing of the redacted messages
// before its place. Nor does one of an entry that has such a message once more, because its publisher got no answer.
func TestRedactedIsNotSent(t *testing.T) {
	l := newLedger()
	l.add(encodeOpen(1, 1e12, sessionIDs("a")))
	l.add(packed(1,
		sent{session: "a", counter: 1, room: "r", name: "ann", payload: "one"}, sent{session: "a", counter: 2, room: "r", name: "secret", payload: "secret"},
		sent{session: "a", counter: 3, room: "r", name: "ann", payload: "three"}, sent{session: "a", counter: 4, room: "r", name: "ben", payload: "four"},
	))
	l.add(packed(1,
		sent{session: "a", counter: 2, room: "r", name: "secret", payload: "secret"}, sent{session: "a", counter: 5, room: "r", name: "ann", payload: "five"},
	))
	l.add(encodeRedact(1, "r", Gap{2, 2}))
	for next := Seq(1); next <= 5; next++ {
		err := l.blocks("r", next, func(b Block) {
			if strings.Contains(string(b.Data), "secret") {
				t.Errorf("from seq %d: %+v", next, b)
			}
		})
		if got, err2 := l.read("r", next); err != nil || err2 != nil || len(got) != 6-int(next) {
			t.Errorf("from seq %d: %+v, %v, %v", next, got, err, err2)
		}
	}
}

// TestReadWhileMessagesGo deletes or trims a room while a reader reads it from the log. Then the redactions of
// before are no longer listed.
func TestReadWhileMessagesGo(t *testing.T) {
	for name, remove := range map[string]func(t *testing.T, r *replica){
		"deleted": func(t *testing.T, r *replica) {
			if err := r.DeleteRoom(t.Context(), "lobby"); err != nil {
				t.Fatal(err)
			}
		},
		"trimmed": func(t *testing.T, r *replica) { r.trim(t, r.checkpoint(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				r := openReplica(t, Config{Level: func() Level { return TopLevel }})
				pub, told := r.session(t, "anna")
				send(t, pub, told, 1, "lobby", "lobby", "lobby")
				if err := r.Redact(t.Context(), "lobby", 2, 2); err != nil {
					t.Fatal(err)
				}
				batch, err := r.readLog("lobby", 1, 1<<20)
				if err != nil || len(batch.Blocks) == 0 {
					t.Fatalf("%+v, %v", batch, err)
				}
				remove(t, r)
				if batch = r.asOfNow("lobby", 1, batch); batch.Gap == nil || *batch.Gap != (Gap{1, 3}) || batch.Next != 4 || len(batch.Blocks) > 0 {
					t.Errorf("the reader gets %+v, want a gap from 1 to 3", batch)
				}
			})
		})
	}
}

// TestRestoreForgetsCopies: a snapshot need not list what was redacted, if that has been trimmed, too.
func TestRestoreForgetsCopies(t *testing.T) { simtest.Run(t, testRestoreForgetsCopies) }

func testRestoreForgetsCopies(t *testing.T) {
	var told []string
	r := openReplica(t, Config{Redacted: func(room string) { told = append(told, room) }})
	w := r.Watch("lobby", noCursor{})
	defer w.Leave()
	l := newLedger()
	l.add(encodeCheckpoint(2, 0))
	if err := (&applier{p: r.Partition}).Restore(l.last, bytes.NewReader(l.snaps[l.last])); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(told, "lobby") {
		t.Errorf("told of %q", told)
	}
}

// noCursor wants nothing.
type noCursor struct{}

func (noCursor) Next() Seq    { return 1 }
func (noCursor) Name() string { return "" }
func (noCursor) Wake()        {}

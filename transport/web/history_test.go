package web

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
)

func TestHistoryPlace(t *testing.T) {
	type seqs = partition.Seq
	for _, tt := range []struct {
		name             string
		first, last      seqs
		since            *seqs
		reverse          bool
		limit            int
		wantFrom, wantTo seqs // to is the last one
		gap              *partition.Gap
	}{
		{name: "unused room", first: 1, limit: 10, wantFrom: 1},
		{name: "unused room, backwards", first: 1, reverse: true, limit: 10, wantFrom: 1},
		{name: "from the beginning", first: 5, last: 9, limit: 3, wantFrom: 5, wantTo: 7},
		{name: "from the end", first: 5, last: 9, reverse: true, limit: 3, wantFrom: 7, wantTo: 9},
		{name: "fewer than wanted", first: 5, last: 9, limit: 10, wantFrom: 5, wantTo: 9},
		{name: "fewer than wanted, backwards", first: 5, last: 9, reverse: true, limit: 10, wantFrom: 5, wantTo: 9},
		{name: "after a message", first: 5, last: 9, since: new(seqs(6)), limit: 10, wantFrom: 7, wantTo: 9},
		{name: "before a message", first: 5, last: 9, since: new(seqs(7)), reverse: true, limit: 10, wantFrom: 5, wantTo: 6},
		{name: "after the last one", first: 5, last: 9, since: new(seqs(9)), limit: 10, wantFrom: 10, wantTo: 9},
		{name: "before the first one", first: 5, last: 9, since: new(seqs(5)), reverse: true, limit: 10, wantFrom: 5, wantTo: 4},
		{name: "before a trimmed one", first: 5, last: 9, since: new(seqs(2)), reverse: true, limit: 10, wantFrom: 5, wantTo: 4},
		{name: "at the edge of what was trimmed", first: 5, last: 9, since: new(seqs(4)), limit: 10, wantFrom: 5, wantTo: 9},
		{name: "into what was trimmed", first: 5, last: 9, since: new(seqs(2)), limit: 10, wantFrom: 5, wantTo: 9, gap: &partition.Gap{From: 3, To: 4}},
		{name: "position only", first: 5, last: 9, since: new(seqs(0)), wantFrom: 5, wantTo: 4, gap: &partition.Gap{From: 1, To: 4}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			q := historyQuery{Since: tt.since, Reverse: tt.reverse, Limit: tt.limit}
			h, from, end := q.place(tt.first, tt.last)
			if h.First != tt.first || h.Last != tt.last || from != tt.wantFrom || end != tt.wantTo+1 {
				t.Errorf("%d to %d of %d to %d, want %d to %d", from, end-1, h.First, h.Last, tt.wantFrom, tt.wantTo)
			}
			if (h.Gap == nil) != (tt.gap == nil) || h.Gap != nil && *h.Gap != *tt.gap {
				t.Errorf("gap %v, want %v", h.Gap, tt.gap)
			}
		})
	}
}

// TestHistorySizes reads a room with messages of all sizes in both directions, and compares the
// result with what should fit.
func TestHistorySizes(t *testing.T) { simtest.Run(t, testHistorySizes) }

func testHistorySizes(t *testing.T) {
	r := openReplica(t, partition.Config{TailBytes: 500}) // most is read from the log
	var sizes []int                                       // by seq-1
	for range 60 {
		payload := strings.Repeat("x", rand.N(1<<rand.N(11)))
		r.publish(t, "lobby", payload)
		sizes = append(sizes, (&message{}).size()+len("ada")+len(payload))
	}
	for range 300 {
		q := historyQuery{Last: r.Last, Room: "lobby", Reverse: rand.N(2) == 0, Limit: rand.N(70), Bytes: rand.N(3000)}
		if rand.N(4) > 0 {
			q.Since = new(partition.Seq(rand.N(61)))
		}
		_, from, end := q.place(1, 60)
		var want []uint64
		for left := q.Bytes; from < end; {
			seq := from
			if q.Reverse {
				seq = end - 1
			}
			if left -= sizes[seq-1]; left < 0 && len(want) > 0 {
				break
			}
			want = append(want, uint64(seq))
			if q.Reverse {
				end--
			} else {
				from++
			}
		}
		h, err := readHistory(t.Context(), ownReplica{r.Partition}, q)
		var got []uint64
		for _, m := range h.Messages {
			got = append(got, m.Seq)
		}
		if err != nil || !slices.Equal(got, want) {
			since := "nothing"
			if q.Since != nil {
				since = fmt.Sprint(*q.Since)
			}
			t.Fatalf("%+v since %s: %v, %v, want %v", q, since, got, err, want)
		}
	}
}

func TestHistoryTrimmed(t *testing.T) { simtest.Run(t, testHistoryTrimmed) }

func testHistoryTrimmed(t *testing.T) {
	r := openReplica(t, partition.Config{ChunkBytes: 1, Retention: partition.Retention{Messages: 1}})
	r.trim(t, "lobby")
	h, err := readHistory(t.Context(), ownReplica{r.Partition}, historyQuery{Last: r.Last, Room: "lobby", Since: new(partition.Seq(0)), Limit: -1, Bytes: historyBytes})
	if err != nil || h.Gap == nil || h.Gap.From != 1 || h.Gap.To != h.First-1 || h.First < 2 {
		t.Errorf("gap %v before %d, %v", h.Gap, h.First, err)
	}
	if len(h.Messages) > 0 && h.Messages[0].Seq != uint64(h.First) {
		t.Errorf("the first message is %d, want %d", h.Messages[0].Seq, h.First)
	}
}

func TestHistoryBeyondTheRoom(t *testing.T) { simtest.Run(t, testHistoryBeyondTheRoom) }

func testHistoryBeyondTheRoom(t *testing.T) {
	r := openReplica(t, partition.Config{})
	r.publish(t, "lobby", "one", "two")
	for _, seq := range []partition.Seq{3, 1<<64 - 1} {
		h, err := readHistory(t.Context(), ownReplica{r.Partition}, historyQuery{Last: r.Last, Room: "lobby", Since: &seq, Limit: 9, Bytes: historyBytes})
		if _, beyond := errors.AsType[*partition.BeyondHeadError](err); !beyond || h.Last != 2 || len(h.Messages) > 0 {
			t.Errorf("after seq %d: %+v, %v, want a *BeyondHeadError", seq, h, err)
		}
	}
}

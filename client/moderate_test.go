package client

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/wire"
)

func (c *fakeConn) redact(r wire.Redact) wire.Frame {
	f := c.n.f
	f.mu.Lock()
	defer f.mu.Unlock()
	part := wire.PartitionOf(r.Room, len(f.parts))
	if f.parts[part].leader != c.n.index {
		return &wire.Error{Code: wire.CodeNotLeader}
	}
	info := &wire.Info{Partition: uint64(part), First: 1}
	room := f.parts[part].rooms[r.Room]
	if room != nil {
		info.First, info.Last = room.first, uint64(len(room.msgs))
	}
	switch {
	case r.Last > info.Last:
		return &wire.Error{Code: wire.CodeBeyondHead, Head: info.Last}
	case r.First == 0 && room != nil:
		room.first = info.Last + 1
	default:
		for i := r.First; i <= r.Last; i++ {
			room.msgs[i-1].redacted = true
		}
	}
	return info
}

// list answers with three rooms at a time.
func (c *fakeConn) list(l wire.List) wire.Frame {
	f := c.n.f
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.parts[l.Partition].leader != c.n.index {
		return &wire.Error{Code: wire.CodeNotLeader}
	}
	answer := &wire.Rooms{}
	rooms := f.parts[l.Partition].rooms
	for _, name := range slices.Sorted(maps.Keys(rooms)) {
		if name <= l.After || !strings.HasPrefix(name, l.Prefix) {
			continue
		}
		if answer.More = len(answer.Rooms) == 3; answer.More {
			break
		}
		answer.Rooms = append(answer.Rooms, wire.RoomSeqs{Name: name, First: rooms[name].first, Last: uint64(len(rooms[name].msgs))})
	}
	return answer
}

func TestRedact(t *testing.T) { simtest.Run(t, testRedact) }

func testRedact(t *testing.T) {
	f := startFake(t, 3, 4)
	f.append("lobby", "a", "secret", "c")
	c := f.dial(t)
	if err := c.Redact(t.Context(), "lobby", 2); err != nil {
		t.Fatal(err)
	}
	read := func() (got []string) {
		for m, err := range c.Read(t.Context(), "lobby") {
			if err != nil {
				t.Fatal(err)
			}
			text := string(m.Payload)
			if m.Gap != nil {
				text = fmt.Sprintf("%v %d-%d", m.Gap.Reason, m.Gap.From, m.Gap.To)
			}
			got = append(got, text)
		}
		return got
	}
	if got, want := read(), []string{"a", "redacted 2-2", "c"}; !slices.Equal(got, want) {
		t.Errorf("read %q, want %q", got, want)
	}
	err := c.Redact(t.Context(), "lobby", 4)
	if beyond, ok := errors.AsType[*BeyondHeadError](err); !ok || beyond.Head != 3 || beyond.Want != 4 {
		t.Errorf("seq 4 of 3: %v", err)
	}
	if err := c.Redact(t.Context(), "lobby", 0); err == nil {
		t.Error("seq 0 was redacted")
	}
	if err := c.Redact(t.Context(), "", 1); !errors.Is(err, ErrBadRoom) {
		t.Errorf("no room: %v", err)
	}
	if err := c.DeleteRoom(t.Context(), "lobby"); err != nil {
		t.Fatal(err)
	}
	if got := read(); len(got) != 0 {
		t.Errorf("the deleted room has %q", got)
	}
}

// TestRedactNeedsTheServer: servers of earlier versions would close the connection.
func TestRedactNeedsTheServer(t *testing.T) { simtest.Run(t, testRedactNeedsTheServer) }

func testRedactNeedsTheServer(t *testing.T) {
	f := startFake(t, 1, 1, func(f *fake) { f.old = true })
	if err := f.dial(t).Redact(t.Context(), "lobby", 1); !errors.Is(err, ErrUnsupported) {
		t.Errorf("%v, want ErrUnsupported", err)
	}
}

// TestRooms lists rooms of all partitions, of which each sends only a few at a time.
func TestRooms(t *testing.T) { simtest.Run(t, testRooms) }

func testRooms(t *testing.T) {
	f := startFake(t, 2, 4)
	var want []string
	for i := range 50 {
		name := fmt.Sprintf("match/%02d", i)
		f.append(name, "x")
		want = append(want, name)
	}
	f.append("lobby", "x")
	f.append("zoo", "x")
	c := f.dial(t)
	list := func(prefix string) (got []string) {
		for r, err := range c.Rooms(t.Context(), prefix) {
			if err != nil || r.First != 1 || r.Last != 1 || r.Partition != wire.PartitionOf(r.Room, 4) {
				t.Fatalf("%+v, %v", r, err)
			}
			got = append(got, r.Room)
		}
		return got
	}
	if got := list("match/"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := list(""), slices.Concat([]string{"lobby"}, want, []string{"zoo"}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := list("none"); got != nil {
		t.Errorf("got %q, want none", got)
	}
	if got := list(strings.Repeat("x", wire.MaxRoom+1)); got != nil {
		t.Errorf("got %q for a prefix that no name can have", got)
	}
	if n := c.Stats().Failovers; n > 0 {
		t.Errorf("%d connections were lost", n)
	}
	for range c.Rooms(t.Context(), "") {
		break // leaving early is no error
	}
}

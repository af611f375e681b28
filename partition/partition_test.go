package partition

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// alone is the network of a group with one member: it has no connections.
type alone struct {
	raftlog.StreamLayer
	once   *sync.Once
	closed chan struct{}
}

func newAlone() raftlog.StreamLayer {
	return alone{once: new(sync.Once), closed: make(chan struct{})}
}

func (a alone) Accept() (net.Conn, error) {
	<-a.closed
	return nil, net.ErrClosed
}

func (a alone) Close() error {
	a.once.Do(func() { close(a.closed) })
	return nil
}

func (a alone) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (a alone) Up(string) bool                             { return false }
func (a alone) WaitUp(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }

// replica is a partition with one replica, in a directory from which it can be opened again.
type replica struct {
	*Partition
	dir    string
	cfg    Config
	stable *raftlog.StableStore
	fatal  chan error
	tenure tenure // for tests that call retain
}

func openReplica(t *testing.T, cfg Config) *replica {
	t.Helper()
	r := &replica{dir: t.TempDir(), cfg: cfg, fatal: make(chan error, 10)}
	r.open(t)
	t.Cleanup(func() { r.close(t) })
	return r
}

func (r *replica) open(t *testing.T) {
	t.Helper()
	var err error
	if r.stable, err = raftlog.OpenPlainStable(crashfs.NoSync, filepath.Join(r.dir, "stable.db")); err != nil {
		t.Fatal(err)
	}
	leads := make(chan struct{}, 100)
	cfg := r.cfg
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Group.ID = 3
	cfg.Group.Node, cfg.Group.Voters = "n1", []string{"n1"}
	cfg.Group.Dir, cfg.Group.Stable = filepath.Join(r.dir, "group"), r.stable
	cfg.Group.Streams, cfg.Group.Links = newAlone, newAlone().(alone)
	if cfg.Group.FS == nil {
		cfg.Group.FS = crashfs.NoSync
	}
	cfg.Group.Heartbeat = 20 * time.Millisecond
	cfg.Group.Logger = cfg.Logger
	cfg.Group.Fatal = func(err error) { r.fatal <- err }
	cfg.Group.LeaderChanged = func(leader string, _ raftlog.Term) {
		if leader != "" {
			leads <- struct{}{}
		}
	}
	if r.Partition, err = Open(cfg); err != nil {
		t.Fatal(err)
	}
	receive(t, leads)
	until(t, "the replica leads", func() bool { return r.group.Confirm(deadline(t)) == nil })
}

// barrier waits until everything proposed before is applied.
func (r *replica) barrier(t *testing.T) {
	t.Helper()
	if err := r.group.Barrier(deadline(t)); err != nil {
		t.Fatal(err)
	}
}

// close closes the replica if it is open.
func (r *replica) close(t *testing.T) {
	t.Helper()
	if r.Partition == nil {
		return
	}
	if err := errors.Join(r.Close(), r.stable.Close()); err != nil {
		t.Error(err)
	}
	r.Partition = nil
}

func (r *replica) reopen(t *testing.T) {
	t.Helper()
	r.close(t)
	r.open(t)
}

func deadline(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(time.Minute):
		t.Fatal("timed out while waiting for a value")
	}
	return v
}

// session opens a session and returns its publisher.
func (r *replica) session(t *testing.T, name string) (*Publisher, *events) {
	t.Helper()
	e := newEvents()
	pub := r.Attach(sessionID(name), e)
	pub.Open()
	if ev := e.next(t); ev != (openedEvent{}) {
		t.Fatalf("opening session %s: %+v", name, ev)
	}
	return pub, e
}

// send publishes a message to each room, in order, and waits for the acks.
func send(t *testing.T, pub *Publisher, e *events, from Counter, rooms ...string) (acks []Answer) {
	t.Helper()
	for i, room := range rooms {
		c := from + Counter(i)
		pub.Publish(c, from, []byte("n"), []byte(room), []byte(fmt.Sprint("m", c)))
	}
	for n := 0; n < len(rooms); {
		ev := e.next(t)
		answers, ok := ev.([]Answer)
		if !ok {
			t.Fatalf("got %+v, want acks", ev)
		}
		for _, a := range answers {
			n += a.Count
		}
		acks = append(acks, answers...)
	}
	return acks
}

// more waits until there is more to read, if batch is empty.
func (r *replica) more(ctx context.Context, room string, batch Batch) bool {
	if batch.Gap != nil || len(batch.Blocks) > 0 {
		return true
	}
	if _, last := r.Head(room); batch.Next <= last { // the log will return it in a moment
		<-soon(time.Millisecond)
	}
	return r.Await(ctx, room, batch.Next)
}

// readAll reads a room from seq next to its end, maxBytes at a time.
func (r *replica) readAll(t *testing.T, room string, next Seq, maxBytes int) (all []got) {
	t.Helper()
	for {
		batch, err := r.Read(room, next, maxBytes)
		if err != nil {
			t.Fatal(err)
		}
		if batch.Gap == nil && len(batch.Blocks) == 0 {
			return all
		}
		if batch.Gap != nil || len(batch.Blocks) == 0 || batch.Blocks[0].First != next {
			t.Fatalf("room %s from %d: %+v", room, next, batch)
		}
		for i, b := range batch.Blocks {
			records, err := readBlock(b)
			if err != nil {
				t.Fatal(err)
			}
			if maxBytes == 1 && i > 0 {
				t.Fatalf("more than one block was returned, the last with %d bytes, for maxBytes 1", len(b.Data))
			}
			all = append(all, records...)
		}
		next = batch.Next
		if batch.Next != batch.Blocks[len(batch.Blocks)-1].Last+1 {
			t.Fatalf("next is %d after seq %d", batch.Next, batch.Blocks[len(batch.Blocks)-1].Last)
		}
	}
}

// checkRooms reads every room from every seq and compares the result with what a read from seq 1
// returned. It returns the messages of all rooms.
func (r *replica) checkRooms(t *testing.T) map[string][]got {
	t.Helper()
	rooms := map[string][]got{}
	for _, st := range r.Rooms() {
		all := r.readAll(t, st.Room, 1, 1<<20)
		if Seq(len(all)) != st.Last || st.First != 1 || st.Partition != 3 {
			t.Fatalf("room %s: %d messages, %+v", st.Room, len(all), st)
		}
		for next := Seq(1); next <= st.Last+1; next++ {
			for _, maxBytes := range []int{0, 1, 30, 1 << 20} {
				if got := r.readAll(t, st.Room, next, maxBytes); !slices.Equal(got, all[next-1:]) {
					t.Fatalf("room %s from %d: %v, want %v", st.Room, next, got, all[next-1:])
				}
			}
		}
		rooms[st.Room] = all
	}
	return rooms
}

// TestPartitionLife publishes messages, reads them from the tail and from the log, and restarts.
// Rooms, answers and hash must stay the same.
func TestPartitionLife(t *testing.T) { simtest.Run(t, testPartitionLife) }

func testPartitionLife(t *testing.T) {
	r := openReplica(t, Config{})
	anna, told := r.session(t, "anna")
	ben, toldBen := r.session(t, "ben")
	rooms := []string{"lobby", "match", "lobby", "a", "lobby", "b", "match"}
	first := send(t, anna, told, 1, rooms...)
	send(t, ben, toldBen, 1, "lobby", "a")
	send(t, anna, told, 8, rooms...)
	again := packed(time.Now().UnixNano(), // counter 2 again: dropped from its block
		sent{session: "ben", counter: 2, floor: 1, room: "a", payload: "m2"},
		sent{session: "ben", counter: 3, floor: 1, room: "a", payload: "m3"},
		sent{session: "ben", counter: 4, floor: 1, room: "lobby", payload: "m4"},
	)
	if out, err := r.group.Propose(again).Wait(deadline(t)); err != nil || fmt.Sprint(out.(Outcome).Blocks[0].Dropped) != "[0]" {
		t.Fatalf("%+v, %v", out, err)
	}
	want := r.checkRooms(t)
	if len(want) != 4 || len(want["lobby"]) != 8 {
		t.Fatalf("rooms %v", want)
	}
	if l, st := r.Room("lobby"), r.Status(); l.Last != 8 || l.Rate != 0.8 || st.Rooms != 4 || st.Sessions != 2 || st.Partition != 3 {
		t.Errorf("lobby %+v, status %+v", l, st)
	}
	hash := r.Status().Hash

	r.cfg.TailBytes, r.cfg.Group.RingBytes = 1, 1 // from now on, read from the log on disk
	r.reopen(t)
	now := r.Status().Hash // ticks will change it
	if got := r.checkRooms(t); fmt.Sprint(got) != fmt.Sprint(want) || now != hash {
		t.Errorf("after a restart hash %x and rooms\n%v\nwant %x\n%v", now, got, hash, want)
	}
	back := newEvents()
	if acks := send(t, r.Attach(sessionID("anna"), back), back, 8, rooms...); !acks[0].Duplicate {
		t.Errorf("the ack of a retry after the restart is not marked as a duplicate: %+v", acks)
	}
	late := newEvents()
	r.Attach(sessionID("anna"), late).Publish(1, 1, []byte("n"), []byte("lobby"), []byte("m1"))
	var order *OutOfOrderError
	if ev, ok := late.next(t).(Refusal); !ok || !errors.As(ev.Err, &order) || order.Want != 15 {
		t.Errorf("a retry of a message whose ack the client has confirmed (%+v): %+v", first[0], ev)
	}
	now = r.Status().Hash
	if got := r.checkRooms(t); fmt.Sprint(got) != fmt.Sprint(want) || now != hash {
		t.Errorf("retries changed the rooms to %v", got)
	}
}

// TestPartitionFollow checks that waiting readers are woken when their message arrives, and that
// all of them get every message once, in order, while others publish.
func TestPartitionFollow(t *testing.T) { simtest.Run(t, testPartitionFollow) }

func testPartitionFollow(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 2000, Group: raftlog.Config{RingBytes: 2000}})
	const publishers, each = 3, 60
	var running sync.WaitGroup
	logs := make([][]got, 4)
	errs := make(chan error, 100)
	ctx := deadline(t)
	for i := range logs {
		running.Go(func() {
			cursor := cursorAt(1, "")
			w := r.Watch("lobby", cursor)
			defer w.Leave()
			for next := Seq(1); next <= publishers*each; {
				batch, err := r.Read("lobby", next, 1+i*300)
				for _, b := range batch.Blocks {
					records, err := readBlock(b)
					logs[i] = append(logs[i], records...)
					if err != nil {
						errs <- err
						return
					}
				}
				if err != nil {
					errs <- err
					return
				}
				next = batch.Next
				cursor.next.Store(uint64(next))
				w.Delivered(time.Now(), batch.Blocks)
				if !r.more(ctx, "lobby", batch) {
					errs <- fmt.Errorf("reader %d was not woken for seq %d", i, next)
					return
				}
			}
		})
	}
	for i := range publishers {
		pub, told := r.session(t, fmt.Sprint("s", i))
		running.Go(func() {
			for c := Counter(1); c <= each; c += 3 {
				for k := range Counter(3) {
					pub.Publish(c+k, c, nil, []byte("lobby"), []byte(fmt.Sprint("m", c+k)))
					pub.Publish(c+k, c, nil, []byte("lobby"), []byte(fmt.Sprint("m", c+k)))
				}
				for n := 0; n < 6; {
					ev, _ := told.within(time.Minute)
					answers, ok := ev.([]Answer)
					if !ok {
						errs <- fmt.Errorf("got %+v, want acks", ev)
						return
					}
					for _, a := range answers {
						n += a.Count
					}
				}
			}
		})
	}
	running.Wait()
	close(errs)
	for err := range errs {
		t.Fatal(err)
	}
	for i, log := range logs {
		if !slices.Equal(log, logs[0]) || len(log) != publishers*each || log[len(log)-1].seq != publishers*each {
			t.Errorf("reader %d has %d messages, but reader 0 has %d", i, len(log), len(logs[0]))
		}
	}
	if n := len(r.mu.audience.byName); n != 0 {
		t.Errorf("%d rooms still have waiting readers", n)
	}
}

// TestReadAppliedAhead checks a read of an entry that the machine has applied, but that the log
// does not return yet. The result is empty, and the reader must try again.
func TestReadAppliedAhead(t *testing.T) { simtest.Run(t, testReadAppliedAhead) }

func testReadAppliedAhead(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	index := r.mu.machine.index + 1000
	(&applier{p: r.Partition}).Apply([]raftlog.Entry{
		{Index: index, Data: packed(1, sent{session: "anna", counter: 2, room: "lobby"})},
		{Index: index + 1, Data: packed(1, sent{session: "anna", counter: 3, room: "other"})},
	})
	batch, err := r.Read("lobby", 1, 1000)
	if err != nil || len(batch.Blocks) != 1 || batch.Next != 2 {
		t.Errorf("an entry that the log returns: %+v, %v", batch, err)
	}
	batch, err = r.Read("lobby", 2, 1000)
	if err != nil || len(batch.Blocks) != 0 || batch.Next != 2 {
		t.Errorf("an entry that the log does not return yet: %+v, %v", batch, err)
	}
}

// await starts a goroutine that waits for a seq of a room, and returns once it waits.
func (r *replica) await(t *testing.T, room string, seq Seq) <-chan bool {
	t.Helper()
	arrived := make(chan bool, 1)
	ctx := deadline(t)
	go func() { arrived <- r.Await(ctx, room, seq) }()
	until(t, "the goroutine waits", func() bool {
		r.mu.RLock()
		defer r.mu.RUnlock()
		w := r.mu.audience.byName[room]
		if w == nil {
			return false
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.waiting) > 0
	})
	return arrived
}

// TestAwait checks that Await returns when its message has arrived, and not because of another one.
func TestAwait(t *testing.T) { simtest.Run(t, testAwait) }

func testAwait(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	arrived := r.await(t, "lobby", 2)
	send(t, pub, told, 1, "lobby", "match")
	if acks := send(t, pub, told, 2, "match"); !acks[0].Duplicate { // retries add no message
		t.Errorf("the ack of a retry is not marked as a duplicate: %+v", acks)
	}
	select {
	case <-arrived:
		t.Error("Await returned before seq 2 was published")
	default:
	}
	if st, rooms, _ := r.Drift(9); st.Subscribers != 0 || len(rooms) != 0 {
		t.Errorf("waiting for a message counts as a subscription: %+v, %+v", st, rooms)
	}
	send(t, pub, told, 3, "lobby")
	if !receive(t, arrived) || !r.Await(t.Context(), "lobby", 1) {
		t.Error("Await did not find an existing message")
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if r.Await(ended, "lobby", 9) {
		t.Error("Await returned true for a message that does not exist")
	}
	if n := len(r.mu.audience.byName); n != 0 {
		t.Errorf("%d rooms still have waiting readers", n)
	}
}

// TestReadGap checks that messages that retention has removed are reported as one gap.
func TestReadGap(t *testing.T) { simtest.Run(t, testReadGap) }

func testReadGap(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby", "lobby", "lobby", "lobby")
	r.mu.Lock()
	lobby := r.mu.machine.rooms["lobby"]
	held := lobby.hot[0].index // removes the places before seq 3
	r.mu.machine.chunks.held, lobby.hot = held, []place{{first: 1, index: held}, {first: 3, index: held + 1}}
	r.mu.Unlock()
	for next := Seq(1); next <= 3; next++ {
		batch, err := r.Read("lobby", next, 1000)
		switch {
		case err != nil:
			t.Fatal(err)
		case next < 3 && (batch.Gap == nil || *batch.Gap != Gap{next, 2} || batch.Next != 3 || batch.Blocks != nil):
			t.Errorf("from %d: %+v", next, batch)
		case next == 3 && (batch.Gap != nil || len(batch.Blocks) == 0 || batch.Blocks[0].First != 3):
			t.Errorf("from %d: %+v", next, batch)
		}
	}
	if first, last := r.Head("lobby"); first != 3 || last != 4 {
		t.Errorf("the lobby has seqs %d to %d, want 3 to 4", first, last)
	}
}

// TestReadFails checks that a read returns an error when the log cannot be read.
func TestReadFails(t *testing.T) { simtest.Run(t, testReadFails) }

func testReadFails(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1, Group: raftlog.Config{RingBytes: 1}})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	send(t, pub, told, 2, "match")
	r.mu.Lock()
	places := r.mu.machine.rooms["lobby"].hot
	right := places[0]
	for name, index := range map[string]raftlog.Index{
		"another room's entry": r.mu.machine.rooms["match"].hot[0].index,
		"a configuration":      1,
	} {
		places[0].index = index
		r.mu.Unlock()
		if batch, err := r.Read("lobby", 1, 1000); err == nil {
			t.Errorf("a read with the index of %s returned %+v", name, batch)
		}
		r.mu.Lock()
	}
	places[0] = right
	r.mu.Unlock()
	p := r.Partition
	r.close(t)
	if batch, err := p.Read("lobby", 1, 1000); err == nil {
		t.Errorf("a read of a closed log returned %+v", batch)
	}
}

func TestPlaceAndHead(t *testing.T) { simtest.Run(t, testPlaceAndHead) }

func testPlaceAndHead(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	var times []int64
	for c := range Counter(3) {
		times = append(times, send(t, pub, told, c+1, "lobby")[0].Time)
		time.Sleep(ms)
	}
	ctx := deadline(t)
	for _, tt := range []struct {
		name string
		room string
		time int64
		want string
	}{
		{"a room never used", "nowhere", times[0], "1 0 1"},
		{"long before", "lobby", 0, "1 3 1"},
		{"at the first", "lobby", times[0], "1 3 1"},
		{"after the first", "lobby", times[0] + 1, "1 3 2"},
		{"at the last", "lobby", times[2], "1 3 3"},
		{"after the last", "lobby", times[2] + 1, "1 3 4"},
	} {
		first, last, at, err := r.SeqAt(ctx, tt.room, tt.time)
		if got := fmt.Sprint(first, last, at); err != nil || got != tt.want {
			t.Errorf("%s: got %s, %v, want %s", tt.name, got, err, tt.want)
		}
	}
	for _, tt := range []struct {
		room string
		next Seq
		head Seq
		fail bool
	}{
		{"lobby", 1, 3, false}, {"lobby", 4, 3, false}, {"lobby", 5, 3, true},
		{"nowhere", 1, 0, false}, {"nowhere", 2, 0, true},
	} {
		var beyond *BeyondHeadError
		switch err := r.CheckBeyond(ctx, tt.room, tt.next); {
		case !tt.fail && err != nil:
			t.Errorf("%s from %d: %v", tt.room, tt.next, err)
		case tt.fail && (!errors.As(err, &beyond) || *beyond != BeyondHeadError{tt.room, tt.next, tt.head}):
			t.Errorf("%s from %d: %v", tt.room, tt.next, err)
		}
		if _, last := r.Head(tt.room); last != tt.head {
			t.Errorf("%s: head %d, want %d", tt.room, last, tt.head)
		}
	}
	p := r.Partition
	r.close(t)
	if _, _, _, err := p.SeqAt(ctx, "lobby", 0); !errors.Is(err, ErrNotLeader) {
		t.Errorf("SeqAt on a closed partition: %v, want ErrNotLeader", err)
	}
	if err := p.CheckBeyond(ctx, "lobby", 9); !errors.Is(err, ErrNotLeader) {
		t.Errorf("CheckBeyond on a closed partition: %v, want ErrNotLeader", err)
	}
}

// TestSessionExpiry checks that sessions expire by the clock of the log, whether publishes or only
// ticks advance it.
func TestSessionExpiry(t *testing.T) { simtest.Run(t, testSessionExpiry) }

func testSessionExpiry(t *testing.T) {
	const ttl = 10 * ms
	r := openReplica(t, Config{SessionTTL: ttl})
	expired, told := r.session(t, "anna")
	time.Sleep(ttl)
	if r.session(t, "ben"); r.Status().Sessions != 2 {
		t.Error("a session has expired before it was idle for longer than its TTL")
	}
	time.Sleep(time.Nanosecond)
	publishTo(expired, 1, 2)
	if ev, ok := told.next(t).(Refusal); !ok || ev.Counter != 1 || !errors.Is(ev.Err, ErrSessionExpired) || ev.Maybe {
		t.Errorf("got %+v, want a refusal because the session has expired", ev)
	}
	r.session(t, "eve")
	time.Sleep(2 * maxClockStep) // The leader checks once per step whether the log has been idle for a step.
	synctest.Wait()
	if n := r.Status().Sessions; n != 0 {
		t.Errorf("%d sessions are left, want none", n)
	}
	last := r.Status().HashIndex
	time.Sleep(time.Minute)
	if got := r.Status().HashIndex; got != last {
		t.Errorf("a tick was proposed at %d although there are no sessions", got)
	}
}

func TestOverload(t *testing.T) { simtest.Run(t, testOverload) }

func testOverload(t *testing.T) {
	r := openReplica(t, Config{QueueBytes: 5 * (itemCost + 2)})
	pub, told := r.session(t, "anna")
	const many = 10_000
	for c := range Counter(many) {
		pub.Publish(c+1, 1, nil, []byte("r"), []byte("x"))
	}
	acked := Counter(0)
	for {
		switch ev := told.next(t).(type) {
		case []Answer:
			for _, a := range ev {
				if a.Counter != acked+1 {
					t.Fatalf("counter %d was acked after %d", a.Counter, acked)
				}
				acked += Counter(a.Count)
			}
			continue
		case Refusal:
			if ev.Counter != acked+1 || !errors.Is(ev.Err, ErrOverloaded) || ev.Maybe || ev.RetryAfter < minRetryAfter {
				t.Errorf("after %d acks: %+v, want a refusal because of overload", acked, ev)
			}
		}
		break
	}
	if acked == many || acked < 5 {
		t.Errorf("%d of %d publishes were acked", acked, many)
	}
	if all := r.readAll(t, "r", 1, 1<<20); Counter(len(all)) != acked {
		t.Errorf("the room has %d messages, but %d were acked", len(all), acked)
	}
}

// TestCloseAnswers calls Close while many are publishing. Every publisher must get an answer that
// agrees with the log.
func TestCloseAnswers(t *testing.T) { simtest.Run(t, testCloseAnswers) }

func testCloseAnswers(t *testing.T) {
	r := openReplica(t, Config{})
	const publishers = 4
	var running sync.WaitGroup
	enough := make(chan struct{}, publishers)
	stories := make([][]any, publishers)
	counters := make([]Counter, publishers)
	for i := range publishers {
		pub, told := r.session(t, fmt.Sprint("s", i))
		running.Go(func() {
			for c := Counter(1); ; c++ {
				pub.Publish(c, 1, nil, []byte("r"), []byte(fmt.Sprint(i, " ", c)))
				counters[i] = c
				ev, ok := told.none()
				if !ok && c%50 == 0 {
					ev, ok = told.within(time.Minute)
				}
				if ok {
					stories[i] = append(stories[i], ev)
				}
				if _, refused := ev.(Refusal); refused || c == MaxWindow {
					break
				}
				if c == 200 {
					enough <- struct{}{}
				}
			}
			for n := len(stories[i]); ; n++ {
				if n > 0 {
					if _, refused := stories[i][n-1].(Refusal); refused {
						return
					}
				}
				ev, ok := told.within(time.Minute)
				if !ok {
					return // reported below
				}
				stories[i] = append(stories[i], ev)
			}
		})
	}
	for range publishers {
		receive(t, enough)
	}
	r.close(t)
	running.Wait()
	r.open(t)
	logged := map[string]Seq{}
	for _, m := range r.readAll(t, "r", 1, 1<<20) {
		if logged[m.payload] != 0 {
			t.Fatalf("the log has %q twice", m.payload)
		}
		logged[m.payload] = m.seq
	}
	for i, story := range stories {
		acked := map[Counter]bool{}
		for _, ev := range story {
			switch ev := ev.(type) {
			case []Answer:
				for _, a := range ev {
					for k := range a.Count {
						c := a.Counter + Counter(k)
						acked[c] = true
						if logged[fmt.Sprint(i, " ", c)] != a.Seq+Seq(k) {
							t.Fatalf("publisher %d: counter %d was acked with seq %d, but has seq %d", i, c, a.Seq+Seq(k), logged[fmt.Sprint(i, " ", c)])
						}
					}
				}
			case Refusal:
				for c := Counter(1); c <= counters[i]; c++ {
					if !acked[c] && (c < ev.Counter || !ev.Maybe && logged[fmt.Sprint(i, " ", c)] != 0) {
						t.Fatalf("publisher %d: counter %d has seq %d in the log, but the refusal was %+v", i, c, logged[fmt.Sprint(i, " ", c)], ev)
					}
				}
				acked = nil
			}
		}
		if acked != nil {
			t.Fatalf("publisher %d got no last answer", i)
		}
	}
}

// TestForeignEntries checks that malformed entries are skipped, and that an entry of a later
// version stops the node. The node must apply nothing after it.
func TestForeignEntries(t *testing.T) { simtest.Run(t, testForeignEntries) }

func testForeignEntries(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	if result, err := r.group.Propose([]byte{entryVersion}).Wait(deadline(t)); err != nil || !errors.Is(result.(error), errMalformed) {
		t.Errorf("a malformed entry: %v, %v, want errMalformed", result, err)
	}
	send(t, pub, told, 2, "lobby")
	if len(r.fatal) != 0 {
		t.Errorf("a malformed entry stopped the node: %v", <-r.fatal)
	}
	if result, err := r.group.Propose([]byte{entryVersion + 1}).Wait(deadline(t)); err != nil || !errors.Is(result.(error), errEntryVersion) {
		t.Errorf("an entry of a later version: %v, %v, want errEntryVersion", result, err)
	}
	if err := receive(t, r.fatal); !errors.Is(err, errEntryVersion) {
		t.Errorf("the node stopped because of %v, want errEntryVersion", err)
	}
	publishTo(pub, 3)
	if ev, ok := told.next(t).(Refusal); !ok || !ev.Maybe || !errors.Is(ev.Err, ErrOutcomeUnknown) {
		t.Errorf("a publish after the later entry: %+v, want an unknown outcome", ev)
	}
	if _, last := r.Head("lobby"); last != 2 {
		t.Errorf("the last seq of the lobby is %d, want 2", last)
	}
}

func TestStale(t *testing.T) { simtest.Run(t, testStale) }

func testStale(t *testing.T) {
	r := openReplica(t, Config{})
	r.checkStale()
	if r.Stale() {
		t.Error("a leader counts as stale")
	}
	r.stale.Store(true)
	if r.Stale() {
		t.Error("the replica still counts as stale although a leader is back")
	}
	p := r.Partition
	r.close(t)
	p.checkStale()
	if !p.Stale() {
		t.Error("a replica without a leader does not count as stale")
	}
}

func TestWatchMeasures(t *testing.T) { simtest.Run(t, testWatchMeasures) }

func testWatchMeasures(t *testing.T) {
	metrics := NewMetrics()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(metrics.Collectors()...)
	r := openReplica(t, Config{Metrics: metrics})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby", "lobby")
	w := r.Watch("lobby", cursorAt(3, "a"))
	now := time.Now()
	w.Delivered(now, []Block{
		{First: 1, Last: 2, Time: now.Add(-time.Hour).UnixNano()}, // older than the subscription
		{First: 3, Last: 92, Time: now.Add(-time.Second).UnixNano()},
		{First: 93, Last: 102, Time: now.Add(-10 * time.Second).UnixNano()},
	})
	st := r.Room("lobby")
	if st.Subscribers != 1 || st.Drift < 10*time.Second || st.Drift > 13*time.Second || st.Spread < 8*time.Second || st.Spread > 12*time.Second {
		t.Errorf("got %+v", st)
	}
	w.Leave()
	if st := r.Room("lobby"); st.Subscribers != 0 || st.Drift != 0 {
		t.Errorf("without subscribers: %+v", st)
	}
	p := fakePartition(1)
	p.metrics = metrics
	publishTo(p.Attach(SessionID{}, newEvents()), 1, 2)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, f := range families {
		for _, m := range f.GetMetric() {
			fmt.Fprintf(&b, "%s%v %v %v\n", f.GetName(), m.GetLabel(), m.GetCounter().GetValue()+m.GetGauge().GetValue(), m.GetHistogram().GetSampleCount())
		}
	}
	for _, want := range []string{
		"roomlog_messages_applied_total[] 2 0",
		"roomlog_messages_delivered_total[] 102 0",
		"roomlog_drift_seconds[] 0 2",
		"roomlog_subscriptions[] 0 0",
		`roomlog_publishes_refused_total[name:"reason" value:"overloaded"] 1 0`,
		`roomlog_entries_total[name:"outcome" value:"committed"]`,
	} {
		if !strings.Contains(strings.ReplaceAll(b.String(), "  ", " "), want) {
			t.Errorf("the metrics do not contain %q:\n%s", want, b.String())
		}
	}
}

func TestOpenFails(t *testing.T) { simtest.Run(t, testOpenFails) }

func testOpenFails(t *testing.T) {
	r := openReplica(t, Config{})
	cfg := r.Partition.cfg
	r.close(t)
	cfg.Group.Dir = filepath.Join(r.dir, "stable.db") // a file
	if p, err := Open(cfg); err == nil {
		t.Errorf("Open succeeded although its directory is a file: %v", p)
	}
}

// stuckFS blocks syncs while it has a channel that is still open.
type stuckFS struct {
	vfs.FS
	stuck atomic.Pointer[chan struct{}]
}

type stuckFile struct {
	vfs.File
	fs *stuckFS
}

func (f *stuckFS) Open(name string) (vfs.File, error) { return f.file(f.FS.Open(name)) }

func (f *stuckFS) Create(name string) (vfs.File, error) { return f.file(f.FS.Create(name)) }

func (f *stuckFS) file(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return stuckFile{file, f}, nil
}

func (f stuckFile) Sync() error {
	if stuck := f.fs.stuck.Load(); stuck != nil {
		<-*stuck
	}
	return f.File.Sync()
}

// TestStaleWhileStalled checks that a node whose disk does not answer sends its subscribers to
// other nodes.
func TestStaleWhileStalled(t *testing.T) { simtest.Run(t, testStaleWhileStalled) }

func testStaleWhileStalled(t *testing.T) {
	disk := &stuckFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	stuck := make(chan struct{})
	disk.stuck.Store(&stuck)
	pub.Publish(2, 2, nil, []byte("lobby"), []byte("x"))
	time.Sleep(time.Second + ms) // A write may take one second.
	if !r.group.Status().Stalled {
		t.Error("the log has not stalled")
	}
	r.checkStale()
	if !r.Stale() {
		t.Error("the replica is not stale although its log is stalled")
	}
	arrived := r.await(t, "lobby", 2)
	close(stuck)
	told.next(t) // may come before the disk has answered
	if !receive(t, arrived) {
		t.Error("a message that was written when the disk answered again was not found")
	}
	until(t, "the replica is no longer stale when the disk answers", func() bool { return !r.Stale() })
}

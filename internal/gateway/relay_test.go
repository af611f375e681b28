package gateway

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/transport/fanout"
	"github.com/roomlog/roomlog/transport/wire"
)

// fakeCluster is a cluster with rooms in memory.
type fakeCluster struct {
	mu       sync.Mutex
	rooms    map[string][]client.Message // from seq 1 on
	removed  uint64                      // of all rooms, by retention
	redacted map[uint64]bool             // seqs in all rooms
	changed  chan struct{}               // closed and replaced at each change
	failure  error                       // of all subscriptions, once they have everything
	epoch    string                      // that this node knows
	alone    bool                        // this node has lost most of the others
	mute     bool                        // the leader does not answer
	asked    int                         // how often head was called
	fetches  int                         // how many subscriptions have begun
	cutAfter int                         // messages of a subscription before it fails; 0: it does not
}

func newFakeCluster() *fakeCluster {
	return &fakeCluster{rooms: map[string][]client.Message{}, changed: make(chan struct{}), epoch: "now"}
}

// change changes the cluster, and tells the subscriptions.
func (f *fakeCluster) change(by func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	by()
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeCluster) publish(room string, payloads ...string) {
	f.change(func() {
		for _, payload := range payloads {
			seq := uint64(len(f.rooms[room]) + 1)
			f.rooms[room] = append(f.rooms[room], client.Message{
				Room: room, Seq: seq, Time: time.Unix(0, int64(seq/3)), Publisher: fmt.Sprint("user ", seq%2), Payload: []byte(payload),
			})
		}
	})
}

func (f *fakeCluster) head(_ context.Context, room string) (client.RoomInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked++
	if f.mute {
		return client.RoomInfo{}, errors.New("no answer")
	}
	last := uint64(len(f.rooms[room]))
	return client.RoomInfo{First: min(f.removed, last) + 1, Last: last, Redactions: uint64(len(f.redacted))}, nil
}

func (f *fakeCluster) after(ctx context.Context, room, _ string, seq partition.Seq) iter.Seq2[client.Message, error] {
	return func(yield func(client.Message, error) bool) {
		time.Sleep(time.Millisecond) // until the first message comes
		next, cut := uint64(seq)+1, 0
		f.mu.Lock()
		f.fetches++
		cut = f.cutAfter
		f.mu.Unlock()
		for ctx.Err() == nil {
			f.mu.Lock()
			all, removed, changed, failure, redacted := f.rooms[room], f.removed, f.changed, f.failure, f.redacted[next]
			f.mu.Unlock()
			switch {
			case next <= removed && next <= uint64(len(all)):
				to := min(removed, uint64(len(all)))
				if !yield(client.Message{Room: room, Seq: to, Gap: &client.Gap{From: next, To: to}}, nil) {
					return
				}
				next = to + 1
			case next <= uint64(len(all)):
				m := all[next-1]
				if redacted {
					m = client.Message{Room: room, Seq: next, Gap: &client.Gap{From: next, To: next, Reason: client.ReasonRedacted}}
				}
				if !yield(m, nil) {
					return
				}
				next++
				if cut--; cut == 0 {
					yield(client.Message{}, errors.New("cut off"))
					return
				}
			case failure != nil:
				yield(client.Message{}, failure)
				return
			default:
				select {
				case <-changed:
				case <-ctx.Done():
				}
			}
		}
		yield(client.Message{}, ctx.Err())
	}
}

// inBubble runs a test of relays with a fake clock.
func inBubble(t *testing.T, test func(t *testing.T, f *fakeCluster, s *Relays)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster()
		s := newRelays(Config{
			Logger:     slog.New(slog.DiscardHandler),
			Partitions: 1,
			Leader:     func(int) (string, time.Duration) { return "n2", 0 },
			Redacted:   func(string) {},
			Epoch: func() string {
				f.mu.Lock()
				defer f.mu.Unlock()
				return f.epoch
			},
			Reach: func() bool {
				f.mu.Lock()
				defer f.mu.Unlock()
				return !f.alone
			},
		}, f)
		test(t, f, s)
		s.close()
	})
}

func open(t *testing.T, s *Relays, room string) *relay {
	t.Helper()
	r, err := s.Open(t.Context(), room)
	if err != nil {
		t.Fatal(err)
	}
	return r.(*relay)
}

// reads reads a relay as an event stream does, until it has a seq. It returns the payloads, and gaps as
// "1-3".
func reads(t *testing.T, r *relay, next, until partition.Seq) (got []string, err error) {
	t.Helper()
	woken := make(alarm, 1)
	w := r.Watch("", woken)
	defer w.Leave()
	for pause := time.Millisecond; next <= until; {
		batch, err := r.Read("", next, 100)
		switch {
		case err != nil:
			return got, err
		case batch.Gap != nil:
			got = append(got, fmt.Sprintf("%d-%d", batch.Gap.From, batch.Gap.To))
		case len(batch.Blocks) == 0 && next <= w.Head():
			time.Sleep(pause) // it is being fetched
			pause = min(2*pause, 64*time.Millisecond)
		case len(batch.Blocks) == 0 && w.Wait(next):
			<-woken
		}
		for _, b := range batch.Blocks {
			got = append(got, payloads(t, &b, next)...)
			next, pause = b.Last+1, time.Millisecond
		}
		next = batch.Next
	}
	return got, nil
}

// payloads returns those of a block, which must begin with seq next.
func payloads(t *testing.T, b *partition.Block, next partition.Seq) (all []string) {
	t.Helper()
	if b.Redacted {
		return []string{"-"}
	}
	d := wire.Deliver{First: uint64(b.First), Skip: uint64(b.Skip), Block: b.Data}
	err := d.Records(func(m wire.Record) bool {
		if m.Seq != uint64(next) || string(m.Publisher) != fmt.Sprint("user ", m.Seq%2) || b.Time != int64(m.Seq/3) {
			t.Errorf("seq %d of %q at %d, want seq %d", m.Seq, m.Publisher, b.Time, next)
		}
		next++
		all = append(all, string(m.Payload))
		return true
	})
	if err != nil || next != b.Last+1 {
		t.Errorf("the block ends with seq %d, %v, want %d", next-1, err, b.Last)
	}
	return all
}

func (p *pages) taken() (size, rooms int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes, len(p.all)
}

func numbers(from, to int) (all []string) {
	for i := from; i <= to; i++ {
		all = append(all, fmt.Sprint(i))
	}
	return all
}

func expect(t *testing.T, got []string, err error, want ...string) {
	t.Helper()
	if err != nil || strings.Join(got, " ") != strings.Join(want, " ") {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

// TestRelayKeepsOrder: every reader gets all messages from its place on, those from before the relay
// began too, and one subscription is enough for all of them.
func TestRelayKeepsOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", numbers(1, 20)...)
		r := open(t, s, "lobby")
		if first, last := r.Head("lobby"); first != 1 || last != 20 {
			t.Errorf("the room has %d to %d, want 1 to 20", first, last)
		}
		var readers sync.WaitGroup
		for from := range 40 {
			readers.Go(func() {
				got, err := reads(t, r, partition.Seq(from+1), 60)
				expect(t, got, err, numbers(from+1, 60)...)
			})
		}
		synctest.Wait()
		for i := 21; i <= 60; i++ {
			f.publish("lobby", fmt.Sprint(i))
			if i%7 == 0 {
				synctest.Wait()
			}
		}
		readers.Wait()
		synctest.Wait()
		before := f.fetches
		got, err := reads(t, r, 30, 60)
		expect(t, got, err, numbers(30, 60)...)
		synctest.Wait()
		if f.fetches != before {
			t.Error("messages that the relay has were fetched again")
		}
	})
}

// TestDelays: readers of a relay count as those of a replica do, and one that takes nothing is late.
func TestDelays(t *testing.T) { simtest.Run(t, testDelays) }

func testDelays(t *testing.T) {
	f, now := newFakeCluster(), time.Now()
	s := &Relays{ // without tidy, because the test passes its own times
		cfg: Config{
			Logger: slog.New(slog.DiscardHandler), Partitions: 1, Epoch: func() string { return "now" },
			Leader: func(int) (string, time.Duration) { return "n2", 0 }, Metrics: partition.NewMetrics(),
		},
		cluster: f, pages: pages{all: map[*relay][]*page{}}, all: map[string]*relay{}, delays: map[int]*delays{},
	}
	s.ctx, s.cancel = context.WithCancel(t.Context())
	defer s.close()
	r := open(t, s, "lobby")
	publish := func(seq uint64) {
		f.change(func() {
			f.rooms["lobby"] = append(f.rooms["lobby"], client.Message{Room: "lobby", Seq: seq, Time: now.Add(-time.Second)})
		})
		if !r.Await(t.Context(), "", partition.Seq(seq)) {
			t.Fatal("the message does not come")
		}
	}
	quick, stuck := &place{next: 1}, &place{next: 2}
	reads := r.Watch("", quick)
	defer reads.Leave()
	publish(1)
	reads.Delivered(now.Add(10*time.Millisecond), r.Newest("", 1, 1<<20))
	quick.next = 2
	s.lookAtDelays(now.Add(time.Second))
	all := s.Delays(now.Add(time.Second))
	if len(all) != 1 || all[0].Leader != "n2" || all[0].Readers != 1 || all[0].Backlog != 0 ||
		all[0].P99 < time.Second || all[0].P99 > 1300*time.Millisecond || all[0].Stages[drift.Write].Count != 1 || all[0].Stages[drift.Write].P99 > 20*time.Millisecond {
		t.Errorf("with a reader that had a message after 1010 ms, at most 10 of them here: %+v", all)
	}

	if got := valuesOf(t, s.cfg.Metrics, "roomlog_subscriptions", "roomlog_messages_delivered_total", "roomlog_drift_seconds"); !slices.Equal(got, []float64{1, 1, 1}) {
		t.Errorf("the metrics tell of %v readers, messages and blocks, want one each", got)
	}

	defer r.Watch("", stuck).Leave()
	publish(2)
	quick.next = 3
	for i := range 12 {
		s.lookAtDelays(now.Add(time.Duration(i) * time.Second))
	}
	all = s.Delays(now.Add(11 * time.Second))
	if len(all) != 1 || all[0].Readers != 2 || all[0].Backlog != 12*time.Second || all[0].InObjective || all[0].Cause != "write" {
		t.Errorf("with a reader that takes nothing for 11 s: %+v", all)
	}
	rooms, cursors := s.Worst(now.Add(11*time.Second), 10)
	if len(rooms) != 1 || rooms[0].Room != "lobby" || rooms[0].Subscribers != 2 || rooms[0].Last != 2 || rooms[0].Drift < 11*time.Second || rooms[0].Backlog != 12*time.Second ||
		len(cursors) != 1 || cursors[0].Next != 2 || cursors[0].Behind != 1 || cursors[0].Age != 12*time.Second {
		t.Errorf("the worst room and reader are %+v and %+v", rooms, cursors)
	}
	r.end()
	s.leave(r)
	s.lookAtDelays(now)
	if all = s.Delays(now); len(all) > 0 {
		t.Errorf("without relays: %+v", all)
	}
}

// valuesOf returns the values of metrics without labels; of a histogram its count.
func valuesOf(t *testing.T, m *partition.Metrics, names ...string) (values []float64) {
	t.Helper()
	r := prometheus.NewRegistry()
	r.MustRegister(m.Collectors()...)
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		for _, f := range families {
			if f.GetName() == name {
				one := f.Metric[0]
				values = append(values, one.GetGauge().GetValue()+one.GetCounter().GetValue()+float64(one.GetHistogram().GetSampleCount()))
			}
		}
	}
	return values
}

// place is a reader's cursor.
type place struct{ next partition.Seq }

func (p *place) Next() partition.Seq { return p.next }
func (p *place) Name() string        { return "" }
func (p *place) Wake()               {}

// TestRelayTellsGaps: readers learn what retention has removed, whether that happened before they came
// or while the relay had no node to read from.
func TestRelayTellsGaps(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", numbers(1, 10)...)
		r := open(t, s, "lobby")
		f.publish("lobby", "11", "12")
		f.change(func() { f.removed = 4 })
		got, err := reads(t, r, 2, 12)
		expect(t, got, err, append([]string{"2-4"}, numbers(5, 12)...)...)

		f.change(func() { f.removed = 11 })
		time.Sleep(2 * firstLife)
		if first, last := open(t, s, "lobby").Head("lobby"); first != 12 || last != 12 {
			t.Errorf("after a while the room has %d to %d, want 12 to 12", first, last)
		}
		got, err = reads(t, r, 11, 12)
		expect(t, got, err, "11-11", "12")

		f.change(func() {
			f.rooms["lobby"] = append(f.rooms["lobby"], f.rooms["lobby"][:3]...) // 13 to 15, never seen
			f.removed = 15
		})
		f.publish("lobby", "16")
		synctest.Wait()
		got, err = reads(t, r, 12, 16)
		expect(t, got, err, "12-15", "16")
	})
}

// TestRelayForgetsRedactedMessages: readers that come later get a gap, whether the relay had the message
// in memory, or as an older one that it had fetched, or gets it only now.
func TestRelayForgetsRedactedMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", numbers(1, 5)...)
		r := open(t, s, "lobby")
		f.publish("lobby", numbers(6, 9)...)
		got, err := reads(t, r, 1, 9)
		expect(t, got, err, numbers(1, 9)...)
		want := numbers(1, 9)
		for _, seq := range []uint64{8, 3} {
			f.change(func() {
				redacted := map[uint64]bool{seq: true}
				maps.Copy(redacted, f.redacted)
				f.redacted = redacted
			})
			want[seq-1] = "-"
			time.Sleep(2 * firstLife)
			r = open(t, s, "lobby")
			got, err = reads(t, r, 1, 9)
			expect(t, got, err, want...)
		}
		f.publish("lobby", "10")
		synctest.Wait()
		before := f.fetches
		got, err = reads(t, r, 10, 10)
		if expect(t, got, err, "10"); f.fetches != before {
			t.Error("a message that came after the redaction is not kept")
		}

		r.compare(client.RoomInfo{Redactions: 99, Last: 12}, time.Now()) // 11 and 12 are still on their way, as they were
		f.publish("lobby", "11", "12", "13", "14", "15")
		synctest.Wait()
		if r.Newest("", 11, 1) != nil || r.Newest("", 15, 1) == nil {
			t.Error("messages are kept that may have been redacted, or others are not")
		}
	})
}

// TestReadersShareOldMessages: a crowd that comes back fetches what it has missed once. If that fails,
// the next attempt goes on.
func TestReadersShareOldMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", numbers(1, 500)...)
		r := open(t, s, "lobby")
		synctest.Wait()
		f.change(func() { f.cutAfter = 200 })
		var crowd sync.WaitGroup
		for range 100 {
			crowd.Go(func() {
				got, err := reads(t, r, 101, 500)
				expect(t, got, err, numbers(101, 500)...)
			})
		}
		crowd.Wait()
		synctest.Wait()
		if f.fetches != 1+2 {
			t.Errorf("%d subscriptions, want that of the relay and 2 with 200 messages each", f.fetches)
		}
		time.Sleep(2 * tidyEvery)
		synctest.Wait()
		if size, rooms := s.pages.taken(); size != 0 || rooms != 0 {
			t.Errorf("pages of %d rooms that nobody needs still take %d bytes", rooms, size)
		}
	})
}

// TestSlowClientGetsOldMessages: while a busy room fills its line, a client has time for another room only now and
// then. Older messages of that one must still be there when its turn comes, unless they have been redacted.
func TestSlowClientGetsOldMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("score", numbers(1, 3)...)
		r := open(t, s, "score")
		w := r.Watch("", behind{})
		defer w.Leave()
		const turn = 2500 * time.Millisecond
		time.Sleep(lateCopies)
		synctest.Wait()
		look := func(what string, want partition.Seq) {
			t.Helper()
			batch, err := r.Read("", 1, 100)
			if err != nil || batch.Next != want {
				t.Errorf("%s: the client may go on with seq %d, %v, want %d", what, batch.Next, err, want)
			}
			time.Sleep(turn)
		}
		look("before anything was fetched", 1)
		for range 3 {
			look("at its turn", 4)
		}
		f.change(func() { f.redacted = map[uint64]bool{2: true} })
		time.Sleep(turn)
		look("after a redaction", 1)
	})
}

// TestRelayEndsWithoutReaders: it lasts as long as somebody reads, and 30 s more.
func TestRelayEndsWithoutReaders(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", "1")
		r := open(t, s, "lobby")
		w := r.Watch("lobby", make(alarm, 1))
		f.publish("lobby", "2")
		time.Sleep(10 * idleTime)
		if open(t, s, "lobby") != r || s.rooms() != 1 || s.bytes() == 0 {
			t.Errorf("the relay of a silent reader has ended: %d relays with %d bytes", s.rooms(), s.bytes())
		}
		w.Leave()
		time.Sleep(idleTime - time.Second)
		if r.hasEnded() {
			t.Errorf("the relay has ended less than %v after its last reader", idleTime)
		}
		time.Sleep(3 * time.Second)
		synctest.Wait()
		if !r.hasEnded() || s.rooms() > 0 || s.bytes() != 0 {
			t.Errorf("%v after the last reader: ended %v, %d relays with %d bytes", idleTime, r.hasEnded(), s.rooms(), s.bytes())
		}
		if again := open(t, s, "lobby"); again == r {
			t.Error("a new reader got the old relay")
		}
	})
}

// TestReadersLeaveALostRelay: they come back and are told what has happened.
func TestReadersLeaveALostRelay(t *testing.T) {
	for name, lose := range map[string]func(f *fakeCluster){
		"the cluster was restored":      func(f *fakeCluster) { f.failure = &client.RestoredError{Room: "lobby"} },
		"this node knows another epoch": func(f *fakeCluster) { f.epoch = "later" },
		"this node is alone":            func(f *fakeCluster) { f.alone, f.mute = true, true },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
				f.publish("lobby", "1", "2")
				r := open(t, s, "lobby")
				synctest.Wait()
				time.AfterFunc(time.Minute, func() {
					f.change(func() { lose(f) })
					s.join("lobby") // as the next reader does
				})
				got, err := reads(t, r, 1, 3)
				if !errors.Is(err, fanout.ErrLost) || !fanout.IsElsewhere(err) {
					t.Errorf("got %q, %v, want %v", got, err, fanout.ErrLost)
				}
				if r.Await(t.Context(), "lobby", 3) {
					t.Error("Await has seen a message that never came")
				}
			})
		})
	}
}

// TestRelayOutlivesHalfTheCluster: a room whose leader still answers can be read, however many others are gone.
func TestRelayOutlivesHalfTheCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		f.publish("lobby", "1")
		r := open(t, s, "lobby")
		f.change(func() { f.alone = true })
		time.AfterFunc(time.Minute, func() { f.publish("lobby", "2") })
		got, err := reads(t, r, 1, 2)
		expect(t, got, err, "1", "2")
	})
}

// TestRelaysAreBounded: neither many rooms, nor large ones, nor readers that are behind in many rooms
// take more than the limits.
func TestRelaysAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
		const rooms = 52
		large := strings.Repeat("x", 1_000_000)
		most := int64(0)
		for i := range rooms {
			name := fmt.Sprint("large ", i)
			open(t, s, name)
			f.publish(name, large)
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
			if most = max(most, s.newest.Load()); most > maxNewest {
				t.Fatalf("after %d messages of 1 MB the newest take %d bytes", i+1, most)
			}
		}
		if most < maxNewest/2 {
			t.Errorf("the relays never keep more than %d bytes", most)
		}
		var readers sync.WaitGroup
		for room := range rooms {
			readers.Go(func() {
				got, err := reads(t, open(t, s, fmt.Sprint("large ", room)), 1, 1)
				if len(got) != 1 || err != nil {
					t.Errorf("got %d messages, %v", len(got), err)
				}
			})
		}
		readers.Wait()
		synctest.Wait()
		if size, _ := s.pages.taken(); size > maxPages {
			t.Errorf("pages take %d bytes", size)
		}
		time.Sleep(2 * idleTime)
		s.mu.Lock()
		for i := range maxRooms {
			s.all[fmt.Sprint(i)] = newRelay(s, fmt.Sprint(i), "now")
		}
		s.mu.Unlock()
		if _, err := s.Open(t.Context(), "one more"); !errors.Is(err, errTooManyRooms) {
			t.Errorf("%v, want %v", err, errTooManyRooms)
		}
		time.Sleep(2 * briefTime)
		open(t, s, "one more") // in the place of one without readers
	})
}

// lagging is a cluster whose followers apply redactions late, or whose leader is gone.
type lagging struct {
	*fakeCluster
	late, down atomic.Bool
}

func (l *lagging) head(ctx context.Context, room string) (client.RoomInfo, error) {
	if l.down.Load() {
		return client.RoomInfo{}, errors.New("no leader")
	}
	return l.fakeCluster.head(ctx, room)
}

func (l *lagging) after(ctx context.Context, room, epoch string, seq partition.Seq) iter.Seq2[client.Message, error] {
	return func(yield func(client.Message, error) bool) {
		late := l.late.Load()
		for m, err := range l.fakeCluster.after(ctx, room, epoch, seq) {
			if late && m.Gap != nil {
				m = l.rooms[room][m.Seq-1]
			}
			if !yield(m, err) {
				return
			}
		}
	}
}

// TestNoReaderGetsOldCopies: neither one who has been there for long and is behind, nor a new one while there is
// no leader, nor one who comes after the copy of a late follower was fetched.
func TestNoReaderGetsOldCopies(t *testing.T) {
	for name, redacted := range map[string]func(t *testing.T, l *lagging, s *Relays){
		"a reader who is behind": func(*testing.T, *lagging, *Relays) {},
		"no leader":              func(_ *testing.T, l *lagging, _ *Relays) { l.down.Store(true) },
		"a late follower": func(t *testing.T, l *lagging, s *Relays) {
			l.late.Store(true)
			time.Sleep(firstLife)
			if _, err := reads(t, open(t, s, "lobby"), 1, 3); err != nil {
				t.Fatal(err)
			}
			l.late.Store(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fakeCluster, s *Relays) {
				l := &lagging{fakeCluster: f}
				s.cluster = l
				f.publish("lobby", "1")
				r := open(t, s, "lobby")
				w := r.Watch("", behind{}) // it keeps the relay
				defer w.Leave()
				f.publish("lobby", "2", "3")
				time.Sleep(10 * time.Millisecond)
				f.change(func() { f.redacted = map[uint64]bool{2: true} })
				redacted(t, l, s)
				if time.Sleep(3 * time.Second); name != "a reader who is behind" {
					r = open(t, s, "lobby")
				}
				got, err := reads(t, r, 1, 3)
				expect(t, got, err, "1", "-", "3")
			})
		})
	}
}

// behind is a reader that takes nothing.
type behind struct{}

func (behind) Next() partition.Seq { return 1 }
func (behind) Name() string        { return "" }
func (behind) Wake()               {}

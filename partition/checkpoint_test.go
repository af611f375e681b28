package partition

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

// until waits until ok returns true, at most a minute.
func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out while waiting for this: %s", what)
		}
	}
}

// checkpoint makes a checkpoint and waits for its snapshot.
func (r *replica) checkpoint(t *testing.T) raftlog.Index {
	t.Helper()
	r.mu.RLock()
	last := r.mu.machine.chunks.last()
	r.mu.RUnlock()
	out, err := r.group.Propose(encodeCheckpoint(time.Now().UnixNano(), last)).Wait(deadline(t))
	if err != nil || !out.(Outcome).Checkpoint {
		t.Fatalf("%+v, %v", out, err)
	}
	index := r.Status().Checkpoint
	until(t, "the checkpoint is durable", func() bool {
		r.mu.RLock()
		defer r.mu.RUnlock()
		return r.mu.machine.view == nil && slices.Contains(r.group.Snapshots(), index)
	})
	return index
}

func (r *replica) trim(t *testing.T, floor raftlog.Index, prefixes ...prefixFloor) {
	t.Helper()
	out, err := r.group.Propose(encodeTrim(time.Now().UnixNano(), floor, prefixes)).Wait(deadline(t))
	if err != nil || !out.(Outcome).Trimmed {
		t.Fatalf("%+v, %v", out, err)
	}
}

func (r *replica) roomFiles(t *testing.T) (names []string) {
	t.Helper()
	names, err := vfs.OS.List(r.index.dir)
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// publishAll publishes a message for each counter of the range, in turn to the rooms a, b and c.
func publishAll(t *testing.T, pub *Publisher, told *events, from, to Counter) {
	t.Helper()
	for c := from; c <= to; c++ {
		send(t, pub, told, c, string(rune('a'+c%3)))
	}
}

// TestCheckpointLife checks that messages before a checkpoint are read from the log with the
// checkpoint's index file, also after a restart from the newest snapshot.
func TestCheckpointLife(t *testing.T) { simtest.Run(t, testCheckpointLife) }

func testCheckpointLife(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1, Group: raftlog.Config{RingBytes: 1}})
	pub, told := r.session(t, "anna")
	var checkpoints []raftlog.Index
	for i := range Counter(4) {
		publishAll(t, pub, told, 1+10*i, 10+10*i)
		if i < 3 {
			checkpoints = append(checkpoints, r.checkpoint(t))
		}
	}
	want := r.checkRooms(t)
	if len(want) != 3 || len(want["a"])+len(want["b"])+len(want["c"]) != 40 {
		t.Fatalf("%v, want 40 messages in 3 rooms", want)
	}
	st := r.Status()
	if st.Chunks != 3 || st.Messages != 40 || st.Floor != 0 || st.Checkpoint != checkpoints[2] || len(r.roomFiles(t)) != 3 {
		t.Errorf("%+v", st)
	}
	r.reopen(t)
	if got := r.checkRooms(t); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("rooms after a restart:\n%v\nbefore:\n%v", got, want)
	}
	// A tick may have been applied in between.
	if now := r.Status(); now.HashIndex == st.HashIndex && now.Hash != st.Hash {
		t.Errorf("hash after a restart: %x, before: %x", now.Hash, st.Hash)
	}
	r.mu.RLock()
	spans := len(r.mu.machine.rooms["a"].spans)
	r.mu.RUnlock()
	if spans != 3 {
		t.Errorf("room a has %d spans, want 3", spans)
	}
	back := newEvents()
	if acks := send(t, r.Attach(sessionID("anna"), back), back, 40, "b"); !acks[0].Duplicate {
		t.Errorf("the ack of a retry after the restart is not marked as a duplicate: %+v", acks)
	}
	for i, at := range []Seq{2, 5, 9} {
		m := r.messageTime(t, "a", at)
		if _, _, got, err := r.SeqAt(deadline(t), "a", m); err != nil || got > at || r.messageTime(t, "a", got) != m {
			t.Errorf("SeqAt %d: for the time of seq %d got seq %d, %v", i, at, got, err)
		}
	}
}

func (r *replica) messageTime(t *testing.T, room string, seq Seq) int64 {
	t.Helper()
	batch, err := r.Read(room, seq, 1)
	if err != nil || len(batch.Blocks) == 0 {
		t.Fatalf("%+v, %v", batch, err)
	}
	return batch.Blocks[0].Time
}

// TestTrimLife checks that trimmed messages are reported as a gap and leave the disk.
func TestTrimLife(t *testing.T) { simtest.Run(t, testTrimLife) }

func testTrimLife(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1, Group: raftlog.Config{RingBytes: 1}})
	pub, told := r.session(t, "anna")
	publishAll(t, pub, told, 1, 9)
	first := r.checkpoint(t)
	publishAll(t, pub, told, 10, 18)
	second := r.checkpoint(t)
	publishAll(t, pub, told, 19, 21)
	r.trim(t, first, prefixFloor{prefix: "b", index: second})
	check := func() {
		t.Helper()
		for room, head := range map[string]Seq{"a": 4, "b": 7, "c": 4} {
			batch, err := r.Read(room, 1, 1000)
			if err != nil || batch.Gap == nil || *batch.Gap != (Gap{1, head - 1}) || batch.Next != head {
				t.Errorf("room %s: %+v, %v", room, batch, err)
			}
			if got := r.readAll(t, room, head, 1); Seq(len(got)) != 8-head || got[0].seq != head {
				t.Errorf("room %s has the messages %v", room, got)
			}
			if at, last := r.Head(room); at != head || last != 7 || r.Room(room).First != head {
				t.Errorf("room %s: Head = %d, %d", room, at, last)
			}
			if _, _, at, err := r.SeqAt(deadline(t), room, 0); err != nil || at != head {
				t.Errorf("room %s: the first seq by time is %d, %v", room, at, err)
			}
		}
		until(t, "trimmed files and snapshots are removed", func() bool {
			return len(r.roomFiles(t)) == 1 && slices.Equal(r.group.Snapshots(), []raftlog.Index{first, second})
		})
	}
	check()
	r.reopen(t)
	check()
	r.trim(t, second)
	until(t, "all files are removed", func() bool { return len(r.roomFiles(t)) == 0 && len(r.group.Snapshots()) == 1 })
	r.reopen(t)
	for _, room := range []string{"a", "b", "c"} {
		if got := r.readAll(t, room, 7, 1000); len(got) != 1 {
			t.Errorf("room %s has the messages %v, want one", room, got)
		}
	}
}

// TestRoomFileLost checks that an index file that is missing or damaged is rebuilt, at the start or
// when a room is read.
func TestRoomFileLost(t *testing.T) { simtest.Run(t, testRoomFileLost) }

func testRoomFileLost(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1, Group: raftlog.Config{RingBytes: 1}})
	pub, told := r.session(t, "anna")
	publishAll(t, pub, told, 1, 9)
	first := r.checkpoint(t)
	publishAll(t, pub, told, 10, 18)
	second := r.checkpoint(t)
	want := r.checkRooms(t)
	var whole [][]byte
	paths := []string{r.index.path(first), r.index.path(second)}
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		whole = append(whole, data)
	}
	back := func(when string) {
		t.Helper()
		for i, path := range paths {
			until(t, "the file is rebuilt", func() bool { data, _ := os.ReadFile(path); return bytes.Equal(data, whole[i]) })
		}
		if got := r.followAll(t); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s:\n%v\nwant\n%v", when, got, want)
		}
	}
	r.close(t)
	os.Remove(paths[0])
	os.WriteFile(paths[1], whole[1][:len(whole[1])-1], 0o600)
	r.open(t)
	back("rebuilt at start")
	r.index.forget(first)
	r.index.forget(second)
	os.WriteFile(paths[0], flip(whole[0], roomFileHeader+10), 0o600)
	os.Remove(paths[1])
	if got := r.followAll(t); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("while the files are rebuilt:\n%v\nwant\n%v", got, want)
	}
	back("rebuilt when read")
}

// TestAllRoomFilesLost: a restored replica has no index files. One pass over the log writes all of them, with the same
// content as before.
func TestAllRoomFilesLost(t *testing.T) { simtest.Run(t, testAllRoomFilesLost) }

func testAllRoomFilesLost(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	want, last := map[string][]byte{}, []raftlog.Index{0}
	for i := range Counter(4) {
		publishAll(t, pub, told, 9*i+1, 9*i+9)
		last = append(last, r.checkpoint(t))
		data, err := os.ReadFile(r.index.path(last[i+1]))
		if err != nil {
			t.Fatal(err)
		}
		want[r.index.path(last[i+1])] = data
	}
	if err := r.group.DropSnapshots(r.group.Snapshots()); err != nil {
		t.Fatal(err)
	}
	for path := range want {
		os.Remove(path)
	}
	if err := r.rebuildIndex(t.Context(), last[3], last[4]); err != nil {
		t.Fatal(err)
	}
	for i, to := range last[1:] {
		path := r.index.path(to)
		if data, err := os.ReadFile(path); last[i] >= r.group.Snapshots()[0] && !bytes.Equal(data, want[path]) {
			t.Errorf("the file of chunk %d has %d bytes, want %d, %v", i, len(data), len(want[path]), err)
		}
	}
}

// followAll reads all rooms. It waits when the log or an index file is not ready yet.
func (r *replica) followAll(t *testing.T) map[string][]got {
	t.Helper()
	rooms := map[string][]got{}
	for _, st := range r.Rooms() {
		for next := Seq(1); next <= st.Last; {
			batch, err := r.Read(st.Room, next, 100)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range batch.Blocks {
				records, err := readBlock(b)
				if err != nil {
					t.Fatal(err)
				}
				rooms[st.Room] = append(rooms[st.Room], records...)
			}
			if next = batch.Next; next <= st.Last && !r.more(deadline(t), st.Room, batch) {
				t.Fatalf("room %s ends before seq %d", st.Room, next)
			}
		}
	}
	return rooms
}

// TestCheckpointsInOneBatch applies several checkpoints in one batch. Apply does not return between
// them, and the log takes no snapshot before it has returned.
func TestCheckpointsInOneBatch(t *testing.T) { simtest.Run(t, testCheckpointsInOneBatch) }

func testCheckpointsInOneBatch(t *testing.T) {
	r := openReplica(t, Config{})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	index := r.mu.machine.index + 1000
	var entries []raftlog.Entry
	previous := raftlog.Index(0)
	for i := range raftlog.Index(5) {
		at := index + 2*i
		entries = append(entries,
			raftlog.Entry{Index: at, Data: packed(1, sent{session: "anna", counter: Counter(i) + 2, floor: 1, room: "lobby", payload: "x"})},
			raftlog.Entry{Index: at + 1, Data: encodeCheckpoint(1, previous)})
		previous = at + 1
	}
	done := make(chan []any)
	go func() { done <- (&applier{p: r.Partition}).Apply(entries) }()
	for i, result := range receive(t, done) {
		if out, ok := result.(Outcome); !ok || out.Checkpoint != (i%2 == 1) {
			t.Errorf("entry %d: %+v", i, result)
		}
	}
	until(t, "the views are settled", func() bool {
		r.mu.RLock()
		defer r.mu.RUnlock()
		// No later checkpoint forces the last view to settle, and Apply of its entry has
		// not returned.
		return len(r.mu.machine.rooms["lobby"].spans) >= 4
	})
	if len(r.group.Snapshots()) != 0 || len(r.fatal) != 0 {
		t.Errorf("snapshots %v were made of entries that the log does not have, and %d fatal errors reported", r.group.Snapshots(), len(r.fatal))
	}
}

// TestReadersDoNotWaitForACheckpoint checks a batch in which Apply must wait until the view of the
// previous checkpoint is written. Subscribers get the messages of earlier entries in the meantime.
func TestReadersDoNotWaitForACheckpoint(t *testing.T) {
	simtest.Run(t, testReadersDoNotWaitForACheckpoint)
}

func testReadersDoNotWaitForACheckpoint(t *testing.T) {
	disk := &hookFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	written := make(chan struct{})
	write := sync.OnceFunc(func() { close(written) })
	defer write()
	disk.set(func(name string) error {
		if strings.Contains(name, ".rooms") {
			<-written
		}
		return nil
	})
	index, apply := r.mu.machine.index+1000, &applier{p: r.Partition}
	apply.Apply([]raftlog.Entry{{Index: index, Data: encodeCheckpoint(1, 0)}})

	c := newWokenCursor()
	w := r.Watch("lobby", c)
	defer w.Leave()
	w.Wait(2)
	done := make(chan []any)
	go func() {
		done <- apply.Apply([]raftlog.Entry{
			{Index: index + 1, Data: packed(1, sent{session: "anna", counter: 2, floor: 1, room: "lobby", payload: "x"})},
			{Index: index + 2, Data: encodeCheckpoint(1, index)},
		})
	}()
	receive(t, c.woken)
	w.Delivered(time.Now(), r.Newest("lobby", 2, 1))
	if st := r.drift.Summary(time.Now(), false).Stages[drift.Write]; st.Count != 1 || st.Max > 0 {
		t.Errorf("the message was readable for %v, and %d deliveries were counted", st.Max, st.Count)
	}
	select {
	case <-done:
		t.Error("Apply did not wait for the view of the first checkpoint")
	default:
	}
	write()
	if results := receive(t, done); len(results) != 2 || !results[1].(Outcome).Checkpoint {
		t.Errorf("%+v", results)
	}
}

// hookFS calls hook before it creates a file.
type hookFS struct {
	vfs.FS
	mu   sync.Mutex
	hook func(name string) error
}

func (f *hookFS) set(hook func(name string) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hook = hook
}

func (f *hookFS) Create(name string) (vfs.File, error) {
	f.mu.Lock()
	hook := f.hook
	f.mu.Unlock()
	if hook != nil {
		if err := hook(name); err != nil {
			return nil, &fs.PathError{Op: "create", Path: name, Err: err}
		}
	}
	return f.FS.Create(name)
}

// TestCheckpointFails checks that a node that cannot write a checkpoint stops, and applies nothing
// after it.
func TestCheckpointFails(t *testing.T) { simtest.Run(t, testCheckpointFails) }

func testCheckpointFails(t *testing.T) {
	disk := &hookFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	disk.set(func(name string) error {
		if strings.Contains(name, ".rooms") {
			return io.ErrShortWrite
		}
		return nil
	})
	if _, err := r.group.Propose(encodeCheckpoint(1, 0)).Wait(deadline(t)); err != nil {
		t.Fatal(err)
	}
	if err := receive(t, r.fatal); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("the node stopped because of %v, want io.ErrShortWrite", err)
	}
	publishTo(pub, 2)
	if ev, ok := told.next(t).(Refusal); !ok || !ev.Maybe {
		t.Errorf("a publish after the failed checkpoint: %+v, want a refusal with Maybe", ev)
	}
	disk.set(nil)
	r.reopen(t)
	until(t, "the checkpoint is written after the restart", func() bool { return len(r.group.Snapshots()) == 1 })
	until(t, "the message is applied", func() bool { return len(r.readAll(t, "lobby", 1, 1000))+len(r.readAll(t, "r", 1, 1000)) == 2 })
}

// TestCheckpointWaitsForDiskSpace: a full disk ends no node. The checkpoint is written when there is room again.
func TestCheckpointWaitsForDiskSpace(t *testing.T) {
	for _, file := range []string{".rooms", ".snap"} {
		t.Run(file, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				disk := &hookFS{FS: crashfs.NoSync}
				r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
				pub, told := r.session(t, "anna")
				send(t, pub, told, 1, "lobby")
				full := make(chan struct{}, 99)
				disk.set(func(name string) error {
					if strings.Contains(name, file) {
						full <- struct{}{}
						return syscall.ENOSPC
					}
					return nil
				})
				if _, err := r.group.Propose(encodeCheckpoint(1, 0)).Wait(deadline(t)); err != nil {
					t.Fatal(err)
				}
				receive(t, full)
				receive(t, full)
				send(t, pub, told, 2, "lobby")
				disk.set(nil)
				until(t, "the checkpoint is written", func() bool { return len(r.group.Snapshots()) == 1 })
				if len(r.fatal) > 0 {
					t.Errorf("the node stopped: %v", <-r.fatal)
				}
			})
		})
	}
}

// TestCloseDuringCheckpoint calls Close while a checkpoint is being written and Apply waits for it.
// The node stops without an error, and writes the checkpoint after the next start.
func TestCloseDuringCheckpoint(t *testing.T) { simtest.Run(t, testCloseDuringCheckpoint) }

func testCloseDuringCheckpoint(t *testing.T) {
	disk := &hookFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	began, goOn := make(chan struct{}, 9), make(chan struct{})
	disk.set(func(name string) error {
		if strings.Contains(name, ".rooms") {
			began <- struct{}{}
			<-goOn
		}
		return nil
	})
	first, err := r.group.Propose(encodeCheckpoint(1, 0)).Wait(deadline(t))
	if err != nil || !first.(Outcome).Checkpoint {
		t.Fatal(first, err)
	}
	receive(t, began)
	r.group.Propose(encodeCheckpoint(2, r.Status().Checkpoint))
	if batch, err := r.Read("lobby", 1, 100); err != nil || len(batch.Blocks) != 1 {
		t.Errorf("a checkpoint delays a read: %+v, %v", batch, err)
	}
	p, closed := r.Partition, make(chan struct{})
	go func() { r.close(t); close(closed) }()
	<-p.ctx.Done()
	close(goOn)
	receive(t, closed)
	if len(r.fatal) > 0 {
		t.Errorf("the node reported an error: %v", <-r.fatal)
	}
	r.open(t)
	until(t, "the checkpoints are written after the restart", func() bool { return len(r.group.Snapshots()) >= 1 })
	if got := r.readAll(t, "lobby", 1, 1000); len(got) != 1 {
		t.Errorf("%v, want one message", got)
	}
}

// TestRestoreLive checks that a snapshot replaces the whole state, even while a checkpoint is being
// written, and wakes waiting cursors.
func TestRestoreLive(t *testing.T) { simtest.Run(t, testRestoreLive) }

func testRestoreLive(t *testing.T) {
	disk := &hookFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	publishAll(t, pub, told, 1, 9)
	index := r.checkpoint(t)
	hash := r.Status().Hash
	publishAll(t, pub, told, 10, 12)
	began, goOn := make(chan struct{}, 9), make(chan struct{})
	disk.set(func(name string) error {
		if strings.Contains(name, ".rooms") {
			began <- struct{}{}
			<-goOn
		}
		return nil
	})
	if _, err := r.group.Propose(encodeCheckpoint(1, index)).Wait(deadline(t)); err != nil {
		t.Fatal(err)
	}
	receive(t, began)
	waiting := newWokenCursor()
	watch := r.Watch("nowhere", waiting)
	if !watch.Wait(1) {
		t.Fatal("a cursor did not wait for the first message")
	}
	body, err := r.group.OpenSnapshot(index)
	if err != nil {
		t.Fatal(err)
	}
	restored := make(chan error)
	r.mu.RLock()
	writing := r.mu.job
	r.mu.RUnlock()
	go func() { restored <- (&applier{p: r.Partition}).Restore(index, body) }()
	receive(t, writing.ctx.Done()) // Restore has canceled the writing
	close(goOn)
	if err := receive(t, restored); err != nil {
		t.Fatal(err)
	}
	receive(t, waiting.woken)
	watch.Leave()
	if st := r.Status(); st.Hash != hash || st.HashIndex != index || st.Sessions != 1 || len(r.fatal) > 0 {
		t.Errorf("%+v", st)
	}
	for _, room := range []string{"a", "b", "c"} {
		if got := r.readAll(t, room, 1, 1); len(got) != 3 {
			t.Errorf("room %s: %v", room, got)
		}
	}
	(&applier{p: r.Partition}).Apply([]raftlog.Entry{{
		Index: index + 1000, Data: packed(1, sent{session: "anna", counter: 10, floor: 9, room: "b", payload: "another"}),
	}})
	if got := r.readAll(t, "b", 4, 1000); len(got) != 1 || got[0].payload != "another" {
		t.Errorf("after the restored state got another message: %v", got)
	}
	hash = r.Status().Hash
	if err := (&applier{p: r.Partition}).Restore(index, strings.NewReader("?")); err == nil || r.Status().Hash != hash {
		t.Errorf("Restore of an invalid snapshot: %v, or it changed the state", err)
	}
}

// TestRetain checks that the leader proposes what retention requires. Readers that follow the room
// in the meantime get every message, or a gap in its place.
func TestRetain(t *testing.T) { simtest.Run(t, testRetain) }

func testRetain(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 500, Retention: Retention{Messages: 64}, Group: raftlog.Config{RingBytes: 1000}})
	const all = 600
	errs := make(chan error, 10)
	var running sync.WaitGroup
	stop := make(chan struct{})
	running.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
				r.retainAfter(0, false)
			}
		}
	})
	var readers sync.WaitGroup
	ctx := deadline(t)
	for i := range 3 {
		readers.Go(func() {
			for next := Seq(1); next <= all; {
				batch, err := r.Read("lobby", next, 1+100*i)
				if err != nil {
					errs <- err
					return
				}
				if batch.Gap != nil {
					if batch.Gap.From != next || batch.Gap.To < next || batch.Next != batch.Gap.To+1 {
						errs <- fmt.Errorf("at %d: %+v", next, batch.Gap)
						return
					}
				} else if err := checkLobby(batch.Blocks, next); err != nil {
					errs <- err
					return
				}
				next = batch.Next
				if !r.more(ctx, "lobby", batch) {
					errs <- fmt.Errorf("reader %d was not woken for seq %d", i, next)
					return
				}
				if i == 2 && next%50 == 0 { // a slow reader, which trimming overtakes
					time.Sleep(2 * time.Millisecond)
				}
			}
		})
	}
	pub, told := r.session(t, "anna")
	for c := Counter(1); c <= all; c++ {
		send(t, pub, told, c, "lobby")
		time.Sleep(ms / 4) // Every fourth message coincides with a check of the retention.
	}
	until(t, "the log is trimmed", func() bool { st := r.Status(); return st.Floor > 0 && !r.writing() })
	// What is left depends on how fast chunks were closed.
	until(t, "no more can be trimmed", func() bool {
		r.mu.RLock()
		defer r.mu.RUnlock()
		_, _, news := r.cfg.Retention.floors(&r.mu.machine.chunks, 0)
		return !news
	})
	readers.Wait()
	close(stop)
	running.Wait()
	close(errs)
	for err := range errs {
		t.Error(err)
	}
	if first, last := r.Head("lobby"); last != all || first == 1 || first > all+1-64 {
		t.Errorf("the lobby has seqs %d to %d", first, last)
	}
	r.barrier(t)
	until(t, "the last view is settled", func() bool { return !r.writing() })
	before := r.Status().Checkpoint
	r.close(t)
	r.cfg.Retention = Retention{Age: time.Hour}
	r.open(t)
	again := newEvents()
	send(t, r.Attach(sessionID("anna"), again), again, all+1, "lobby")
	r.retainAfter(0, false)
	r.barrier(t)
	if got := r.Status().Checkpoint; got != before {
		t.Errorf("a checkpoint at %d was not needed", got)
	}
	r.retainAfter(time.Hour, true)
	r.barrier(t)
	until(t, "the new checkpoint is settled", func() bool { return r.Status().Checkpoint > before && !r.writing() })
	r.retainAfter(time.Hour, true) // notices that the chunk is closed
	r.retainAfter(2*time.Hour+time.Second, true)
	r.barrier(t)
	if first, last := r.Head("lobby"); last != all+1 || first != all+2 {
		t.Errorf("the lobby has seqs %d to %d, want none", first, last)
	}
	p := r.Partition
	r.close(t)
	// The closed partition leads nothing.
	p.retain(&r.tenure, time.Now(), time.Now().Add(9*time.Hour).UnixNano(), true)
}

// retainAfter does what retain would do after d.
func (r *replica) retainAfter(d time.Duration, agreed bool) {
	now := time.Now().Add(d)
	r.retain(&r.tenure, now, now.UnixNano(), agreed)
}

func (r *replica) writing() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.machine.view != nil
}

// checkLobby checks that blocks contain the messages that send publishes, starting at seq next.
func checkLobby(blocks []Block, next Seq) error {
	for _, b := range blocks {
		records, err := readBlock(b)
		if err != nil {
			return err
		}
		for _, m := range records {
			if m.seq != next || m.payload != fmt.Sprint("m", next) {
				return fmt.Errorf("%+v in place of seq %d", m, next)
			}
			next++
		}
	}
	return nil
}

// TestMarked checks that marks are reported in order, and that the newest ones are kept.
func TestMarked(t *testing.T) { simtest.Run(t, testMarked) }

func testMarked(t *testing.T) {
	var told []Mark
	r := openReplica(t, Config{Marked: func(index raftlog.Index, hash uint64) { told = append(told, Mark{index, hash}) }})
	r.session(t, "anna")
	for i := range raftlog.Index(maxMarks + 5) {
		(&applier{p: r.Partition}).Apply([]raftlog.Entry{
			{Index: (i+1)*MarkEvery + 1, Data: encodeTick(int64(i), time.Minute)},
			{Index: (i+1)*MarkEvery + 2, Data: encodeTick(int64(i), time.Minute)},
		})
	}
	if len(told) != maxMarks+5 || told[0].Index != MarkEvery || told[1].Hash == told[2].Hash {
		t.Errorf("%d marks were reported: %v", len(told), told[:3])
	}
	if got := r.Marks(); !slices.Equal(got, told[5:]) {
		t.Errorf("%d marks are kept, starting with %v", len(got), got[0])
	}
}

// TestRoomsPaged checks that Rooms returns all rooms, although it reads them in pages.
func TestRoomsPaged(t *testing.T) { simtest.Run(t, testRoomsPaged) }

func testRoomsPaged(t *testing.T) {
	r := openReplica(t, Config{})
	if got := r.Rooms(); len(got) != 0 {
		t.Errorf("%v", got)
	}
	pub, told := r.session(t, "anna")
	const rooms = 2*viewPage + 10
	var names []string
	for i := range rooms {
		names = append(names, fmt.Sprint("room-", i))
	}
	send(t, pub, told, 1, names...)
	for i, st := range r.Rooms() {
		if st.Room != names[i] || st.Last != 1 {
			t.Errorf("room %d: %+v", i, st)
		}
	}
	page, more := r.roomsPage(nil, time.Now())
	if len(page) != viewPage || !more || len(r.Rooms()) != rooms {
		t.Errorf("a page has %d rooms, all pages have %d", len(page), len(r.Rooms()))
	}
}

// TestReadCompacts checks that small blocks do not keep the whole of a large read in memory.
func TestReadCompacts(t *testing.T) { simtest.Run(t, testReadCompacts) }

func testReadCompacts(t *testing.T) {
	r := openReplica(t, Config{TailBytes: 1})
	large := strings.Repeat("x", 50_000)
	pub, told := r.session(t, "anna")
	send(t, pub, told, 1, "lobby")
	data := packed(1, sent{session: "anna", counter: 2, floor: 1, room: "other", payload: large}, sent{session: "anna", counter: 3, floor: 1, room: "lobby", payload: "m2"})
	if _, err := r.group.Propose(data).Wait(deadline(t)); err != nil {
		t.Fatal(err)
	}
	send(t, pub, told, 4, "other")
	batch, err := r.Read("lobby", 1, 1<<20)
	if err != nil || len(batch.Blocks) != 2 {
		t.Fatalf("%+v, %v", batch, err)
	}
	for i, b := range batch.Blocks {
		index := r.mu.machine.rooms["lobby"].hot[0].index + raftlog.Index(i)
		entries, _, err := r.group.Read(index, 1)
		if err != nil || len(entries) != 1 {
			t.Fatal(entries, err)
		}
		data, _, _ := blockIn(entries[0].Data, "lobby")
		if &b.Data[0] == &data[0] || !bytes.Equal(b.Data, data) {
			t.Errorf("block %d shares memory with its entry: %x, %x", i, b.Data, data)
		}
	}
	if got := r.readAll(t, "lobby", 1, 1<<20); len(got) != 2 || got[1].payload != "m2" {
		t.Errorf("%v", got)
	}
}

// TestHeldIsNoState checks a replica that began with a later snapshot and so lacks the first
// messages. Its own snapshots must not show that: they must equal those of other replicas byte for
// byte.
func TestHeldIsNoState(t *testing.T) {
	l := newLedger()
	l.add(encodeOpen(1, time.Hour, sessionIDs("anna")))
	var checkpoints []raftlog.Index
	for c := Counter(1); c <= 6; c++ {
		l.add(packed(int64(c), sent{session: "anna", counter: c, floor: c, room: "a", payload: fmt.Sprint(c)}))
		l.add(encodeCheckpoint(int64(c), l.chunks.last()))
		checkpoints = append(checkpoints, l.last)
	}
	m, err := readSnapshot(checkpoints[1], bytes.NewReader(l.snaps[checkpoints[1]]))
	if err != nil {
		t.Fatal(err)
	}
	m.chunks.hold(checkpoints[1]) // its log begins after the snapshot
	r := &ledger{Machine: m, last: checkpoints[1], entries: l.entries, files: map[raftlog.Index][]byte{}, snaps: map[raftlog.Index][]byte{}}
	for r.last < l.last {
		r.add(l.entries[r.last+1])
	}
	if first := r.Machine.first(r.rooms["a"]); first != 3 {
		t.Errorf("the replica has the room from seq %d, want 3", first)
	}
	for _, at := range checkpoints[2:] {
		if !bytes.Equal(l.snaps[at], r.snaps[at]) || !bytes.Equal(l.files[at], r.files[at]) {
			t.Errorf("the replicas have different files for checkpoint %d", at)
		}
	}
}

// TestIdleCheckpointWaitsForNobody checks two checkpoints that are proposed at the same time. The
// second one does nothing, and does not wait until the first is written.
func TestIdleCheckpointWaitsForNobody(t *testing.T) { simtest.Run(t, testIdleCheckpointWaitsForNobody) }

func testIdleCheckpointWaitsForNobody(t *testing.T) {
	disk := &hookFS{FS: crashfs.NoSync}
	r := openReplica(t, Config{Group: raftlog.Config{FS: disk}})
	pub, told := r.session(t, "anna")
	publishAll(t, pub, told, 1, 9)
	index := r.checkpoint(t)
	publishAll(t, pub, told, 10, 12)
	began, goOn := make(chan struct{}, 9), make(chan struct{})
	defer close(goOn)
	disk.set(func(name string) error {
		if strings.Contains(name, ".rooms") {
			began <- struct{}{}
			<-goOn
		}
		return nil
	})
	if _, err := r.group.Propose(encodeCheckpoint(1, index)).Wait(deadline(t)); err != nil {
		t.Fatal(err)
	}
	receive(t, began)
	if _, err := r.group.Propose(encodeCheckpoint(1, index)).Wait(deadline(t)); err != nil {
		t.Fatal(err)
	}
	publishAll(t, pub, told, 13, 14)
}

package partition

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

func drawImage(t *rapid.T) *roomImage {
	img := &roomImage{name: rapid.StringN(1, 20, -1).Draw(t, "name")}
	var p place
	for range rapid.IntRange(1, 20).Draw(t, "places") {
		p.first += Seq(rapid.Uint64Range(1, 1<<40).Draw(t, "first"))
		p.index += raftlog.Index(rapid.Uint64Range(1, 1<<40).Draw(t, "index"))
		p.time += rapid.Int64Range(0, 1<<50).Draw(t, "time")
		p.at += rapid.Uint64Range(0, 1<<30).Draw(t, "at")
		img.hot = append(img.hot, p)
	}
	index := raftlog.Index(0)
	for range rapid.IntRange(0, 5).Draw(t, "drops") {
		index += raftlog.Index(rapid.Uint64Range(1, 1000).Draw(t, "step"))
		d := drop{index: index, positions: rapid.SliceOfNDistinct(rapid.Uint32(), 0, 5, rapid.ID[uint32]).Draw(t, "positions")}
		if len(d.positions) == 0 {
			d.positions = nil
		}
		slices.Sort(d.positions)
		img.drops = append(img.drops, d)
	}
	return img
}

// TestRecordAny checks that a record is read as it was written, at any offset, and that it is never
// taken for the record of another room.
func TestRecordAny(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		img := drawImage(t)
		offset := rapid.Uint32Max(100).Draw(t, "offset")
		data := append(make([]byte, offset), appendRecord(nil, img)...)
		r, err := readRecord(bytes.NewReader(data), offset, img.name)
		if err != nil || !reflect.DeepEqual(r.places, img.hot) || !reflect.DeepEqual(r.drops, img.drops) {
			t.Fatalf("got %+v, %v, want %+v", r, err, img)
		}
		if _, err := readRecord(bytes.NewReader(data), offset, img.name+"x"); !errors.Is(err, errRoomFile) {
			t.Fatalf("the record was accepted for another room: %v", err)
		}
		bad := bytes.Clone(data)
		bad[int(offset)+rapid.IntRange(0, len(data)-int(offset)-1).Draw(t, "flipped")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		if _, err := readRecord(bytes.NewReader(bad), offset, img.name); !errors.Is(err, errRoomFile) {
			t.Fatalf("a record with a flipped bit was accepted: %v", err)
		}
		for n := range data {
			if _, err := readRecord(bytes.NewReader(data[:n]), offset, img.name); !errors.Is(err, errRoomFile) {
				t.Fatalf("the first %d of %d bytes: %v, want errRoomFile", n, len(data), err)
			}
		}
	})
}

// FuzzRecord reads any bytes as the body of a record. If they are accepted, the record must stay
// the same after it is written and read again.
func FuzzRecord(f *testing.F) {
	for _, file := range storedLedger().files {
		f.Add(file[roomFileHeader+8 : len(file)-roomFileFooter])
	}
	f.Add(appendRecord(nil, &roomImage{
		name: "r", hot: []place{{first: 1, index: 2, time: math.MaxInt64, at: 3}, {first: math.MaxUint64, index: math.MaxUint64, time: math.MinInt64, at: 1}},
		drops: []drop{{index: 3}, {index: 4, positions: []uint32{0, math.MaxUint32}}},
	})[8:])
	f.Fuzz(func(t *testing.T, body []byte) {
		r, name, ok := decodeRecord(body)
		if !ok {
			return
		}
		again := appendRecord(nil, &roomImage{name: name, hot: r.places, drops: r.drops})
		twice, err := readRecord(bytes.NewReader(again), 0, name)
		if err != nil || !reflect.DeepEqual(twice, r) {
			t.Fatalf("%+v, %v, want %+v", twice, err, r)
		}
	})
}

func TestCheckRoomFile(t *testing.T) {
	file := storedLedger().files[8]
	check := func(data []byte, group uint32, from, to raftlog.Index) error {
		return checkRoomFile(bytes.NewReader(data), int64(len(data)), group, from, to)
	}
	if err := check(file, ledgerGroup, 3, 8); err != nil {
		t.Error(err)
	}
	for n := range file {
		if err := check(file[:n], ledgerGroup, 3, 8); !errors.Is(err, errRoomFile) {
			t.Errorf("the first %d of %d bytes: %v, want errRoomFile", n, len(file), err)
		}
	}
	for what, err := range map[string]error{
		"one byte extra":      check(append(bytes.Clone(file), 0), ledgerGroup, 3, 8),
		"another group's":     check(file, ledgerGroup+1, 3, 8),
		"another chunk's":     check(file, ledgerGroup, 3, 9),
		"a longer chunk's":    check(file, ledgerGroup, 0, 8),
		"zeros of its length": check(make([]byte, len(file)), ledgerGroup, 3, 8),
	} {
		if !errors.Is(err, errRoomFile) {
			t.Errorf("%s: %v, want errRoomFile", what, err)
		}
	}
}

func testIndex(t *testing.T) *index {
	ctx, cancel := context.WithCancel(t.Context())
	x := &index{fs: crashfs.NoSync, dir: t.TempDir(), group: ledgerGroup, log: slog.New(slog.DiscardHandler), ctx: ctx, tasks: new(sync.WaitGroup)}
	x.mu.cache, x.mu.rebuilds, x.mu.written = map[recordKey]*record{}, map[raftlog.Index]*rebuild{}, map[raftlog.Index]time.Time{}
	t.Cleanup(func() { cancel(); x.stop(); x.tasks.Wait() })
	return x
}

// TestIndexRebuilds checks that a missing or damaged file is rebuilt once, however many readers
// need it. A failure is reported and not repeated at once.
func TestIndexRebuilds(t *testing.T) { simtest.Run(t, testIndexRebuilds) }

func testIndexRebuilds(t *testing.T) {
	l := storedLedger()
	x := testIndex(t)
	begun, goOn := make(chan raftlog.Index, 10), make(chan error)
	x.rebuild = func(_ context.Context, from, to raftlog.Index) error {
		begun <- from
		if err := <-goOn; err != nil {
			return err
		}
		return x.write(to, func(w io.Writer) error { _, err := w.Write(l.files[to]); return err })
	}
	load := func() (course, error) {
		c := l.inFile(l.rooms["lobby"], 0) // of chunk 8
		err := x.load(&c)
		return c, err
	}
	rebuilt := func(outcome error) {
		t.Helper()
		for range 2 {
			if _, err := load(); !errors.Is(err, errNotYet) {
				t.Fatalf("a missing file: %v, want errNotYet", err)
			}
		}
		if from := receive(t, begun); from != 3 {
			t.Errorf("rebuilt from entry %d, want 3", from)
		}
		x.mu.Lock()
		done := x.mu.rebuilds[8].done
		x.mu.Unlock()
		goOn <- outcome
		receive(t, done)
	}
	rebuilt(io.ErrClosedPipe)
	if _, err := load(); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("after a failed rebuild: %v, want io.ErrClosedPipe", err)
	}
	time.Sleep(rebuildAgain + time.Nanosecond)
	rebuilt(nil)
	c, err := load()
	if err != nil || len(c.places) != 1 || len(c.drops) != 2 {
		t.Fatalf("%+v, %v", c, err)
	}
	data, _ := os.ReadFile(x.path(8))
	data[c.offset+10] ^= 1
	os.WriteFile(x.path(8), data, 0o600)
	if _, err := load(); err != nil {
		t.Errorf("the record in memory was not used: %v", err)
	}
	x.forget(8)
	rebuilt(nil)
	if len(begun) > 0 {
		t.Error("the file was rebuilt once too often")
	}
}

func TestIndexCache(t *testing.T) {
	x := testIndex(t)
	large := &record{places: make([]place, recordCache/32/4)}
	for i := range 100 {
		x.keep(recordKey{raftlog.Index(i / 2), uint32(i)}, large)
		x.keep(recordKey{raftlog.Index(i / 2), uint32(i)}, large)
	}
	if len(x.mu.cache) != 3 || len(x.mu.order) != 3 || x.mu.bytes != 3*large.size() {
		t.Errorf("the cache has %d records of %d bytes, %d in order; want 3 records", len(x.mu.cache), x.mu.bytes, len(x.mu.order))
	}
	x.forget(49)
	if len(x.mu.cache) != 1 || len(x.mu.order) != 1 || x.mu.bytes != large.size() {
		t.Errorf("after forget, the cache has %d records of %d bytes, %d in order; want 1 record", len(x.mu.cache), x.mu.bytes, len(x.mu.order))
	}
}

func TestIndexTrim(t *testing.T) {
	x := testIndex(t)
	for _, to := range []raftlog.Index{3, 8, 12} {
		x.write(to, func(io.Writer) error { return nil })
	}
	for _, name := range []string{"00000000000000000002.rooms.tmp", "2.rooms", "00000000000000000002.roomsx", "other"} {
		os.WriteFile(x.dir+"/"+name, nil, 0o600)
	}
	for _, tt := range []struct {
		floor raftlog.Index
		left  string
	}{{2, "3 8 12 "}, {8, "12 "}, {8, "12 "}, {20, ""}} {
		if err := x.trim(tt.floor); err != nil {
			t.Fatal(err)
		}
		left := ""
		for _, to := range []raftlog.Index{3, 8, 12} {
			if ok, _ := vfs.Exists(x.fs, x.path(to)); ok {
				left += fmt.Sprint(to, " ")
			}
		}
		if left != tt.left {
			t.Errorf("after trim(%d) the files are %q, want %q", tt.floor, left, tt.left)
		}
	}
	if names, _ := x.fs.List(x.dir); len(names) != 4 {
		t.Errorf("trim removed a file that is not an index file: %q are left", names)
	}
	x.dir += "/nowhere"
	if err := x.trim(5); err != nil {
		t.Error(err)
	}
}

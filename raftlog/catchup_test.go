package raftlog

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// watchedLog calls storing before it stores entries.
type watchedLog struct {
	raft.LogStore
	storing func([]*raft.Log)
}

func (l watchedLog) StoreLogs(logs []*raft.Log) error {
	l.storing(logs)
	return l.LogStore.StoreLogs(logs)
}

// watchStores makes a node call f with the entries that it is about to store.
func watchStores(cfg *Config, f func([]*raft.Log)) {
	inner := cfg.wrapLog
	cfg.wrapLog = func(log raft.LogStore) raft.LogStore { return watchedLog{inner(log), f} }
}

// shutLayer refuses to dial while shut is true.
type shutLayer struct {
	StreamLayer
	shut *atomic.Bool
}

func (l shutLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if l.shut.Load() {
		return nil, errCut
	}
	return l.StreamLayer.Dial(address, timeout)
}

// TestOnlyWhatArrivedCounts checks that raft counts only entries that a follower has received. Raft
// sends a follower everything that it lacks in one request, which arrives in parts. Here the
// connection is cut after the first part.
func TestOnlyWhatArrivedCounts(t *testing.T) { simtest.Run(t, testOnlyWhatArrivedCounts) }

func testOnlyWhatArrivedCounts(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	c.heartbeat = ruledHeartbeat
	c.check = func(e Entry) error {
		if n := c.witness.copies(e); n < 2 {
			return fmt.Errorf("entry %d was committed, but only %d nodes have it", e.Index, n)
		}
		return nil
	}
	var shut atomic.Bool
	first, third := make(chan struct{}), make(chan struct{}) // closed to let n2 store these entries
	storeFirst, storeThird := sync.OnceFunc(func() { close(first) }), sync.OnceFunc(func() { close(third) })
	c.change = func(cfg *Config) {
		switch streams := cfg.Streams; cfg.Node {
		case "n1":
			cfg.Streams = func() StreamLayer { return shutLayer{streams(), &shut} }
		case "n2":
			watchStores(cfg, func(logs []*raft.Log) {
				if bytes := sizeOf(logs); bytes > partBytes && len(logs) > 1 {
					t.Errorf("%d entries with %d bytes arrived at once", len(logs), bytes)
				}
				switch {
				case strings.HasPrefix(string(logs[0].Data), "1"):
					<-first
				case strings.HasPrefix(string(logs[0].Data), "3"):
					shut.Store(true)
					c.events.happened()
					c.net.reset()
					<-third
				}
			})
		}
	}
	t.Cleanup(func() {
		storeFirst()
		storeThird()
		c.end()
	})
	for _, name := range c.names {
		c.open(name)
	}
	c.crown()
	leader := c.nodes["n1"]
	c.publish("before")
	c.agree("before")
	c.kill("n3")

	large := strings.Repeat(".", partBytes*2/3)
	before := leader.group.Status()
	for i := range 5 {
		leader.group.Propose([]byte(fmt.Sprint(i+1, large)))
	}
	c.await("the leader to have them", func() bool { return leader.group.Status().Last >= before.Last+5 })
	storeFirst()
	c.await("the way to be cut", shut.Load)
	c.await("the second one to be committed", func() bool { return leader.machine.has("2" + large) })
	if err := leader.group.Transfer(soon(t), "n2"); err == nil || !strings.Contains(err.Error(), "n2 is catching up") {
		t.Errorf("transfer to n2 = %v, want an error that n2 is catching up", err)
	}
	shut.Store(false)
	storeThird()
	c.agree("5" + large)
}

func sizeOf(logs []*raft.Log) (bytes int64) {
	for _, l := range logs {
		bytes += cost(l)
	}
	return bytes
}

func TestOnePart(t *testing.T) {
	for _, tt := range []struct {
		name  string
		sizes []int
		want  int
	}{
		{"nothing", nil, 0},
		{"small ones", []int{1, 2, 3}, 3},
		{"as many as fit", []int{partBytes / 2, partBytes / 3, partBytes / 4}, 2},
		{"a large one behind a small one", []int{1, 2 * partBytes}, 1},
		{"a large one alone", []int{2 * partBytes, 1}, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var logs []*raft.Log
			for _, size := range tt.sizes {
				logs = append(logs, &raft.Log{Data: make([]byte, size)})
			}
			if got := onePart(logs); got != tt.want {
				t.Errorf("onePart = %d entries, want %d", got, tt.want)
			}
		})
	}
}

// TestCopiesTakeTurns checks that groups with a lot to send to one node take turns. A group with
// little to send does not wait.
func TestCopiesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(newEvents())
		var copies Copies
		var mu sync.Mutex
		var came []string
		answer := make(chan struct{})
		part := strings.Repeat(".", partBytes*2/3)
		send := func(group string, entries ...string) {
			n.set(func() { n.up["b"], n.up["a"+group], n.up["b"+group] = true, true, true })
			from, to := testTransport(t, n, "a"+group), testTransport(t, n, "b"+group)
			from.copies = &copies
			go func() {
				for {
					select {
					case rpc := <-to.Consumer():
						mu.Lock()
						came = append(came, group)
						mu.Unlock()
						<-answer
						rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
					case <-t.Context().Done():
						return
					}
				}
			}()
			req := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte("a")}, Term: 4, PrevLogEntry: 1}
			for i, data := range entries {
				req.Entries = append(req.Entries, &raft.Log{Index: uint64(i + 2), Term: 4, Data: []byte(data)})
			}
			go func() {
				_ = from.AppendEntries("b", raft.ServerAddress("b"+group), req, new(raft.AppendEntriesResponse))
			}()
			synctest.Wait()
		}
		expect := func(want ...string) {
			t.Helper()
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(came, want) {
				t.Errorf("requests arrived from the groups %q, want %q", came, want)
			}
		}
		for _, group := range []string{"1", "2", "3"} {
			send(group, part, part)
		}
		expect("1", "2")
		send("4", "new")
		expect("1", "2", "4")
		close(answer)
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		if slices.Sort(came); !slices.Equal(came, []string{"1", "1", "2", "2", "3", "3", "4"}) {
			t.Errorf("in the end requests arrived from the groups %q", came)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for range partsAtOnce {
			if _, err := copies.begin(t.Context(), "b"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := copies.begin(ended, "b"); err == nil {
			t.Error("begin succeeded although all turns were taken")
		}
	})
}

// readLog calls reading before it reads an entry.
type readLog struct {
	raft.LogStore
	reading func(index uint64)
}

func (l readLog) GetLog(index uint64, e *raft.Log) error {
	l.reading(index)
	return l.LogStore.GetLog(index, e)
}

// TestTrimmedWhileRead checks that a follower catches up although the leader trims its log while it
// reads the missing entries. The log is trimmed up to the very entry that comes next: the leader
// still knows its term, but not its data.
func TestTrimmedWhileRead(t *testing.T) { simtest.Run(t, testTrimmedWhileRead) }

func testTrimmedWhileRead(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	var floor atomic.Uint64
	c.change = func(cfg *Config) {
		cfg.SegmentBytes = smallSegment
		if inner := cfg.wrapLog; cfg.Node == "n1" {
			cfg.wrapLog = func(log raft.LogStore) raft.LogStore {
				return readLog{inner(log), func(index uint64) {
					// The end of the test kills n1 while it may still replicate.
					if g := c.nodes["n1"].live.Load(); g != nil && index <= floor.Load() {
						g.store.DropThrough(index)
					}
				}}
			}
		}
	}
	c.heartbeat = ruledHeartbeat
	c.start(t)
	c.crown()
	c.publish("before")
	c.agree("before")
	c.kill("n3")
	fill(c, "a", 3*smallSegment)
	at := c.saveAll()
	c.publish("behind")
	c.agree("behind")
	floor.Store(uint64(at))
	c.open("n3")
	c.publish("last")
	c.agree("last")
	if first := c.nodes["n1"].group.First(); first == 1 {
		t.Error("the log was not trimmed")
	}
}

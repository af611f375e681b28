package raftlog

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func testTransport(t *testing.T, n *network, node string) *transport {
	t.Helper()
	cfg := &Config{Streams: func() StreamLayer { return n.layer(node) }, Links: links{n, node}, Logger: slog.New(slog.DiscardHandler), stillFor: patience}
	trans := newTransport(cfg, testLocal(t), &pusher{})
	t.Cleanup(func() { trans.Close() })
	return trans
}

// testLocal returns the state of a replica that leads and has an empty log.
func testLocal(t *testing.T) local {
	return local{
		leader:   func() context.Context { return t.Context() },
		stalled:  func() bool { return false },
		standing: func(uint64) {},
		retry:    func() {},
		member:   func(string) bool { return true },
		voters:   func() []string { return nil },
		last:     func() uint64 { return 0 },
		commit:   func() uint64 { return 0 },
		termAt:   func(uint64) (uint64, bool) { return 0, false },
	}
}

// TestCommitEndsWithTheRequest checks that a follower is told to commit only what the request shows
// that it has: after that its log may hold entries of an earlier leader.
func TestCommitEndsWithTheRequest(t *testing.T) { simtest.Run(t, testCommitEndsWithTheRequest) }

func testCommitEndsWithTheRequest(t *testing.T) {
	n := newNetwork(newEvents())
	n.set(func() { n.up["a"], n.up["b"] = true, true })
	from, to := testTransport(t, n, "a"), testTransport(t, n, "b")
	for _, tt := range []struct {
		entries      int
		commit, want uint64
	}{{0, 9, 5}, {2, 9, 7}, {2, 6, 6}} {
		sent := make(chan error, 1)
		go func() {
			req := raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte("a")}, Term: 4,
				PrevLogEntry: 5, PrevLogTerm: 3, LeaderCommitIndex: tt.commit,
			}
			for i := range tt.entries {
				req.Entries = append(req.Entries, &raft.Log{Index: 6 + uint64(i), Term: 4, Data: []byte("x")})
			}
			sent <- from.AppendEntries("b", "b", &req, &raft.AppendEntriesResponse{})
		}()
		var rpc raft.RPC
		select {
		case rpc = <-to.Consumer():
		case err := <-sent:
			t.Fatalf("nothing arrived: %v", err)
		}
		if got := rpc.Command.(*raft.AppendEntriesRequest).LeaderCommitIndex; got != tt.want {
			t.Errorf("after entry 5 and with %d entries: commit up to %d, want %d", tt.entries, got, tt.want)
		}
		rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
	}
}

// TestHeartbeatsTakeTheOrdinaryWay checks that heartbeats do not take raft's fast path, which
// handles them outside the main loop (#695).
func TestHeartbeatsTakeTheOrdinaryWay(t *testing.T) { simtest.Run(t, testHeartbeatsTakeTheOrdinaryWay) }

func testHeartbeatsTakeTheOrdinaryWay(t *testing.T) {
	n := newNetwork(newEvents())
	n.set(func() { n.up["a"], n.up["b"] = true, true })
	from, to := testTransport(t, n, "a"), testTransport(t, n, "b")
	fast := make(chan raft.RPC, 1)
	var asRaft raft.Transport = to
	asRaft.SetHeartbeatHandler(func(rpc raft.RPC) {
		fast <- rpc
		rpc.Respond(&raft.AppendEntriesResponse{}, nil)
	})

	answer := make(chan error, 1)
	go func() {
		heartbeat := raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte("a")}, Term: 4}
		var resp raft.AppendEntriesResponse
		err := from.AppendEntries("b", "b", &heartbeat, &resp)
		if err == nil && resp.Term != 5 {
			err = errors.New("another answer")
		}
		answer <- err
	}()
	select {
	case rpc := <-to.Consumer():
		if req := rpc.Command.(*raft.AppendEntriesRequest); req.Term != 4 {
			t.Errorf("the heartbeat arrived with term %d", req.Term)
		}
		rpc.Respond(&raft.AppendEntriesResponse{Term: 5}, nil)
	case <-fast:
		t.Error("the heartbeat took the fast path")
	case <-time.After(patience):
		t.Fatal("the heartbeat did not arrive")
	}
	if err := <-answer; err != nil {
		t.Errorf("the answer to the heartbeat: %v", err)
	}
}

func TestIsHeartbeat(t *testing.T) {
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}
	for _, tt := range []struct {
		name string
		req  raft.AppendEntriesRequest
		want bool
	}{
		{name: "heartbeat", req: raft.AppendEntriesRequest{RPCHeader: header, Term: 3}, want: true},
		{name: "entries", req: raft.AppendEntriesRequest{Term: 3, Entries: []*raft.Log{{Index: 1}}}},
		{name: "commit notice", req: raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 1}},
		{name: "probe before the first commit", req: raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 1, PrevLogTerm: 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := isHeartbeat(&tt.req); got != tt.want {
				t.Errorf("isHeartbeat = %v, want the opposite", got)
			}
		})
	}
}

func TestHold(t *testing.T) {
	type fixture struct {
		net        *network
		trans      *transport
		endLeading context.CancelFunc
		left       atomic.Bool // the peer has left the group
		answer     chan error
	}
	for _, tt := range []struct {
		name    string
		follows bool
		release func(*fixture)
		want    error
	}{
		{name: "the peer comes back", release: func(f *fixture) { f.net.set(func() { f.net.up["b"] = true }) }},
		{name: "the peer leaves the group", release: func(f *fixture) { f.left.Store(true) }, want: errHeld},
		{name: "leadership ends", release: func(f *fixture) { f.endLeading() }, want: errHeld},
		{name: "no leadership", follows: true, release: func(f *fixture) {}, want: errHeld},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				f := &fixture{net: newNetwork(newEvents()), endLeading: cancel, answer: make(chan error, 1)}
				defer cancel()
				f.net.set(func() { f.net.up["a"] = true })
				f.trans = &transport{links: links{f.net, "a"}, local: local{
					stalled: func() bool { return false },
					member:  func(string) bool { return !f.left.Load() },
					leader: func() context.Context {
						if tt.follows {
							return nil
						}
						return ctx
					},
				}}
				go func() { f.answer <- f.trans.hold("b") }()
				synctest.Wait()
				select {
				case err := <-f.answer:
					if !tt.follows {
						t.Fatalf("hold returned %v although the peer is away", err)
					}
					f.answer <- err
				default:
				}
				tt.release(f)
				if err := <-f.answer; !errors.Is(err, tt.want) {
					t.Errorf("hold = %v, want %v", err, tt.want)
				}
			})
		})
	}
}

// TestSnapshotWaitsForThePeer: raft would try again and again, after ever longer pauses.
func TestSnapshotWaitsForThePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, answer := newNetwork(newEvents()), make(chan error, 1)
		net.set(func() { net.up["a"] = true })
		trans := &transport{links: links{net, "a"}, local: local{
			stalled: func() bool { return false },
			member:  func(string) bool { return true },
			leader:  t.Context,
		}}
		go func() { answer <- trans.InstallSnapshot("b", "b", nil, nil, nil) }()
		time.Sleep(time.Hour)
		if len(answer) > 0 {
			t.Fatalf("it ended with %v although the peer is away", <-answer)
		}
		net.set(func() { net.up["b"] = true })
		if err := <-answer; !errors.Is(err, errHeld) {
			t.Errorf("it ended with %v, want %v", err, errHeld)
		}
	})
}

// TestHeldRequestsAreReleased checks that requests that wait for a peer end when leadership ends
// and when the group closes.
func TestHeldRequestsAreReleased(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]func(*cluster, *node){
		"end of leadership": func(c *cluster, n *node) { c.isolate(n.name) },
		"hand-over":         func(c *cluster, n *node) { c.handTo("n2") },
		"Close":             func(c *cluster, n *node) { c.kill(n.name) },
		"restart":           func(c *cluster, n *node) { n.group.restart() },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c := ruledCluster(t, 3)
				leader := c.handTo("n1")
				c.separate("n1", "n3")
				c.publish("a")
				c.await("a request to be held", func() bool { return c.net.waitingAt("n1") > 0 })
				if _, err := c.publishWithin(patience, "b"); err != nil {
					t.Errorf("a proposal with one peer away: %v", err)
				}
				release(c, leader)
				c.await("the request to be released", func() bool { return c.net.waitingAt("n1") == 0 })
			})
		})
	}
}

// TestVotesAreBlocked checks what a replica does in elections while it is being rebuilt. It asks
// for no votes and cannot be made a candidate. It grants votes only to candidates that votesFor
// accepts. All other requests reach raft in order.
func TestVotesAreBlocked(t *testing.T) { simtest.Run(t, testVotesAreBlocked) }

func testVotesAreBlocked(t *testing.T) {
	n := newNetwork(newEvents())
	n.set(func() { n.up["a"], n.up["b"] = true, true })
	stable := openTestStable(t, filepath.Join(t.TempDir(), "stable.db"))
	if err := stable.group(3).SetUint64(keyTerm, 9); err != nil {
		t.Fatal(err)
	}
	var blocked atomic.Bool
	blocked.Store(true)
	looked := make(chan struct{}, 100) // receives a value whenever blocked is read
	open := func(node string, votesBlocked func() bool) *transport {
		cfg := &Config{ID: 3, Node: node, Stable: stable, Streams: func() StreamLayer { return n.layer(node) }, Links: links{n, node}, Logger: slog.New(slog.DiscardHandler)}
		l := testLocal(t)
		l.votesBlocked, l.votesFor = votesBlocked, func(term Term, last Index) bool { return term > 8 || term == 8 && last >= 100 }
		trans := newTransport(cfg, l, &pusher{})
		t.Cleanup(func() { trans.Close() })
		return trans
	}
	a, b := open("a", nil), open("b", func() bool {
		looked <- struct{}{}
		return blocked.Load()
	})
	var _ raft.WithPreVote = b
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}
	arrived := func() any {
		select {
		case rpc := <-b.Consumer():
			switch rpc.Command.(type) {
			case *raft.RequestVoteRequest:
				rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Granted: true}, nil)
			case *raft.TimeoutNowRequest:
				rpc.Respond(&raft.TimeoutNowResponse{}, nil)
			default:
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			}
			return rpc.Command
		case <-time.After(patience):
			return nil
		}
	}

	var vote raft.RequestVoteResponse
	if err := a.RequestVote("b", "b", &raft.RequestVoteRequest{RPCHeader: header, Term: 4}, &vote); err != nil || vote.Granted || vote.Term != 9 {
		t.Errorf("RequestVote = %+v, %v, want a refusal in term 9", vote, err)
	}
	var pre raft.RequestPreVoteResponse
	if err := a.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{RPCHeader: header, Term: 4}, &pre); err != nil || pre.Granted || pre.Term != 9 {
		t.Errorf("RequestPreVote = %+v, %v, want a refusal in term 9", pre, err)
	}
	for _, log := range []struct{ term, last uint64 }{{8, 99}, {7, 1000}} {
		req := &raft.RequestVoteRequest{RPCHeader: header, Term: 10, LastLogTerm: log.term, LastLogIndex: log.last}
		if err := a.RequestVote("b", "b", req, &vote); err != nil || vote.Granted {
			t.Errorf("RequestVote for a log that ends at %+v = %+v, %v, want a refusal", log, vote, err)
		}
	}
	for _, log := range []struct{ term, last uint64 }{{8, 100}, {9, 1}} {
		done := beside(func() error {
			req := &raft.RequestVoteRequest{RPCHeader: header, Term: 10, LastLogTerm: log.term, LastLogIndex: log.last}
			return a.RequestVote("b", "b", req, new(raft.RequestVoteResponse))
		})
		if req, ok := arrived().(*raft.RequestVoteRequest); !ok || req.LastLogIndex != log.last {
			t.Errorf("raft got %+v for a log that ends at %+v", req, log)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if err := a.TimeoutNow("b", "b", &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse)); err == nil || err.Error() != errNoVote.Error() {
		t.Errorf("TimeoutNow = %v, want errNoVote", err)
	}
	if err := b.RequestVote("a", "a", &raft.RequestVoteRequest{RPCHeader: header}, &vote); !errors.Is(err, errNoVote) {
		t.Errorf("the blocked replica's own RequestVote = %v, want errNoVote", err)
	}
	// Raft treats an error with "unexpected command" as a granted vote.
	if err := b.RequestPreVote("a", "a", &raft.RequestPreVoteRequest{RPCHeader: header}, &pre); !errors.Is(err, errNoVote) || strings.Contains(err.Error(), "unexpected command") {
		t.Errorf("the blocked replica's own RequestPreVote = %v, want errNoVote", err)
	}
	for term := range uint64(3) {
		done := beside(func() error {
			return a.AppendEntries("b", "b", &raft.AppendEntriesRequest{RPCHeader: header, Term: term}, new(raft.AppendEntriesResponse))
		})
		if req, ok := arrived().(*raft.AppendEntriesRequest); !ok || req.Term != term {
			t.Errorf("raft got %+v", req)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	}

	blocked.Store(false)
	done := beside(func() error { return a.RequestVote("b", "b", &raft.RequestVoteRequest{RPCHeader: header}, &vote) })
	if _, ok := arrived().(*raft.RequestVoteRequest); !ok || <-done != nil || !vote.Granted {
		t.Errorf("RequestVote after the rebuild = %+v, want a granted vote", vote)
	}
	done = beside(func() error { return a.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{RPCHeader: header}, &pre) })
	if _, ok := arrived().(*raft.RequestPreVoteRequest); !ok || <-done != nil || !pre.Granted {
		t.Errorf("RequestPreVote after the rebuild = %+v, want a granted vote", pre)
	}

	// Close must return although nobody takes the last request.
	for len(looked) > 0 {
		<-looked
	}
	done = beside(func() error {
		return a.AppendEntries("b", "b", &raft.AppendEntriesRequest{RPCHeader: header}, new(raft.AppendEntriesResponse))
	})
	select {
	case <-looked:
	case <-time.After(patience):
		t.Fatal("the request did not arrive")
	}
	within(t, patience, "Close", func() error { return errors.Join(b.Close(), b.Close()) })
	<-done
}

// beside runs f in a goroutine.
func beside(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

// TestConnectionsThatHaveEnded checks that requests do not fail when the idle connections that raft
// keeps have been closed. They must use new ones.
func TestConnectionsThatHaveEnded(t *testing.T) { simtest.Run(t, testConnectionsThatHaveEnded) }

func testConnectionsThatHaveEnded(t *testing.T) {
	n := newNetwork(newEvents())
	n.set(func() { n.up["a"], n.up["b"] = true, true })
	from, to := testTransport(t, n, "a"), testTransport(t, n, "b")
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}
	taken := make(chan struct{})
	go func() {
		for {
			var rpc raft.RPC
			select {
			case rpc = <-to.Consumer():
			case <-t.Context().Done():
				return
			}
			taken <- struct{}{}
			switch rpc.Command.(type) {
			case *raft.RequestVoteRequest:
				rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Granted: true}, nil)
			case *raft.TimeoutNowRequest:
				rpc.Respond(&raft.TimeoutNowResponse{}, nil)
			default:
				rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
			}
		}
	}()
	requests := map[string]func() error{
		"vote": func() error {
			return from.RequestVote("b", "b", &raft.RequestVoteRequest{RPCHeader: header, Term: 4}, new(raft.RequestVoteResponse))
		},
		"pre-vote": func() error {
			return from.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{RPCHeader: header, Term: 4}, new(raft.RequestPreVoteResponse))
		},
		"leadership transfer": func() error {
			return from.TimeoutNow("b", "b", &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse))
		},
		"entries": func() error {
			req := &raft.AppendEntriesRequest{RPCHeader: header, Term: 4, PrevLogEntry: 1}
			return from.AppendEntries("b", "b", req, new(raft.AppendEntriesResponse))
		},
	}
	for name, request := range requests {
		var all []<-chan error
		for range maxPool { // raft sends only one vote request at a time, so entries open the connections
			all = append(all, beside(requests["entries"]))
		}
		connected := func() bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return len(n.conns) == 2*maxPool // both ends count
		}
		if !n.events.until(patience, connected) {
			t.Fatalf("%s: the requests do not have one connection each", name)
		}
		for range all {
			<-taken
		}
		for _, done := range all {
			if err := <-done; err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		n.reset()
		done := beside(request)
		select {
		case <-taken:
		case err := <-done:
			t.Fatalf("%s over a closed connection: %v", name, err)
		}
		if err := <-done; err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRequestsThatAreReset checks that a request is sent again if its connection closes before the
// answer arrives. Raft's codec hides the reason, so a vote would be lost otherwise.
func TestRequestsThatAreReset(t *testing.T) { simtest.Run(t, testRequestsThatAreReset) }

func testRequestsThatAreReset(t *testing.T) {
	n := newNetwork(newEvents())
	n.set(func() { n.up["a"], n.up["b"] = true, true })
	from, to := testTransport(t, n, "a"), testTransport(t, n, "b")
	req := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}, Term: 4}
	var vote raft.RequestVoteResponse
	done := beside(func() error { return from.RequestVote("b", "b", req, &vote) })
	for try := range 2 {
		select {
		case rpc := <-to.Consumer():
			if try == 0 {
				n.reset()
			}
			rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
		case err := <-done:
			t.Fatalf("try %d failed: %v", try+1, err)
		}
	}
	if err := <-done; err != nil || !vote.Granted {
		t.Errorf("RequestVote = %+v, %v", vote, err)
	}
}

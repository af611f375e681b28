package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// Links knows the connections to the other nodes.
type Links interface {
	// Up reports whether node is reachable now.
	Up(node string) bool
	// WaitUp returns nil once node is reachable, or an error when ctx ends.
	WaitUp(ctx context.Context, node string) error
}

var (
	errHeld     = errors.New("raftlog: while the peer was away, it left the group, or leadership ended")
	errStalled  = errors.New("raftlog: a write of the log is stalled")
	errLate     = errors.New("raftlog: no answer in time")
	errOutdated = errors.New("raftlog: a request of a later election has taken its place")
	// errNotStored makes raft repeat the request. From the bare refusal it would conclude that the follower
	// lacks earlier entries too, and go back by one with each attempt, in the end to an old snapshot.
	errNotStored = errors.New("raftlog: the follower could not store the entries; its disk may be full")
	errNoVote    = errors.New("raftlog: a replica that is being rebuilt does not take part in elections")
)

// transport changes what raft's network transport does in these points.
//
// Heartbeats take the ordinary path. Raft's fast path handles them on the connection's
// goroutine and can raise the term while the leader loop is running
// (hashicorp/raft#695); without a handler they reach the main loop like every other
// request.
//
// An AppendEntries with entries to a peer whose link is down is held, not failed. Each
// failure would double the pause before raft's next attempt, up to 10 s, and nothing
// ends that pause when the peer is back: the cluster would run on two of three for that
// long, and stop if another node died. A held call continues when the link comes up, and
// fails when the peer leaves the group, at the end of this leadership, or at Close.
//
// While a write of the log is stalled, nothing is sent, not even heartbeats: the
// followers must notice that their leader is gone.
//
// A replica that is being rebuilt does not stand for election: no request for a vote
// goes out. It votes only for candidates that hold everything it may have had (rebuild):
// no other request for a vote reaches raft.
//
// The pusher of push.go sees what raft tells its followers, the inbox gives raft what
// other nodes push, and the polls of poll.go see which nodes answer. catchup.go decides
// what a lagging follower gets, ahead.go what the others get before raft asks for it.
type transport struct {
	*raft.NetworkTransport
	local
	links  Links
	votes  *voteBlock // nil: no vote is blocked
	pusher *pusher
	inbox  *inbox
	polls  polls
	asks   turns // of requests for votes
	copies *Copies
	behind laggards
	copied copying
	levels levels
	ahead  ahead
	beat   func(ctx context.Context, node string, term Term, hurry bool) (BeatAnswer, error) // Config.Beat

	contacts  contacts
	beatEvery time.Duration

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
}

// local is what a transport needs to know about its own replica.
type local struct {
	leader  func() context.Context // ends with the current leadership; nil if not leading
	stalled func() bool
	// verifying reports whether a caller waits for the answers to the next heartbeats.
	verifying func() bool
	standing  func(term uint64) // called when this replica asks for a vote
	retry     func()            // makes raft replicate again; must not block
	// votesBlocked is nil, or reports whether the replica may only vote for candidates
	// that votesFor accepts, by the term and index at which their logs end. Once false,
	// it stays false.
	votesBlocked func() bool
	votesFor     func(Term, Index) bool
	member       func(node string) bool                      // of raft's latest configuration
	voters       func() []string                             // of the same
	last         func() uint64                               // raft's last index
	leads        func(term uint64) bool                      // reports whether raft leads in term; only its main loop gets a lasting answer
	commit       func() uint64                               // raft's commit index
	termAt       func(index uint64) (term uint64, held bool) // of an entry of the log
}

// SetHeartbeatHandler does not set a handler, which raft's interface allows.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	beats := isHeartbeat(req)
	if beats {
		if t.stalled() {
			return errStalled
		}
	} else if err := t.hold(string(id)); err != nil {
		return err
	}
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, endOf(req))
	last := t.polls.sending()
	sent := t.ahead.take(string(id), req)
	if sent != nil {
		req.LeaderCommitIndex, last = sent.commit, sent.polls
	}
	t.pusher.sending(string(id), req)
	var err error
	if t.beat != nil && beats {
		err = t.heartbeat(string(id), req, resp)
	} else {
		t.levels.sending(string(id), req.Term, t.last())
		if sent == nil || !t.finish(sent, id, target, req, resp) {
			err = t.replicate(id, target, req, resp)
		}
		if err == nil && resp.Success {
			t.levels.answered(string(id), req.Term, endOf(req))
			t.advance(string(id))
		} else { // perhaps it has lost what it had
			t.levels.forget(string(id))
		}
	}
	t.pusher.answered(string(id), req, err)
	if err == nil && resp.Success {
		t.polls.answered(string(id), Term(req.Term), last)
	}
	t.failed(string(id), req, err)
	if err == nil && !beats && !resp.Success && !resp.NoRetryBackoff && resp.Term <= req.Term {
		return errNotStored
	}
	return err
}

// endOf returns the index up to which a follower that accepts req has the leader's log. Raft takes
// everything up to LeaderCommitIndex as committed, also entries after the end that are left of an
// earlier leader. A leader may name such an index if more is committed while it makes the request.
func endOf(req *raft.AppendEntriesRequest) uint64 { return req.PrevLogEntry + uint64(len(req.Entries)) }

// failed makes the log grow after a request with entries has failed although the peer is
// reachable: otherwise raft would try again only with the next entry, or after its commit
// timeout.
func (t *transport) failed(node string, req *raft.AppendEntriesRequest, err error) {
	if err != nil && len(req.Entries) > 0 && t.links.Up(node) {
		t.retry()
	}
}

// InstallSnapshot, like AppendEntries, counts as contact with the leader.
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if !t.links.Up(string(id)) { // raft chooses the snapshot again when the node is back: this one may be trimmed by then
		return cmp.Or(t.hold(string(id)), errHeld)
	}
	if t.stalled() {
		return errStalled
	}
	if !slices.Contains(t.voters(), string(id)) {
		data = restingReader{data, t.ctx, t.copies}
	}
	return t.inTurn(string(id), func() error {
		return t.NetworkTransport.InstallSnapshot(id, target, req, resp, data)
	})
}

// AppendEntriesPipeline is refused. In a pipeline raft sends 64 entries for each new one,
// or for each commit timeout, so a lagging follower would take very long to catch up when
// nothing more is published. Single requests follow each other until it has caught up.
// With packed entries, two requests in flight gain nothing.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (t *transport) hold(node string) error {
	switch ctx := t.leader(); {
	case t.stalled():
		return errStalled
	case t.links.Up(node):
		return nil
	case ctx == nil || t.waitUp(ctx, node) != nil:
		return errHeld
	}
	return nil
}

// memberEvery is how often a held request looks whether its peer is still a member: raft stops
// to replicate to a node that has left, but cannot end a running call.
const memberEvery = time.Second

// waitUp returns nil once a member is reachable.
func (t *transport) waitUp(ctx context.Context, node string) error {
	for t.member(node) {
		round, end := context.WithTimeout(ctx, memberEvery)
		err := t.links.WaitUp(round, node)
		again := round.Err() != nil && ctx.Err() == nil
		end()
		if err == nil || !again {
			return err
		}
	}
	return errHeld
}

// forget forgets how far a node was: it has left, or comes with an empty log.
func (t *transport) forget(node string) {
	t.behind.set(node, false)
	t.levels.forget(node)
	t.ahead.forget(node)
	t.copied.end(node)
}

// isHeartbeat recognises raft's heartbeats: they carry only a term. Replication always
// names the previous entry, unless the log is empty.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
}

const (
	// rpcTimeout is how long another node may take to answer a request that costs it nothing.
	rpcTimeout = 2 * time.Second
	// stillFor is how long one of raft's requests may make no progress: while bytes are
	// sent (peer's streams restart the time whenever some get through), and then while the
	// other node writes to its disk and does not answer. If that node dies or is cut off,
	// its link ends, and the request with it.
	stillFor = 10 * time.Second
)

// maxPool is how many connections to a node raft keeps for later requests.
const maxPool = 2

// request repeats a request while the connection that it used turns out to be closed. Raft
// keeps some connections and does not notice when their link ends: an election would fail
// once for each of them.
func request(make func() error) (err error) {
	for range 1 + maxPool {
		if err = make(); !hasEnded(err) {
			return err
		}
	}
	return err
}

// hasEnded reports whether err means that a connection was closed, at either end. The
// codec of raft's transport wraps read and write errors in a text; Cause returns them.
func hasEnded(err error) bool {
	if coded, ok := errors.AsType[interface {
		error
		Cause() error
	}](err); ok {
		err = coded.Cause()
	}
	for _, end := range []error{net.ErrClosed, io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, syscall.EPIPE, syscall.ECONNRESET} {
		if errors.Is(err, end) {
			return true
		}
	}
	return false
}

func newTransport(cfg *Config, l local, p *pusher) *transport {
	t := &transport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:                  cfg.Streams(),
			MaxPool:                 maxPool,
			MaxRPCsInFlight:         1,
			Timeout:                 cmp.Or(cfg.stillFor, stillFor),
			Logger:                  raftLogger(cfg.Logger),
			MsgpackUseNewTimeFormat: true,
		}),
		local: l, links: cfg.Links, pusher: p, beat: cfg.Beat, copies: cmp.Or(cfg.Copies, &Copies{}),
		beatEvery: BeatEvery(cfg.Heartbeat),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	if l.votesBlocked != nil {
		t.votes = &voteBlock{blocked: l.votesBlocked, votesFor: l.votesFor, node: cfg.Node, stable: cfg.Stable.group(cfg.ID)}
	}
	t.inbox = newInbox(t.NetworkTransport.Consumer(), t.votes, l)
	return t
}

// Consumer returns the requests for raft, in the order in which they arrived.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox.out }

func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if t.votes != nil && t.votes.blocked() {
		return errNoVote
	}
	t.standing(req.Term)
	return t.ask(string(id), func() error { return t.NetworkTransport.RequestVote(id, target, req, resp) })
}

func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.votes != nil && t.votes.blocked() {
		return errNoVote
	}
	return t.ask(string(id), func() error { return t.NetworkTransport.RequestPreVote(id, target, req, resp) })
}

// ask makes a request for a vote after the previous one has ended.
func (t *transport) ask(node string, make func() error) error {
	if !t.asks.take(node) {
		return errOutdated
	}
	defer t.asks.give(node)
	return request(make)
}

// TimeoutNow has a short timeout of its own: during the call raft takes no proposals.
func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	var answer raft.TimeoutNowResponse
	done := make(chan error, 1)
	go func() { // ends with its connection
		done <- request(func() error { return t.NetworkTransport.TimeoutNow(id, target, req, &answer) })
	}()
	late := time.NewTimer(rpcTimeout)
	defer late.Stop()
	select {
	case err := <-done:
		*resp = answer
		return err
	case <-late.C:
		return errLate
	}
}

// Close ends the transport and returns when its inbox has ended. It may be
// called more than once.
func (t *transport) Close() error {
	t.cancel()
	err := t.NetworkTransport.Close()
	t.inbox.close()
	return err
}

// voteBlock answers requests that must not reach raft while a replica is being rebuilt.
type voteBlock struct {
	blocked  func() bool
	votesFor func(Term, Index) bool
	node     string
	stable   groupStable
}

// answers returns false for a request that raft should get.
func (b *voteBlock) answers(rpc raft.RPC) bool { return b.blocked() && b.answer(rpc) }

// answer refuses a vote and a handover of leadership, and returns false for any other
// request. The refusal names the replica's term, as raft's does, so that a candidate
// behind it learns the term.
func (b *voteBlock) answer(rpc raft.RPC) bool {
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if b.votesFor(Term(req.LastLogTerm), Index(req.LastLogIndex)) {
			return false
		}
	case *raft.RequestPreVoteRequest:
		if b.votesFor(Term(req.LastLogTerm), Index(req.LastLogIndex)) {
			return false
		}
	case *raft.TimeoutNowRequest:
		rpc.Respond(nil, errNoVote)
		return true
	default:
		return false
	}
	term, err := b.stable.GetUint64(keyTerm)
	if err != nil {
		rpc.Respond(nil, fmt.Errorf("%w: %w", errNoVote, err))
		return true
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(b.node), Addr: []byte(b.node)}
	if _, ok := rpc.Command.(*raft.RequestVoteRequest); ok {
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Term: term}, nil)
	} else {
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Term: term}, nil)
	}
	return true
}

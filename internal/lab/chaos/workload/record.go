package workload

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/transport/admin"
)

// Recorder records the requests of clients and the answers. Its methods may be called concurrently.
type Recorder struct {
	w        *history.Writer
	operator history.Process // the process that asks nodes over HTTP

	mu      sync.Mutex
	process history.Process // the last number that was assigned
	acks    map[string]ack  // the ack with the highest seq, by room
	counts  map[string]int  // number of publishes, by outcome
	subs    map[*sub]bool   // subscriptions that have not ended
}

// NewRecorder returns a Recorder that writes to w.
func NewRecorder(w *history.Writer) *Recorder {
	r := &Recorder{w: w, acks: map[string]ack{}, counts: map[string]int{}, subs: map[*sub]bool{}}
	r.operator = r.newProcess()
	return r
}

// ack is an acked publish and the publisher that it belongs to.
type ack struct {
	seq     uint64
	process history.Process
}

// newProcess returns the number of a new process, from 1.
func (r *Recorder) newProcess() history.Process {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.process++
	return r.process
}

func (r *Recorder) publishing(p history.Process, room, id string) {
	r.w.Write(history.Op{Process: p, Type: history.Invoke, F: history.FPublish, Value: &history.Publish{Room: room, ID: id}})
}

// published records the outcome of a publish. Fail means that the message is not in the log and
// never will be; Info means that this is unknown.
func (r *Recorder) published(p history.Process, room, id string, receipt client.Receipt, err error) {
	op := history.Op{Process: p, Type: history.OK, F: history.FPublish, Value: &history.Publish{Room: room, ID: id}}
	switch {
	case err == nil:
		op.Value = &history.Publish{Room: room, ID: id, Seq: receipt.Seq, Stamp: receipt.Time.UnixNano(), Duplicate: receipt.Duplicate}
	case errors.Is(err, client.ErrOutcomeUnknown):
		op.Type, op.Error = history.Info, err.Error()
	default:
		op.Type, op.Error = history.Fail, err.Error()
	}
	r.w.Write(op)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[string(op.Type)]++
	if err == nil && receipt.Seq > r.acks[room].seq {
		r.acks[room] = ack{receipt.Seq, p}
	}
}

// lastAck returns the ack with the highest seq of a room.
func (r *Recorder) lastAck(room string) ack {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.acks[room]
}

// Acked returns how many publishes were acked so far.
func (r *Recorder) Acked() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts[string(history.OK)]
}

func (r *Recorder) asking(p history.Process, room string) {
	r.w.Write(history.Op{Process: p, Type: history.Invoke, F: history.FHead, Value: &history.Head{Room: room}})
}

func (r *Recorder) told(p history.Process, room string, info client.RoomInfo, err error) {
	op := history.Op{Process: p, Type: history.OK, F: history.FHead, Value: &history.Head{Room: room, First: info.First, Last: info.Last}}
	if err != nil {
		op.Type, op.Error, op.Value = history.Info, err.Error(), &history.Head{Room: room}
	}
	r.w.Write(op)
}

// notWhole records that a node did not deliver a room completely.
func (r *Recorder) notWhole(p history.Process, room, node string, err error) {
	r.w.Write(history.Op{Process: p, Type: history.Info, F: history.FFinal, Value: &history.Final{Room: room, Node: node}, Error: err.Error()})
}

// Nemesis records a step of a nemesis.
func (r *Recorder) Nemesis(name string, v history.Fault) {
	r.w.Write(history.Op{Process: history.Nemesis, Type: history.Info, F: history.F(name), Value: &v})
}

// Leader records a node's view of who leads a partition.
func (r *Recorder) Leader(node string, replica admin.PartitionStatus) {
	r.w.Write(history.Op{Process: r.operator, Type: history.Info, F: history.FLeader, Value: &history.Leader{
		Node: node, Partition: replica.Partition, Term: replica.Term, Leader: replica.Leader,
	}})
}

// Replica records the final state of a replica.
func (r *Recorder) Replica(node string, replica admin.PartitionStatus) {
	r.w.Write(history.Op{Process: r.operator, Type: history.OK, F: history.FReplica, Value: &history.Replica{
		Node: node, Partition: replica.Partition, Applied: replica.Applied, Hash: replica.Hash,
	}})
}

// Ready records whether all nodes served again after faults.
func (r *Recorder) Ready(after []string, err error) {
	op := history.Op{Process: r.operator, Type: history.OK, F: history.FReady, Value: &history.Ready{After: after}}
	if err != nil {
		op.Type, op.Error = history.Fail, err.Error()
	}
	r.w.Write(op)
}

// Exited records the end of a node's process. An exit that was not expected is an anomaly.
func (r *Recorder) Exited(e history.Exit, expected bool) {
	op := history.Op{Process: r.operator, Type: history.OK, F: history.FExit, Value: &e}
	if !expected {
		op.Type = history.Fail
	}
	r.w.Write(op)
}

// Compared records the result of "roomlog verify" for two nodes.
func (r *Recorder) Compared(node, against string, err error) {
	op := history.Op{Process: r.operator, Type: history.OK, F: history.FVerify, Value: &history.Verify{Node: node, Against: against}}
	if err != nil {
		op.Type, op.Error = history.Fail, err.Error()
	}
	r.w.Write(op)
}

// finalLine is the maximum number of messages of a final read in one line.
const finalLine = 10_000

// askingWhole records that a complete room is about to be read from a node. whole records the
// result.
func (r *Recorder) askingWhole(room, node string) history.Process {
	p := r.newProcess()
	r.w.Write(history.Op{Process: p, Type: history.Invoke, F: history.FFinal, Value: &history.Final{Room: room, Node: node}})
	return p
}

func (r *Recorder) whole(p history.Process, room, node string, all []client.Message) {
	first, last := uint64(1), uint64(0)
	if len(all) > 0 {
		if last = all[len(all)-1].Seq; all[0].Gap != nil { // a gap: messages that are no longer held
			first = all[0].Gap.To + 1
		}
	}
	for {
		n := min(finalLine, len(all))
		line := history.Final{Room: room, Node: node, First: first, Last: last, Msgs: eventsOf(all[:n]), More: n < len(all)}
		r.w.Write(history.Op{Process: p, Type: history.OK, F: history.FFinal, Value: &line})
		if all = all[n:]; !line.More {
			return
		}
	}
}

func eventsOf(messages []client.Message) history.Events {
	events := make(history.Events, len(messages))
	for i, m := range messages {
		events[i] = eventOf(m)
	}
	return events
}

func eventOf(m client.Message) history.Event {
	if m.Gap != nil {
		return history.Event{Seq: m.Gap.From, To: m.Gap.To, Reason: m.Gap.Reason.String()}
	}
	return history.Event{Seq: m.Seq, ID: idOf(m.Payload)}
}

// place is where a subscription begins.
type place struct {
	after uint64
	now   bool
	whose history.Process // the publisher on whose behalf the subscription looks for a message; 0: none
}

// sub is a subscription in the history, with a process number of its own. Events in quick
// succession form one poll.
type sub struct {
	rec     *Recorder
	process history.Process
	room    string

	mu     sync.Mutex
	ended  bool
	asked  int64 // when the reader asked for the first of events
	given  int64 // when the last of events was delivered
	events history.Events
}

const (
	pollTime   = 20 * time.Millisecond
	pollEvents = 256
)

func (r *Recorder) subscribing(reader, room, node string, at place) *sub {
	s := &sub{rec: r, process: r.newProcess(), room: room}
	v := &history.Subscribe{Room: room, Node: node, Reader: reader, From: "now", Client: at.whose}
	if !at.now {
		v.From, v.After = "", &at.after
	}
	s.asked = r.w.Write(history.Op{Process: s.process, Type: history.Invoke, F: history.FSubscribe, Value: v}).Time
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subs[s] = true
	return s
}

func (s *sub) got(m client.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, eventOf(m))
	if s.given = s.rec.w.Now(); len(s.events) >= pollEvents {
		s.write()
	}
}

// write records the events so far; mu is held.
func (s *sub) write() {
	if len(s.events) == 0 {
		return
	}
	s.rec.w.Write(history.Op{Process: s.process, Type: history.OK, F: history.FPoll, Value: &history.Poll{
		Room: s.room, Msgs: s.events, Asked: s.asked, Given: s.given,
	}})
	s.asked, s.events = s.given, nil
}

// end records how the subscription ended. If err is nil or the reader's context has ended, the
// reader left. Only the first call counts.
func (s *sub) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return
	}
	s.ended = true
	s.write()
	v := history.Subscribe{Room: s.room}
	op := history.Op{Process: s.process, Type: history.OK, F: history.FSubscribe, Value: &v}
	var beyond *client.BeyondHeadError
	switch {
	case errors.As(err, &beyond):
		op.Type, op.Error, v.Head = history.Fail, err.Error(), &beyond.Head
	case err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded):
		op.Type, op.Error = history.Info, err.Error()
	}
	s.rec.w.Write(op)
	s.rec.mu.Lock()
	defer s.rec.mu.Unlock()
	delete(s.rec.subs, s)
}

// flush regularly records the events of all subscriptions, until ctx ends.
func (r *Recorder) flush(ctx context.Context) {
	for wait(ctx, pollTime) == nil {
		r.mu.Lock()
		subs := make([]*sub, 0, len(r.subs))
		for s := range r.subs {
			subs = append(subs, s)
		}
		r.mu.Unlock()
		for _, s := range subs {
			s.mu.Lock()
			s.write()
			s.mu.Unlock()
		}
	}
}

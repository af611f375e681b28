package partition

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/roomlog/roomlog/partition/drift"
	"github.com/roomlog/roomlog/raftlog"
)

// applier is the StateMachine that raftlog sees. One goroutine calls its methods and owns
// its fields.
type applier struct {
	p     *Partition
	grown []*watchedRoom // rooms with news, from the batch being applied
	due   []Mark         // for Config.Marked, after the batch

	redacted []string // rooms for Config.Redacted, after the batch
}

// Apply numbers the entries' messages and wakes the cursors that wait for them. Each
// checkpoint begins a batch, because it may have to wait, and readers must not wait for it.
func (a *applier) Apply(entries []raftlog.Entry) []any {
	results := make([]any, 0, len(entries))
	for rest := entries; len(rest) > 0; {
		n := 1
		for n < len(rest) && !isCheckpoint(rest[n].Data) {
			n++
		}
		a.awaitView(rest[0])
		results = a.applyBatch(rest[:n], results)
		a.tellRedacted()
		a.wakeGrown()
		rest = rest[n:]
	}
	a.measure(results)
	a.tellMarks()
	return results
}

// awaitView waits, if e is a checkpoint, until the view of the last one is settled: a
// Machine has one view at a time.
func (a *applier) awaitView(e raftlog.Entry) {
	previous, ok := checkpointBehind(e.Data)
	if !ok {
		return
	}
	a.p.mu.RLock()
	j := a.p.mu.job
	follows := previous == a.p.mu.machine.chunks.last()
	a.p.mu.RUnlock()
	if j != nil && follows {
		a.p.held.Store(new(time.Now()))
		j.await()
		a.p.held.Store(nil)
	}
}

// applyBatch appends the results of the entries to results.
func (a *applier) applyBatch(entries []raftlog.Entry, results []any) []any {
	for range entries {
		a.p.slow(drift.Apply) // The hook may sleep, so it runs without the lock.
	}
	a.p.mu.Lock()
	defer a.p.mu.Unlock()
	batch := a.p.drift.Begin()
	for _, e := range entries {
		if a.p.mu.failed != nil {
			results = append(results, a.p.mu.failed)
			continue
		}
		results = append(results, a.apply(e, batch))
	}
	a.p.mu.applied = time.Now()
	a.p.drift.End(batch, a.p.mu.applied)
	a.p.saturated.Store(a.p.mu.machine.sessions.kept >= a.p.mu.machine.keep)
	return results
}

func (a *applier) wakeGrown() {
	for _, r := range a.grown {
		a.p.waker.wake(r)
	}
	clear(a.grown)
	a.grown = a.grown[:0]
}

func (a *applier) tellMarks() {
	if a.p.cfg.Marked != nil {
		for _, m := range a.due {
			a.p.cfg.Marked(m.Index, m.Hash)
		}
	}
	a.due = a.due[:0]
}

func (a *applier) tellRedacted() {
	if a.p.cfg.Redacted != nil {
		for _, room := range a.redacted {
			a.p.cfg.Redacted(room)
		}
	}
	a.redacted = a.redacted[:0]
}

// measure tells the drift monitor how long the entries took.
func (a *applier) measure(results []any) {
	leading := a.p.isLeading()
	for _, result := range results {
		if out, ok := result.(Outcome); ok {
			messages := 0
			for _, b := range out.Blocks {
				messages += int(b.Last + 1 - b.First)
			}
			a.p.drift.Applied(out.passage, messages, leading)
			if out.traced {
				a.p.tracer.copied(&out)
			}
		}
	}
}

// isLeading may be called before Open has the group.
func (p *Partition) isLeading() bool {
	select {
	case <-p.opened:
		return p.group.Leading()
	default:
		return false
	}
}

// apply returns the entry's Outcome, or an error. The caller holds the mutex.
func (a *applier) apply(e raftlog.Entry, batch *drift.Applied) any {
	m := a.p.mu.machine
	if mark, ok := m.markBefore(e.Index); ok {
		a.p.mu.marks.add(mark)
		a.due = append(a.due, mark)
	}
	out, err := m.Apply(e.Index, e.Data)
	if err != nil {
		return a.passOver(err)
	}
	out.passage = drift.Passage{Times: e.Times, Applied: batch}
	for i := range out.Blocks {
		out.Blocks[i].applied = batch
	}
	if every := a.p.tracer.every.Load(); every > 0 {
		out.traced = a.p.follow(&e, out.Blocks, every)
	}
	a.p.mu.tail.add(out.Blocks)
	for _, b := range out.Blocks {
		a.p.metrics.applied(int(b.Last+1-b.First), len(b.Data))
		if r := a.p.mu.audience.byName[b.Room]; r != nil {
			r.last.Store(uint64(b.Last))
			a.grown = append(a.grown, r)
		}
	}
	if out.Checkpoint {
		a.p.startJob()
	}
	if out.Redacted.Last > 0 {
		a.redacted = append(a.redacted, out.Redacted.Room)
	}
	if out.Trimmed {
		a.p.metrics.trimmed()
		a.p.cleaner.nudge()
	}
	return out
}

// passOver handles an entry that the machine has refused. If the entry was written by a
// later version of roomlog, other replicas have applied it, so this one must not go on. The
// caller holds the mutex.
func (a *applier) passOver(err error) error {
	a.p.log.Error("invalid log entry skipped", "err", err)
	if errors.Is(err, errEntryVersion) {
		err = fmt.Errorf("%w: %w", raftlog.ErrUnknown, err)
		a.p.mu.failed = err
		a.p.cfg.Group.Fatal(err)
	}
	return err
}

// Restore replaces the state of this replica with a snapshot.
func (a *applier) Restore(index raftlog.Index, r io.Reader) error {
	m, err := readSnapshot(index, r)
	if err != nil {
		return err
	}
	a.p.mu.Lock()
	writing := a.p.mu.job
	a.p.mu.job = nil
	a.p.mu.Unlock()
	if writing != nil {
		writing.stop()
	}
	a.p.index.forgive()
	waiting := a.replace(m)
	a.tellRedacted()
	for _, crowd := range waiting {
		a.p.waker.later(crowd)
	}
	a.p.cleaner.nudge() // of index files from before the snapshot
	a.p.log.Info("restored from snapshot", "index", index, "rooms", m.table.len(), "sessions", len(m.sessions.byID))
	return nil
}

// replace replaces the machine, and returns the cursors that have to look again: they may have a gap now, or
// messages.
func (a *applier) replace(m *Machine) (waiting []crowd) {
	a.p.mu.Lock()
	defer a.p.mu.Unlock()
	if a.p.group != nil {
		m.chunks.hold(lacks(a.p.group))
	}
	a.p.mu.machine, a.p.mu.tail, a.p.mu.marks = m, newTail(a.p.cfg.TailBytes), nil
	a.p.mu.applied = time.Now()
	a.p.saturated.Store(m.sessions.kept >= m.keep)
	for _, r := range a.p.mu.audience.rooms {
		a.redacted = append(a.redacted, r.name) // perhaps: what was redacted and then trimmed is not listed any more
		if known := m.rooms[r.name]; known != nil {
			r.last.Store(uint64(known.last))
		}
		waiting = append(waiting, r.takeWaiting())
	}
	return waiting
}

// lacks returns the last index that is missing here but may exist on other replicas. A
// replica misses the log before its first entry, and the snapshots and index files that were
// removed before the log was.
func lacks(g *raftlog.Group) raftlog.Index {
	boundary := g.First() - 1
	if all := g.Snapshots(); boundary > 0 && len(all) > 0 {
		return max(boundary, all[0])
	}
	return boundary
}

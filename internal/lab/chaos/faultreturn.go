package chaos

import (
	"context"
	"fmt"
	"strings"
)

// laterFaults were added after the first release; see plan. Nodes return without some or all of their
// data, or are not the same ones any more.
var laterFaults = []Nemesis{
	{"wiped-disk", "disks of a minority are replaced by empty ones while the others restart; the nodes that start first may lack acked messages", onDisks, false, strikeWipedDisk},
	{"rebuild", "all nodes are restarted, most with --rebuild all, and often before the previous one has its data back; some are killed while they wait or rebuild", onProcesses, true, strikeRebuild},
	{"slow-link", "a node that was down lacks some MiB and catches up over slow links", onProcesses, false, strikeSlowLink},
	{membershipName, "nodes join, are removed, are lost, or come back with an empty disk; replicas are moved, and their number changes", onProcesses, false, strikeMembership},
}

// strikeWipedDisk empties the disks of a minority. Just before that, some of the other nodes miss
// acked messages. They are so many that they could elect a leader with the votes of the empty
// nodes.
func strikeWipedDisk(ctx context.Context, e *episode) (took int, err error) {
	if err := e.rest(ctx); err != nil {
		return 0, err
	}
	nodes, minority := e.shuffled(), (e.copies()-1)/2
	lacking, whole := nodes[:minority+1], nodes[minority+1:]
	empty := lacking[:1+e.rng.IntN(minority)]
	behind := lacking[len(empty):]
	e.began(e.names...)
	e.Stop(behind...)
	acked := e.run.rec.Acked()
	if err := wait(ctx, e.hold/2); err != nil {
		return 0, err
	}
	missed := e.run.rec.Acked() - acked
	e.Stop(e.names...)
	var lost int64
	for _, n := range empty {
		bytes, err := e.replaceDisk(n)
		if err != nil {
			return took, err
		}
		lost += bytes
		took++
	}
	e.cost = fmt.Sprintf("%s lost %d bytes, %s missed %d acks", strings.Join(empty, " and "), lost, strings.Join(behind, " and "), missed)
	if e.rng.IntN(2) == 0 {
		e.cost += ", and only these nodes ran at first"
		return took, firstOf(e.start(lacking...), wait(ctx, e.hold), e.start(whole...))
	}
	return took, e.restartAnyhow(ctx)
}

// restartAnyhow starts nodes in random order, one of them twice.
func (e *episode) restartAnyhow(ctx context.Context) error {
	for _, n := range append(e.shuffled(), e.one()) {
		e.Stop(n)
		if err := firstOf(e.start(n), wait(ctx, e.upTo(e.hold/2))); err != nil {
			return err
		}
	}
	return nil
}

package simulator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/simdisk"
	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/transport/wire"
)

// fault is a kind of fault. Its inject function starts the fault, lets it last for a while, and ends it.
type fault struct {
	name   string
	lane   lane
	inject func(*episode)
}

// lane groups the faults that must not overlap with each other.
type lane int

const (
	processLane lane = iota
	networkLane
	diskLane
	// The faults of the following lanes destroy data or change the members, which is safe only while the cluster is
	// healthy. A round therefore has at most one of them, at the start of its process lane.
	dataLossLane
	membershipLane
)

var allFaults = []fault{
	{"kill", processLane, func(e *episode) { e.takeDown(e.kill, e.some()...) }},
	{"leader-kill", processLane, func(e *episode) { e.takeDown(e.kill, e.leader()) }},
	{"power-cut", processLane, func(e *episode) { e.takeDown(e.cutPower, e.some()...) }},
	{"restart", processLane, restart},
	{"left-behind", processLane, leaveBehind},
	{"rebuild", processLane, rebuild},
	{"transfer", processLane, transfer},

	{"partition", networkLane, partition},
	{"isolate-leader", networkLane, func(e *episode) { e.cutBothWays([]string{e.leader()}, e.members()) }},
	{"cut-link", networkLane, cutLink},
	{"cut-outgoing", networkLane, func(e *episode) { e.cut([]string{e.leader()}, e.members()) }},
	{"cut-incoming", networkLane, func(e *episode) { e.cut(e.members(), []string{e.leader()}) }},
	{"cut-clients", networkLane, func(e *episode) { e.cutBothWays(e.some(), []string{clientsHost}) }},
	{"lose-replies", networkLane, func(e *episode) { e.cut(e.some(), []string{clientsHost}) }},
	{"packet-loss", networkLane, losePackets},

	{"slow-disk", diskLane, slowDisk},
	{"stalled-disk", diskLane, stallDisk},
	{"full-disk", diskLane, fillDisk},
	{"fsync-error", diskLane, failSyncs},

	{"wiped-disk", dataLossLane, wipeDisks},

	{"join", membershipLane, join},
	{"remove", membershipLane, remove},
	{"lose-node", membershipLane, loseNode},
	{"move-replica", membershipLane, moveReplica},
	{"change-copies", membershipLane, changeCopies},
}

// episode is one injection of a fault.
type episode struct {
	*simulation
	ctx  context.Context
	name string
	rng  *rand.Rand
	hold time.Duration // how long the fault lasts

	refused bool     // the cluster did not accept an operator's request, so the fault does not count
	targets []string // set by begin, after which the fault counts as injected
}

// inject runs a fault and records it in the history.
func (s *simulation) inject(ctx context.Context, f fault, rng *rand.Rand) {
	longest := pick(rng, 50*time.Millisecond, time.Second, 2*time.Second, 6*time.Second)
	e := &episode{simulation: s, ctx: ctx, name: f.name, rng: rng, hold: upTo(rng, longest)}
	if f.inject(e); e.targets != nil {
		s.log.Info("fault ends", "fault", e.name, "nodes", e.targets)
		s.rec.Nemesis(e.name, history.Fault{Phase: history.Stop, Nodes: e.targets, Count: 1})
		if !e.refused {
			s.countFault(e.name)
		}
	}
}

// begin records the start of the fault. Faults overlap, so any of them may cause a loss of quorum.
func (e *episode) begin(targets ...string) {
	e.targets = targets
	e.log.Info("fault begins", "fault", e.name, "nodes", targets, "hold", e.hold)
	e.rec.Nemesis(e.name, history.Fault{Phase: history.Start, Nodes: targets, QuorumLost: true})
}

// one returns a random member.
func (e *episode) one() string { return pick(e.rng, e.members()...) }

// some returns one member, a minority, a majority or all of them.
func (e *episode) some() []string {
	all := shuffled(e.rng, e.members())
	return all[:max(1, pick(e.rng, 1, (len(all)-1)/2, len(all)/2+1, len(all)))]
}

// leader returns the leader of a random partition, or any member if there is none.
func (e *episode) leader() string { return e.leaderOf(e.rng.IntN(e.partitions)) }

func (e *episode) leaderOf(partition int) string {
	for _, name := range shuffled(e.rng, e.members()) {
		for _, r := range e.replicas(name) {
			if r.Partition == partition && r.Leader == name {
				return name
			}
		}
	}
	return e.one()
}

func (e *episode) takeDown(how func(...string), names ...string) {
	e.begin(names...)
	how(names...)
	time.Sleep(e.hold)
	for _, name := range names { // Sometimes they come back one at a time.
		e.start(name)
		time.Sleep(pick(e.rng, 0, 0, e.hold/4))
	}
}

func restart(e *episode) {
	name := e.one()
	e.begin(name)
	e.stop(name)
	time.Sleep(e.hold)
	e.start(name)
}

// leaveBehind keeps a node down while the others write more than the retention limit, so that it needs a snapshot.
func leaveBehind(e *episode) {
	if e.retention.Bytes == 0 || e.retention.Bytes > 512<<10 {
		return
	}
	name, partition := e.one(), e.rng.IntN(e.partitions)
	e.begin(name)
	e.kill(name)
	defer e.start(name)
	ctx, cancel := context.WithTimeout(e.ctx, 5*time.Second)
	defer cancel()
	c, err := e.clients.Dial(ctx, "flood", e.one())
	if err != nil {
		return
	}
	defer c.Close()
	room := "flood"
	for i := 0; wire.PartitionOf(room, e.partitions) != partition; i++ {
		room = fmt.Sprintf("flood/%d", i)
	}
	payload := make([]byte, 16<<10)
	for left := e.retention.Bytes + 2*e.segmentBytes; left > 0 && err == nil; left -= int64(len(payload)) {
		_, err = c.Publish(ctx, room, payload)
	}
	time.Sleep(time.Second + e.hold)
}

// rebuild restarts nodes with --rebuild, often before the previous one has its data back. A node must refuse to discard
// what could be the last copy of a message.
func rebuild(e *episode) {
	names := e.some()
	e.begin(names...)
	all := e.rng.Perm(e.partitions)
	for _, name := range names {
		e.kill(name)
		e.startWith(name, slices.Sorted(slices.Values(all[:pick(e.rng, len(all), len(all), 1)])))
		time.Sleep(pick(e.rng, 0, e.hold/10, e.hold/2))
	}
	time.Sleep(e.hold)
	for _, name := range names { // Nodes that wait for each other are restarted normally, as an operator would do.
		if n := e.node(name); n == nil || n.Ready() != nil {
			e.kill(name)
			e.start(name)
		}
	}
}

func transfer(e *episode) {
	partition := e.rng.IntN(e.partitions)
	from, to := e.leaderOf(partition), e.one()
	if n := e.node(from); n != nil && from != to {
		e.begin(from, to)
		ctx, cancel := context.WithTimeout(e.ctx, 5*time.Second)
		defer cancel()
		e.refused = n.Transfer(ctx, partition, to) != nil
	}
}

// cutLink separates a leader from one other node.
func cutLink(e *episode) {
	leader := e.leader()
	others := slices.DeleteFunc(e.members(), func(name string) bool { return name == leader })
	e.cutBothWays([]string{leader}, []string{pick(e.rng, others...)})
}

func partition(e *episode) {
	all := shuffled(e.rng, e.members())
	e.cutBothWays(all[:len(all)/2], all[len(all)/2:])
}

// cut drops everything that one set of hosts sends to another.
func (e *episode) cut(from, to []string) {
	e.drop(from, to)
	e.begin(from...)
	time.Sleep(e.hold)
	e.net.Heal()
}

func (e *episode) cutBothWays(a, b []string) {
	e.drop(b, a)
	e.cut(a, b)
}

func (e *episode) drop(from, to []string) {
	for _, a := range from {
		for _, b := range to {
			if a != b {
				e.net.Cut(a, b)
			}
		}
	}
}

// losePackets loses, duplicates and reorders UDP packets, and delays TCP.
func losePackets(e *episode) {
	e.begin(e.members()...)
	e.net.SetConditions(simnet.Conditions{
		Latency: upTo(e.rng, 10*time.Millisecond), Jitter: upTo(e.rng, 50*time.Millisecond),
		Loss: pick(e.rng, 0.02, 0.1, 0.4), Duplication: 0.05,
	})
	time.Sleep(e.hold)
	e.net.SetConditions(simnet.DefaultConditions)
}

// slowDisk slows down a node's syncs. The node must not exit because of it.
func slowDisk(e *episode) {
	name := pick(e.rng, e.leader(), e.one())
	e.begin(name)
	e.machines[name].disk.SetSyncTime(pick(e.rng, 20*time.Millisecond, 200*time.Millisecond))
	time.Sleep(e.hold)
	e.machines[name].disk.SetSyncTime(e.syncTime)
}

// breakDisk applies a disk fault for a while. The node may exit because of it.
func (e *episode) breakDisk(damage, repair func(*simdisk.Disk)) (name string) {
	name = pick(e.rng, e.leader(), e.one())
	e.begin(name)
	e.setDiskFaulty(name, true)
	damage(e.machines[name].disk)
	time.Sleep(e.hold)
	repair(e.machines[name].disk)
	e.setDiskFaulty(name, false)
	return name
}

func stallDisk(e *episode) {
	e.breakDisk(func(d *simdisk.Disk) { d.SetSyncTime(e.hold) }, func(d *simdisk.Disk) { d.SetSyncTime(e.syncTime) })
}

// fillDisk leaves no free space at all, or less than the reserve.
func fillDisk(e *episode) {
	e.breakDisk(func(d *simdisk.Disk) { d.SetFree(pick[int64](e.rng, 0, diskReserve/2, diskReserve)) }, func(d *simdisk.Disk) { d.SetFree(simdisk.Plenty) })
}

func failSyncs(e *episode) {
	e.breakDisk(func(d *simdisk.Disk) { d.SetSyncError(true) }, func(d *simdisk.Disk) { d.SetSyncError(false) })
}

// wipeDisks empties the disks of a minority. Just before that, it makes other nodes miss acknowledged messages. These
// stale nodes could elect a leader if the wiped nodes voted with them, and sometimes they are the first to come back.
func wipeDisks(e *episode) {
	all := shuffled(e.rng, e.members())
	majority, wiped := all[:len(all)/2+1], all[:1]
	if !e.dynamic {
		wiped = all[:1+e.rng.IntN(len(all)/2)]
	}
	e.begin(all...)
	if e.rng.IntN(3) > 0 {
		e.kill(majority[len(wiped):]...)
		time.Sleep(e.hold / 2)
		e.kill(all...)
	}
	e.kill(wiped...)
	for _, name := range wiped {
		e.machines[name].disk.Wipe()
	}
	e.start(majority...)
	time.Sleep(e.hold)
	e.start(all...)
}

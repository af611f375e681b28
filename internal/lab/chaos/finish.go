package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

// finish ends the load and records what every node has: all rooms completely, and the hashes of the
// replicas. All faults must have ended. If a node does not deliver something within the time of a
// recovery, the history lacks it, which is an anomaly of its own.
func (r *run) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 4*recovery)
	defer cancel()
	r.load.StopPublishing()
	if err := r.untilLevel(ctx); err != nil { // publishes that were given up may still be appended
		return err
	}
	heads, err := r.heads(ctx)
	if err != nil {
		r.rec.Ready(named(r.strikes), err)
		return stuck(err)
	}
	holds, err := r.holders(ctx)
	if err != nil {
		r.rec.Ready(named(r.strikes), err)
		return stuck(err)
	}
	if err := r.load.Finish(ctx, heads, holds, recovery); err != nil {
		return err
	}
	if err := r.untilLevel(ctx); err != nil {
		return err
	}
	return r.replicas(ctx)
}

// heads reads the rooms' last seqs. Of a busy room retention must have left something, since its last messages have
// just come.
func (r *run) heads(ctx context.Context) (map[string]client.RoomInfo, error) {
	heads, err := r.load.Heads(ctx)
	for room, info := range heads {
		if r.opts.Rate >= 100 && info.Last > 0 && info.First > info.Last {
			return nil, fmt.Errorf("%s has lost all its messages: %d to %d are gone", room, 1, info.Last)
		}
	}
	return heads, err
}

// holders returns a function that reports whether a node has a replica of a room.
func (r *run) holders(ctx context.Context) (func(node, room string) bool, error) {
	all, err := r.allReplicas(ctx)
	return func(node, room string) bool {
		partition := wire.PartitionOf(room, r.cluster.partitions)
		return slices.ContainsFunc(all[node], func(p admin.PartitionStatus) bool { return p.Partition == partition })
	}, err
}

// untilLevel waits until all replicas of each partition have applied the same entries. If that
// takes longer than a recovery may take, the history attributes it to the last faults.
func (r *run) untilLevel(ctx context.Context) error {
	leveling, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	for {
		all, err := r.allReplicas(leveling)
		if err == nil && r.level(all) {
			return nil
		}
		if wait(leveling, 50*time.Millisecond) != nil {
			if err == nil {
				err = errors.New("replicas have not applied the same entries")
			}
			r.rec.Ready(named(r.strikes), err)
			return firstOf(ctx.Err(), stuck(err))
		}
	}
}

// allReplicas returns the replicas of all nodes.
func (r *run) allReplicas(ctx context.Context) (map[string][]admin.PartitionStatus, error) {
	all := map[string][]admin.PartitionStatus{}
	for _, n := range r.cluster.names {
		found, err := r.cluster.replicas(ctx, n)
		if err != nil {
			return nil, fmt.Errorf("no answer from %s about its replicas: %w", n, err)
		}
		all[n] = found
	}
	return all, nil
}

// replicas records the replicas' hashes.
func (r *run) replicas(ctx context.Context) error {
	all, err := r.allReplicas(ctx)
	for _, n := range r.cluster.names {
		for _, replica := range all[n] {
			r.rec.Replica(n, replica)
		}
	}
	return err
}

// level reports whether every partition has all its replicas, and these have applied the same entries.
func (r *run) level(all map[string][]admin.PartitionStatus) bool {
	held, applied := map[int]int{}, map[int]uint64{}
	for _, replicas := range all {
		for _, p := range replicas {
			if held[p.Partition]++; held[p.Partition] > 1 && applied[p.Partition] != p.Applied {
				return false
			}
			applied[p.Partition] = p.Applied
		}
	}
	for p := range r.cluster.partitions {
		if held[p] != r.cluster.copies() {
			return false
		}
	}
	return true
}

// compare stops all nodes and compares their logs and snapshots byte by byte.
func (r *run) compare(ctx context.Context) error {
	names := r.cluster.names
	for _, n := range names {
		if err := r.cluster.Terminate(n); err != nil {
			return err
		}
	}
	for _, n := range names {
		select {
		case <-r.cluster.Ended(n):
		case <-time.After(recovery):
			err := fmt.Errorf("%s did not stop", n)
			r.rec.Ready(named(r.strikes), err)
			return stuck(err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	with := names[:1]
	if r.changes != nil { // no node has all partitions
		with = names
	}
	for i, one := range with {
		for _, other := range names[i+1:] {
			said, err := exec.CommandContext(ctx, r.cluster.binary, "verify", r.cluster.Disks[one].Dir(),
				"--against", r.cluster.Disks[other].Dir()).CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(said))
			}
			r.rec.Compared(one, other, err)
		}
	}
	return nil
}

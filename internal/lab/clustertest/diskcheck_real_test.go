//go:build linux && real

package clustertest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/admin"
)

// holds waits until all replicas have applied the same entries. It returns the first seq of each
// room, which must then be the same on all nodes.
func (d *onDisks) holds() (first map[string]uint64, err error) {
	d.tb.Helper()
	d.until("the replicas have applied the same", func() bool {
		before, same := d.applied()
		if !same {
			return false
		}
		first, err = map[string]uint64{}, nil
		for _, node := range d.Layout().Nodes {
			for _, room := range d.rooms {
				st, failed := d.roomStatus(node, room)
				if failed != nil {
					return false
				}
				if known, ok := first[room]; ok && known != st.First {
					err = fmt.Errorf("room %s begins at %d on %s, at %d elsewhere, after the same entries", room, st.First, node.Name, known)
				}
				first[room] = st.First
			}
		}
		after, same := d.applied()
		return same && slices.Equal(before, after)
	})
	return first, err
}

// applied returns the applied index of each partition; same is false if the nodes differ.
func (d *onDisks) applied() (all []uint64, same bool) {
	for i, node := range d.Layout().Nodes {
		replicas, err := d.Replicas(node.Name)
		if err != nil {
			return nil, false
		}
		for id, r := range replicas {
			if i == 0 {
				all = append(all, r.Applied)
			} else if all[id] != r.Applied {
				return nil, false
			}
		}
	}
	return all, true
}

// roomStatus asks a node what its own replica holds of a room.
func (d *onDisks) roomStatus(n devcluster.Node, room string) (st admin.RoomStatus, err error) {
	return st, d.Operators.Node(n.Name).Get(d.tb.Context(), "/v1/room?name="+url.QueryEscape(room), &st)
}

// check reads every room completely from every node, and compares the messages with the publishes
// and the acks. A room may begin with a gap for trimmed messages, which must be the same on all
// nodes. lost is the number of acked messages that a node lacks or has at another seq.
func (d *onDisks) check() (lost int, err error) {
	d.tb.Helper()
	for {
		before, err := d.holds()
		if err != nil {
			return 0, err
		}
		lost, err := d.compare(before)
		if err == nil {
			return 0, nil
		}
		after, again := d.holds()
		if again != nil || maps.Equal(before, after) {
			return lost, errors.Join(err, again)
		} // something was trimmed during the read; this stops at some point
	}
}

// compare checks the rooms of all nodes; first holds the first seq of each room.
func (d *onDisks) compare(first map[string]uint64) (lost int, err error) {
	d.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, node := range d.Layout().Nodes {
		c := d.Client("", node.Name)
		for _, room := range d.rooms {
			info, err := c.Room(ctx, room)
			d.must(err)
			got, err := ReadRoom(ctx, c, room, info.Last)
			d.must(err)
			if from := first[room]; from > 1 {
				want := client.Gap{From: 1, To: from - 1, Reason: client.ReasonTrimmed}
				if len(got) == 0 || got[0].Gap == nil || *got[0].Gap != want {
					return 0, fmt.Errorf("on %s: room %s begins at %d, but the gap before it does not come first: %s", node.Name, room, from, began(got))
				}
				got = got[1:]
			}
			if n := d.History.lost(room, first[room], got); n > 0 {
				return n, fmt.Errorf("on %s: room %s: %d acked messages are lost", node.Name, room, n)
			}
			if err := d.History.checkFrom(room, first[room], got); err != nil {
				return 0, fmt.Errorf("on %s: %w", node.Name, err)
			}
			if err := d.History.published(room, got); err != nil {
				return 0, fmt.Errorf("on %s: %w", node.Name, err)
			}
		}
		c.Close()
	}
	return 0, nil
}

// began describes the first message.
func began(got []client.Message) string {
	if len(got) == 0 {
		return "nothing comes"
	}
	return fmt.Sprintf("seq %d, gap %+v", got[0].Seq, got[0].Gap)
}

// lost counts the acked messages from seq first on that are not at the acked seq.
func (h *History) lost(room string, first uint64, got []client.Message) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for seq, payload := range h.acks[room] {
		switch {
		case seq != 0 && seq < first:
		case seq == 0 || seq-first >= uint64(len(got)) || digest(string(got[seq-first].Payload)) != payload:
			n++
		}
	}
	return n
}

// published returns an error if the room holds a message that nobody published to it.
func (h *History) published(room string, got []client.Message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := map[string]bool{}
	for key, payloads := range h.tried {
		if strings.HasSuffix(key, "\x00"+room) {
			for _, payload := range payloads {
				known[payload] = true
			}
		}
	}
	for _, m := range got {
		if payload := digest(string(m.Payload)); !known[payload] {
			return fmt.Errorf("room %s: seq %d is %q, which nobody published to it", room, m.Seq, payload)
		}
	}
	return nil
}

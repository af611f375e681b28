package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/roomlog/roomlog/internal/lab/faultclock"
)

// Nemesis is a kind of fault.
type Nemesis struct {
	Name    string `json:"name"`
	Meaning string `json:"meaning"`

	// kind is the part of the system that it affects. Two nemeses of different kinds may strike
	// at the same time.
	kind kind
	// ends is set if the fault may make nodes end by themselves.
	ends bool

	// strike causes the fault, keeps it up for a time, and ends it. took is how often the fault
	// took effect; 0 means never.
	strike func(ctx context.Context, e *episode) (took int, err error)
}

func (n Nemesis) same(other Nemesis) bool { return n.Name == other.Name }

// kind is the part of the system that a nemesis affects.
type kind int

const (
	onProcesses kind = iota
	onNetwork
	onDisks
	onClocks
	onClients
)

// Nemeses returns all nemeses, in the order of the documentation.
func Nemeses() []Nemesis { return slices.Concat(firstFaults(), laterFaults) }

// isSupported reports whether a nemesis can strike on this system.
func (n Nemesis) isSupported() bool { return n.kind != onClocks || faultclock.Supported }

// firstFaults are those of the first release.
func firstFaults() []Nemesis {
	return slices.Concat(processFaults, networkFaults, diskFaults, clockFaults, clientFaults)
}

// Mix as the name of a nemesis means that sometimes two strike at the same time.
const Mix = "mix"

// find returns the nemeses with these names; without names, or with only Mix, all that this system supports.
func find(names []string) ([]Nemesis, error) {
	all := Nemeses()
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == Mix })
	if len(names) == 0 {
		return slices.DeleteFunc(all, func(n Nemesis) bool { return !n.isSupported() }), nil
	}
	found := make([]Nemesis, 0, len(names))
	for _, name := range names {
		i := slices.IndexFunc(all, func(n Nemesis) bool { return n.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no nemesis %q: use %s, or %s", name, strings.Join(nemesisNames(), ", "), Mix)
		}
		if !all[i].isSupported() {
			return nil, fmt.Errorf("%s: %w", name, faultclock.ErrUnsupported)
		}
		found = append(found, all[i])
	}
	return found, nil
}

func nemesisNames() (names []string) {
	for _, n := range Nemeses() {
		names = append(names, n.Name)
	}
	return names
}

// episode is one strike of a nemesis.
type episode struct {
	*cluster
	run   *run
	rng   *rand.Rand
	hold  time.Duration           // how long the fault should last
	began func(targets ...string) // records in the history that the fault has begun
	cost  string                  // what the fault did, in words for the history; may be ""
}

// wait waits for d; it returns ctx's error if that ends first.
func wait(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// one picks a random node.
func (e *episode) one() string { return e.names[e.rng.IntN(len(e.names))] }

// some picks one node, a minority, a majority or all.
func (e *episode) some() []string {
	n := len(e.names)
	return e.draw([]int{1, (n - 1) / 2, n/2 + 1, n}[e.rng.IntN(4)])
}

// draw picks count different nodes.
func (e *episode) draw(count int) []string {
	nodes := e.shuffled()[:count]
	slices.Sort(nodes)
	return nodes
}

// shuffled returns all nodes in random order.
func (e *episode) shuffled() (nodes []string) {
	for _, i := range e.rng.Perm(len(e.names)) {
		nodes = append(nodes, e.names[i])
	}
	return nodes
}

// upTo returns a random time shorter than d.
func (e *episode) upTo(d time.Duration) time.Duration { return time.Duration(e.rng.Int64N(int64(d))) }

// others returns all other nodes.
func (e *episode) others(than ...string) []string {
	return slices.DeleteFunc(slices.Clone(e.names), func(n string) bool { return slices.Contains(than, n) })
}

// aLeader returns the node that leads a random partition, or any node if none does.
func (e *episode) aLeader(ctx context.Context) string {
	if leader := e.leader(ctx, e.rng.IntN(e.partitions)); leader != "" {
		return leader
	}
	return e.one()
}

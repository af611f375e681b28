package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// readAll reads all entries from an index to the end, up to maxBytes at a time.
func readAll(t *testing.T, g *Group, from Index, maxBytes int) []string {
	t.Helper()
	var all []string
	var last Index
	for {
		got, next, err := g.Read(from, maxBytes)
		if err != nil {
			t.Fatalf("Read(%d): %v", from, err)
		}
		for _, e := range got {
			if e.Index <= last || e.Index < from || e.Index >= next || e.Term == 0 {
				t.Errorf("Read(%d) returned entry %d of term %d and next %d", from, e.Index, e.Term, next)
			}
			last = e.Index
			all = append(all, string(e.Data))
		}
		if len(got) == 0 {
			if next != max(from, g.Applied()+1) {
				t.Errorf("Read(%d) ends at %d, applied is %d", from, next, g.Applied())
			}
			return all
		}
		from = next
	}
}

func TestRead(t *testing.T) { simtest.Run(t, testRead) }

func testRead(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	c.ringBytes = 20 * (entryOverhead + 5) // most entries are read from disk
	t.Cleanup(c.end)
	for _, name := range c.names {
		c.open(name)
	}
	var want []string
	for i := range 60 {
		if i%20 == 10 { // each election adds no-ops and barriers to the log
			c.handTo(c.others(c.leader())[0].name)
		}
		want = append(want, fmt.Sprintf("m%04d", i))
		c.publish(want[i])
	}
	c.agree("m0059")
	for _, n := range c.alive() {
		for _, maxBytes := range []int{1, 5, 6, 64, 1 << 20} {
			if got := readAll(t, n.group, 0, maxBytes); !slices.Equal(got, want) {
				t.Errorf("%s read %q, up to %d bytes at a time", n.name, got, maxBytes)
			}
		}
		got, next, err := n.group.Read(1, 11)
		if err != nil || len(got) != 3 || next != got[2].Index+1 {
			t.Errorf("Read of up to 11 bytes returned %d entries of 5 bytes, next %d, %v", len(got), next, err)
		}
		beyond := n.group.Applied() + 100
		if got, next, err := n.group.Read(beyond, 100); len(got) > 0 || next != beyond || err != nil {
			t.Errorf("Read beyond the end = %d entries, %d, %v", len(got), next, err)
		}
	}
}

// TestReadWaitsForTheMachine checks that Read returns no entry that is committed, but still being
// applied.
func TestReadWaitsForTheMachine(t *testing.T) { simtest.Run(t, testReadWaitsForTheMachine) }

func testReadWaitsForTheMachine(t *testing.T) {
	c := ruledCluster(t, 1)
	n := c.leader()
	c.publish("a")
	applied := n.group.Applied()
	n.machine.gate.shut()
	p := n.group.Propose([]byte("b"))
	c.await("the machine to be busy", n.machine.gate.holds)
	c.await("the commit", func() bool { return n.group.Status().Commit > applied })
	if got := readAll(t, n.group, 1, 100); !slices.Equal(got, []string{"a"}) {
		t.Errorf("with the machine busy, read %q", got)
	}
	if n.group.Applied() != applied || n.group.CaughtUp() {
		t.Errorf("with the machine busy, applied is %d, caught up is %v", n.group.Applied(), n.group.CaughtUp())
	}
	n.machine.gate.open()
	if _, err := p.Wait(soon(t)); err != nil {
		t.Fatal(err)
	}
	if got := readAll(t, n.group, 1, 100); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("read %q", got)
	}
}

func TestReadOfWhatIsNotHeld(t *testing.T) { simtest.Run(t, testReadOfWhatIsNotHeld) }

func testReadOfWhatIsNotHeld(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 1)
	c.change = func(cfg *Config) { cfg.SegmentBytes = smallSegment }
	t.Cleanup(c.end)
	n := c.open("n1")
	last := fill(c, "a", 4*smallSegment)
	floor := c.saveAll()
	c.publish("b")
	c.trimAll(floor)
	first := n.group.First()
	if st := n.group.Status(); first < 2 || first > floor+1 || st.First != first {
		t.Fatalf("the log was trimmed to %d, but begins at %d; Status says %d", floor, first, st.First)
	}
	n.group.store.ring.cut(0)
	for _, from := range []Index{0, 1, first - 1} {
		for _, maxBytes := range []int{100, 1 << 20} {
			if got, next, err := n.group.Read(from, maxBytes); !errors.Is(err, ErrNotFound) || len(got) > 0 || next != max(from, 1) {
				t.Errorf("Read(%d, %d) = %d entries, %d, %v", from, maxBytes, len(got), next, err)
			}
		}
	}
	for _, maxBytes := range []int{100, 1 << 20} {
		got := readAll(t, n.group, first, maxBytes)
		if k := len(got); k != int(floor-first)+2 || got[k-1] != "b" || k > 1 && got[k-2] != last {
			t.Errorf("read from %d to %d, up to %d bytes at a time: got %d entries that end with %.60q", first, floor+1, maxBytes, k, got[max(k-2, 0):])
		}
	}
}

// smallSegment is a segment size that tests fill quickly.
const smallSegment = 256 << 10

// fill publishes entries until they hold the given number of bytes, and returns the last one.
func fill(c *cluster, name string, bytes int) (last string) {
	c.t.Helper()
	const size = 16 << 10
	for i := range bytes / size {
		last = fmt.Sprintf("%s%06d%s", name, i, strings.Repeat(".", size))
		c.publish(last)
	}
	return last
}

func TestStatus(t *testing.T) { simtest.Run(t, testStatus) }

func testStatus(t *testing.T) {
	c := ruledCluster(t, 3)
	for _, name := range []string{"n2", "n3", "n1"} { // elections without any message
		c.handTo(name)
	}
	for _, n := range c.alive() {
		c.await(n.name+" to have caught up", func() bool {
			st := n.group.Status()
			return n.group.CaughtUp() && st.Commit == c.nodes["n1"].group.Status().Last && st.Applied == st.Commit
		})
	}
	if applied := c.nodes["n1"].group.Applied(); applied > 1 {
		t.Errorf("applied is %d, but no message was published", applied)
	}
	c.publish("a")
	c.handTo("n2")
	c.agree("a")
	for _, n := range c.alive() {
		c.await(n.name+" to have caught up", func() bool {
			st := n.group.Status()
			return n.group.CaughtUp() && st.Commit == c.nodes["n2"].group.Status().Last && st.Applied == st.Commit
		})
		st := n.group.Status()
		if st.Leader != "n2" || st.Term < 3 || st.First != 1 || st.Last != st.Commit || st.Bytes == 0 || !st.Voter || !slices.Equal(st.Voters, c.names) {
			t.Errorf("%s: %+v", n.name, st)
		}
	}
}

// TestCaughtUpAfterARestart checks that a replica that has just started does not count as caught
// up. It knows no commit yet, whatever its log holds.
func TestCaughtUpAfterARestart(t *testing.T) { simtest.Run(t, testCaughtUpAfterARestart) }

func testCaughtUpAfterARestart(t *testing.T) {
	c := newCluster(t, 3)
	c.publish("a")
	for _, name := range c.names {
		c.kill(name)
	}
	n := c.open("n1")
	if n.group.CaughtUp() || n.group.Status().Applied != 0 {
		t.Errorf("n1 has caught up without a majority: %+v", n.group.Status())
	}
	c.open("n2")
	c.await("n1 to catch up", n.group.CaughtUp)
	if !n.machine.has("a") {
		t.Error("n1 has caught up without the entry")
	}
}

// TestDeposedLeader checks that a replica truncates the entries that only it has once it learns of
// the next leader.
func TestDeposedLeader(t *testing.T) { simtest.Run(t, testDeposedLeader) }

func testDeposedLeader(t *testing.T) {
	c := newCluster(t, 3)
	c.publish("before")
	old := c.leader()
	c.isolate(old.name)
	last := old.group.Status().Last
	var lost []*Proposal
	for i := range 5 {
		lost = append(lost, old.group.Propose(fmt.Appendf(nil, "lost %d", i)))
	}
	for _, p := range lost {
		if _, err := p.Wait(soon(t)); !errors.Is(err, ErrUnknown) {
			t.Fatalf("the isolated leader answered %v, want ErrUnknown", err)
		}
	}
	var l raft.Log
	if !old.group.store.ring.get(uint64(last)+5, &l) || string(l.Data) != "lost 4" {
		t.Fatalf("the isolated leader does not hold entry %d in memory", last+5)
	}
	c.await("another leader", func() bool {
		return slices.ContainsFunc(c.others(old), func(n *node) bool { return n.group.Leading() })
	})
	for i := range 3 {
		c.publish(fmt.Sprintf("kept %d", i))
	}
	c.heal()
	c.publish("last")
	if got, want := c.agree("last"), []string{"before", "kept 0", "kept 1", "kept 2", "last"}; !slices.Equal(got, want) {
		t.Errorf("the machines applied %q", got)
	}
	c.sameLogs()
}

// sameLogs waits until all replicas' logs end at the same index. Then it compares them entry by
// entry, in memory and on disk.
func (c *cluster) sameLogs() {
	c.t.Helper()
	all := c.alive()
	var last uint64
	c.await("logs of the same length", func() bool {
		last, _ = all[0].group.store.LastIndex()
		return !slices.ContainsFunc(all, func(n *node) bool { l, _ := n.group.store.LastIndex(); return l != last })
	})
	first := slices.MaxFunc(all, func(a, b *node) int { return cmp.Compare(a.group.First(), b.group.First()) }).group.First()
	for i := uint64(first); i <= last; i++ {
		var want raft.Log
		if err := all[0].group.store.disk.GetLog(i, &want); err != nil {
			c.t.Fatalf("entry %d: %v", i, err)
		}
		for _, n := range all {
			for where, get := range map[string]func(uint64, *raft.Log) error{"memory": n.group.store.GetLog, "disk": n.group.store.disk.GetLog} {
				var got raft.Log
				if err := get(i, &got); err != nil || got.Term != want.Term || got.Type != want.Type || string(got.Data) != string(want.Data) {
					c.t.Errorf("%s: entry %d in %s is %d %q, %v; want %d %q", n.name, i, where, got.Term, got.Data, err, want.Term, want.Data)
				}
			}
		}
	}
}

// TestCloseLeavesNoGoroutine checks that the goroutines of a group have ended when Close returns, without waiting
// for any timeout.
func TestCloseLeavesNoGoroutine(t *testing.T) { simtest.RunSerial(t, testCloseLeavesNoGoroutine) }

func testCloseLeavesNoGoroutine(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.leader()
	c.publish("a")
	c.separate(c.others(leader)[0].name, leader.name)
	c.publish("b")
	c.await("a request to be held", func() bool { return c.net.waitingAt(leader.name) > 0 })
	if err := leader.group.Barrier(soon(t)); err != nil {
		t.Error(err)
	}
	for _, n := range c.alive() {
		c.kill(n.name)
	}
	synctest.Wait()
	if left := otherGoroutines(); left != "" {
		t.Errorf("goroutines that remain after Close:\n%s", left)
	}
}

// otherGoroutines returns the stack traces of the goroutines that groups have started in the caller's bubble.
func otherGoroutines() string {
	buf := make([]byte, 1<<20)
	stacks := strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n")
	bubble := regexp.MustCompile(`synctest bubble \d+\b`)
	own := bubble.FindString(stacks[0]) // The first stack is the caller's.
	return strings.Join(slices.DeleteFunc(stacks[1:], func(stack string) bool {
		raft := strings.Contains(stack, "hashicorp/raft.") || strings.Contains(stack, "roomlog/raftlog.(*")
		return !raft || bubble.FindString(stack) != own
	}), "\n\n")
}

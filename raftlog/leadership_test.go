package raftlog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func TestBarrier(t *testing.T) { simtest.Run(t, testBarrier) }

func testBarrier(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	leader := c.leader()
	for _, n := range c.others(leader) {
		if err := n.group.Barrier(soon(t)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Barrier on a follower = %v, want ErrNotLeader", err)
		}
		if err := n.group.Confirm(soon(t)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Confirm on a follower = %v, want ErrNotLeader", err)
		}
	}

	// An entry is committed, but the machine is blocked. Callers that arrive meanwhile share the
	// next barrier.
	const callers = 60
	before := leader.group.Status().Last
	leader.machine.gate.shut()
	busy := leader.group.Propose([]byte("b"))
	c.await("the machine to be busy", leader.machine.gate.holds)
	var done sync.WaitGroup
	var early atomic.Int32
	for range callers {
		done.Go(func() {
			if err := leader.group.Barrier(soon(t)); err != nil {
				t.Errorf("Barrier = %v", err)
			}
			if !leader.machine.has("b") {
				early.Add(1)
			}
		})
		synctest.Wait() // Otherwise all callers could arrive before the first barrier has begun, and share it.
	}
	leader.machine.gate.open()
	done.Wait()
	if _, err := busy.Wait(soon(t)); err != nil {
		t.Fatal(err)
	}
	if n := early.Load(); n > 0 {
		t.Errorf("%d barriers returned before the committed entry was applied", n)
	}
	if grown := leader.group.Status().Last - before - 1; grown != 2 {
		t.Errorf("%d callers added %d entries, want one for the first caller and one for the others", callers, grown)
	}
	if err := leader.group.Confirm(soon(t)); err != nil {
		t.Errorf("Confirm = %v", err)
	}
}

func TestSharedBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b sharedBarrier
		rounds := make(chan error)
		runs := 0
		run := func() error { runs++; return <-rounds }
		answers := make(chan error, 100)
		call := func(ctx context.Context) {
			go func() { answers <- b.wait(ctx, run) }()
			synctest.Wait()
		}
		call(t.Context()) // its round begins at once
		leaving, leave := context.WithCancel(t.Context())
		call(leaving)
		for range 50 {
			call(t.Context())
		}
		leave()
		if err := <-answers; !errors.Is(err, context.Canceled) {
			t.Errorf("the caller that left got %v", err)
		}
		if runs != 1 {
			t.Fatalf("%d rounds run at once, want 1", runs)
		}
		rounds <- nil
		if err := <-answers; err != nil {
			t.Errorf("the first caller got %v", err)
		}
		synctest.Wait()
		if len(answers) > 0 {
			t.Fatal("callers got the answer of a round that began before they called")
		}
		failure := errors.New("failure")
		rounds <- failure
		for range 50 {
			if err := <-answers; err != failure {
				t.Errorf("a caller got %v, want the answer of its round", err)
			}
		}
		synctest.Wait()
		if runs != 2 {
			t.Errorf("%d rounds, want 2", runs)
		}
		call(t.Context()) // a later caller starts another round
		rounds <- nil
		if err := <-answers; err != nil {
			t.Error(err)
		}
	})
}

// TestConfirmWaitsForTheFirstCommit checks that Confirm waits until a new leader has applied
// everything that earlier leaders committed. A majority may answer before that.
func TestConfirmWaitsForTheFirstCommit(t *testing.T) {
	simtest.Run(t, testConfirmWaitsForTheFirstCommit)
}

func testConfirmWaitsForTheFirstCommit(t *testing.T) {
	c := ruledCluster(t, 3)
	c.handTo("n1")
	heir := c.nodes["n2"]
	heir.machine.gate.shut()
	c.publish("acknowledged")
	c.await("the heir's machine to be busy", heir.machine.gate.holds)
	if err := c.nodes["n1"].group.Transfer(soon(t), "n2"); err != nil {
		t.Fatal(err)
	}
	c.await("the heir to lead", func() bool { return heir.group.leadingNow() != nil })
	ctx, cancel := context.WithTimeout(context.Background(), testHeartbeat)
	defer cancel()
	if err := heir.group.Confirm(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Confirm = %v before the machine has applied everything", err)
	}
	heir.machine.gate.open()
	if err := heir.group.Confirm(soon(t)); err != nil {
		t.Errorf("Confirm = %v", err)
	}
	if !heir.machine.has("acknowledged") {
		t.Error("Confirm returned before the machine had applied everything")
	}
}

// TestConfirmSeesThatATermHasPassed checks that a confirmation does not outlive its term. Here n1
// loses leadership and wins it back before its group notices.
func TestConfirmSeesThatATermHasPassed(t *testing.T) {
	simtest.Run(t, testConfirmSeesThatATermHasPassed)
}

func testConfirmSeesThatATermHasPassed(t *testing.T) {
	c := ruledCluster(t, 3)
	c.handTo("n2")
	n1 := c.nodes["n1"]
	n1.roles.shut()
	if err := c.nodes["n2"].group.Transfer(soon(t), "n1"); err != nil {
		t.Fatal(err)
	}
	c.await("n1 to follow its role no more", func() bool {
		l := n1.group.leadingNow()
		return l != nil && isClosed(l.confirmed) && n1.roles.holds()
	})
	if err := n1.group.Confirm(soon(t)); err != nil {
		t.Fatal(err)
	}

	n1.machine.gate.shut()
	if err := n1.group.Transfer(soon(t), "n2"); err != nil {
		t.Fatal(err)
	}
	c.await("n2 to lead", func() bool { return c.nodes["n2"].group.Leading() })
	if _, err := c.nodes["n2"].group.Propose([]byte("acknowledged")).Wait(soon(t)); err != nil {
		t.Fatal(err)
	}
	if err := c.nodes["n2"].group.Transfer(soon(t), "n1"); err != nil {
		t.Fatal(err)
	}
	c.await("n1 to lead", n1.group.Leading)
	if n1.machine.has("acknowledged") {
		t.Fatal("the machine has already applied the entry")
	}
	if err := n1.group.Confirm(soon(t)); !errors.Is(err, ErrNotLeader) {
		t.Errorf("Confirm = %v, but the machine has not applied an acknowledged entry", err)
	}
	n1.roles.open()
	n1.machine.gate.open()
	c.await("n1 to confirm its new term", func() bool { return n1.group.Confirm(soon(t)) == nil })
	if !n1.machine.has("acknowledged") {
		t.Error("Confirm returned before the machine had applied everything")
	}
}

// TestLastContactAtStart checks that LastContact begins with the start of the replica. A replica
// that has just started has not been without a leader for long.
func TestLastContactAtStart(t *testing.T) { simtest.Run(t, testLastContactAtStart) }

func testLastContactAtStart(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	t.Cleanup(c.end)
	began := time.Now()
	n := c.open("n1") // alone, so it finds no leader
	if last := n.group.LastContact(); !last.Equal(began) {
		t.Errorf("LastContact = %v, but the replica began at %v", last, began)
	}
}

// TestQuestionsOfAnIsolatedLeader checks that Confirm and Barrier return when the lease of an
// isolated leader ends, even if ctx does not.
func TestQuestionsOfAnIsolatedLeader(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string]func(*Group, context.Context) error{
		"Confirm": (*Group).Confirm,
		"Barrier": (*Group).Barrier,
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c := newCluster(t, 3)
				leader := c.leader()
				c.isolate(leader.name)
				var err error
				c.takes(name, 0, leader.group.raftConfig().LeaderLeaseTimeout+10*time.Millisecond, func() { // Raft checks the lease at most every 10 ms.
					err = within(t, patience, name, func() error { return ask(leader.group, context.Background()) })
				})
				if !errors.Is(err, ErrNotLeader) {
					t.Errorf("%s = %v, want ErrNotLeader", name, err)
				}
			})
		})
	}
}

func TestTransfer(t *testing.T) { simtest.Run(t, testTransfer) }

func testTransfer(t *testing.T) {
	c := ruledCluster(t, 3)
	c.publish("a")
	for _, name := range []string{"n3", "n1"} {
		leader := c.leader()
		if leader.name == name {
			continue
		}
		if err := leader.group.Transfer(soon(t), name); err != nil {
			t.Fatalf("to %s: %v", name, err)
		}
		if got := c.leader().name; got != name {
			t.Errorf("transferred to %s, but %s leads", name, got)
		}
	}
	leader := c.leader()
	if err := leader.group.Transfer(soon(t), ""); err != nil {
		t.Errorf("to anyone: %v", err)
	}
	if c.leader() == leader {
		t.Errorf("%s still leads", leader.name)
	}
	if err := leader.group.Transfer(soon(t), "n2"); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a follower's Transfer = %v, want ErrNotLeader", err)
	}
	if err := c.leader().group.Transfer(soon(t), "n9"); err == nil {
		t.Error("leadership was transferred to an unknown node")
	}
	c.publish("b")
	c.agree("b")
}

func TestTransferWithANodeAway(t *testing.T) { simtest.Run(t, testTransferWithANodeAway) }

func testTransferWithANodeAway(t *testing.T) {
	c := ruledCluster(t, 3)
	for i, away := range c.names {
		leader := c.handTo(c.names[(i+1)%len(c.names)])
		c.kill(away)
		if i == 0 {
			c.publish("a") // the others' replication may be ahead of the dead node's
		}
		err := within(t, patience, "Transfer", func() error { return leader.group.Transfer(context.Background(), away) })
		if err == nil || !strings.Contains(err.Error(), away+" is not reachable") {
			t.Errorf("Transfer to a dead node = %v", err)
		}
		if _, err := leader.group.Propose([]byte("on")).Wait(soon(t)); err != nil {
			t.Errorf("after the failed transfer a proposal got %v", err)
		}
		if err := leader.group.Transfer(soon(t), ""); err != nil {
			t.Errorf("Transfer with %s away = %v", away, err)
		}
		if c.leader() == leader {
			t.Errorf("%s still leads", leader.name)
		}
		c.open(away)
		c.leader()
	}
}

// TestTransferPassesOverANodeThatDiedInSilence checks that Transfer does not choose a dead node.
// Raft itself would accept a node that died after the last write.
func TestTransferPassesOverANodeThatDiedInSilence(t *testing.T) {
	simtest.Run(t, testTransferPassesOverANodeThatDiedInSilence)
}

func testTransferPassesOverANodeThatDiedInSilence(t *testing.T) {
	c := ruledCluster(t, 3)
	leader := c.handTo("n3")
	c.publish("a")
	c.agree("a")
	c.sameLogs()
	c.kill("n1")
	if err := leader.group.Transfer(soon(t), ""); err != nil {
		t.Errorf("Transfer = %v", err)
	}
	if got := c.leader().name; got != "n2" {
		t.Errorf("%s leads, want n2", got)
	}
}

func TestStuckTransferObserve(t *testing.T) {
	const limit = 300
	type step struct {
		at   int // milliseconds
		err  error
		term bool // a new period of leadership begins instead
		want bool
	}
	refused, other := raft.ErrLeadershipTransferInProgress, raft.ErrNotLeader
	for _, tt := range []struct {
		name  string
		steps []step
	}{
		{name: "one refusal", steps: []step{{at: 0, err: refused}}},
		{name: "a short row", steps: []step{{at: 0, err: refused}, {at: 150, err: refused}, {at: 300, err: refused}}},
		{name: "a long row", steps: []step{{at: 0, err: refused}, {at: 150, err: refused}, {at: 301, err: refused, want: true}}},
		{name: "wrapped", steps: []step{{at: 0, err: fmt.Errorf("%w", refused)}, {at: 301, err: refused, want: true}}},
		{name: "a success between", steps: []step{{at: 0, err: refused}, {at: 290, err: nil}, {at: 301, err: refused}, {at: 602, err: refused, want: true}}},
		{name: "another error between", steps: []step{{at: 0, err: refused}, {at: 290, err: other}, {at: 301, err: refused}}},
		{name: "told once in a row", steps: []step{{at: 0, err: refused}, {at: 301, err: refused, want: true}, {at: 302, err: refused}, {at: 603, err: refused, want: true}}},
		{name: "a refusal of an earlier term", steps: []step{{at: 0, err: refused}, {term: true}, {at: 9000, err: refused}, {at: 9300, err: refused}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := stuckTransfer{limit: limit * time.Millisecond}
			start := time.Unix(1e9, 0)
			for i, step := range tt.steps {
				if step.term {
					s.reset()
					continue
				}
				if got := s.observe(step.err, start.Add(time.Duration(step.at)*time.Millisecond)); got != step.want {
					t.Errorf("step %d: observe = %v, want %v", i, got, step.want)
				}
			}
		})
	}
}

// TestStuckTransferIsOvercome checks that a leader recovers from raft's bug #696: after two
// transfers to a peer whose replication is blocked, raft refuses proposals forever. Group.Transfer
// avoids this, so the test calls raft directly.
func TestStuckTransferIsOvercome(t *testing.T) { simtest.Run(t, testStuckTransferIsOvercome) }

func testStuckTransferIsOvercome(t *testing.T) {
	c := newCluster(t, 3)
	leader := c.handTo("n1")
	inst := leader.group.instance()
	c.publish("before")
	c.kill("n3")
	c.publish("n3 lags")
	c.await("n3 to be waited for", func() bool { return c.net.waitingAt("n1") > 0 })
	for range 2 {
		if err := inst.raft.LeadershipTransferToServer("n3", "n3").Error(); err == nil || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Fatalf("a transfer to a dead node = %v, want a timeout", err)
		}
		synctest.Wait() // Raft answers before it has ended the transfer.
	}
	if _, err := leader.group.Propose([]byte("refused")).Wait(soon(t)); !errors.Is(err, ErrTransferring) {
		t.Fatalf("the transfer is not stuck: a proposal got %v", err)
	}
	c.publish("after")
	c.await("raft to be restarted", func() bool { return leader.group.instance() != inst && leader.group.instance() != nil })
	c.open("n3")
	for _, data := range c.agree("after") {
		if data == "refused" {
			t.Error("a proposal that got ErrTransferring was applied")
		}
	}
}

// TestRestartUnderLoad restarts raft under load. The machine must not notice, and every proposal
// must be answered.
func TestRestartUnderLoad(t *testing.T) { simtest.Run(t, testRestartUnderLoad) }

func testRestartUnderLoad(t *testing.T) {
	c := newCluster(t, 3)
	stop := make(chan struct{})
	answered := make(chan map[string]error, 1)
	go func() {
		all := map[string]error{}
		for i := 0; !isClosed(stop); i++ {
			data := fmt.Sprintf("m%d", i)
			_, all[data] = c.publishWithin(patience, data)
			time.Sleep(time.Millisecond)
		}
		answered <- all
	}()
	for range 3 {
		leader := c.leader()
		inst := leader.group.instance()
		before := leader.group.Applied()
		c.await("some load", func() bool { return leader.group.Applied() > before+5 || !leader.group.Leading() })
		within(t, patience, "restart", func() struct{} { leader.group.restart(); return struct{}{} })
		if leader.group.instance() == inst {
			t.Fatal("raft was not restarted")
		}
	}
	close(stop)
	all := within(t, patience, "the load", func() map[string]error { return <-answered })
	c.publish("last")
	count := map[string]int{}
	for _, data := range c.agree("last") {
		count[data]++
	}
	for data, err := range all {
		if n := count[data]; err == nil && n != 1 || n > 1 {
			t.Errorf("%s was answered %v, but applied %d times", data, err, n)
		}
	}
	if len(all) < 10 {
		t.Errorf("only %d proposals were answered", len(all))
	}
}

// TestLeaderChangedIsCalledFromOneGoroutineAtATime checks that the old raft's last call ends before
// the new raft's first call begins. The harness reports calls that overlap.
func TestLeaderChangedIsCalledFromOneGoroutineAtATime(t *testing.T) {
	simtest.Run(t, testLeaderChangedIsCalledFromOneGoroutineAtATime)
}

func testLeaderChangedIsCalledFromOneGoroutineAtATime(t *testing.T) {
	c := newCluster(t, 3)
	c.handTo("n2")
	n1 := c.nodes["n1"]
	n1.roles.shut()
	if err := c.nodes["n2"].group.Transfer(soon(t), "n1"); err != nil {
		t.Fatal(err)
	}
	c.await("LeaderChanged to be called", n1.roles.holds)
	restarted := make(chan struct{})
	go func() { defer close(restarted); n1.group.restart() }()
	if c.events.until(3*testHeartbeat, func() bool { return isClosed(restarted) }) {
		t.Error("raft was restarted during a call of LeaderChanged")
	}
	n1.roles.open()
	within(t, patience, "restart", func() struct{} { return <-restarted })
	c.publish("a")
	c.agree("a")
}

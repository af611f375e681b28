package raftlog

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// answers records the answers to heartbeats.
type answers []string

func (as *answers) to(name string) func(BeatAnswer, bool) {
	return func(a BeatAnswer, known bool) { *as = append(*as, fmt.Sprintf("%s %v %d", name, known, a.Term)) }
}

// TestInboxBeats checks that each heartbeat is answered once: with raft's answer, or with none if
// raft does not get the heartbeat.
func TestInboxBeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newInboxFixture(t)
		defer f.close()
		var got answers
		raftSays := func(term, says uint64) {
			t.Helper()
			synctest.Wait()
			rpc := <-f.out
			req := rpc.Command.(*raft.AppendEntriesRequest)
			if !isHeartbeat(req) || req.Term != term || string(req.ID) != string(req.Addr) || len(req.Addr) == 0 {
				t.Errorf("raft got %+v, want a heartbeat of term %d", req, term)
			}
			rpc.Respond(&raft.AppendEntriesResponse{Term: says, Success: true}, nil)
			synctest.Wait()
		}
		expect := func(want ...string) {
			t.Helper()
			if synctest.Wait(); !slices.Equal(got, want) {
				t.Errorf("answers = %q, want %q", got, want)
			}
			got = nil
		}

		f.beaten(beat{"n1", 3, got.to("a")})
		raftSays(3, 4)
		expect("a true 4")

		// Raft is busy with the first heartbeat. Of the others, the newest of each leader waits.
		f.beaten(beat{"n1", 3, got.to("a")})
		synctest.Wait()
		f.beaten(beat{"n1", 4, got.to("b")})
		f.beaten(beat{"n2", 5, got.to("c")})
		f.beaten(beat{"n1", 6, got.to("d")})
		expect("b false 0")
		raftSays(3, 3)
		raftSays(6, 6)
		raftSays(5, 6)
		expect("a true 3", "d true 6", "c true 6")

		// A push waits for the heartbeats, and nothing is lost.
		f.set(func() { f.terms[5] = 3 })
		f.beaten(beat{"n1", 3, got.to("a")})
		synctest.Wait()
		f.pushed(push{"n1", 5, 3})
		raftSays(3, 3)
		expect("a true 3")
		if req := f.fed(); req == nil || req.PrevLogEntry != 5 {
			t.Errorf("after the heartbeats raft got %+v, want the push", req)
		}

		// Heartbeats of too many leaders at once.
		f.beaten(beat{"n0", 1, got.to("first")})
		synctest.Wait()
		for i := range maxBeats + 1 {
			f.beaten(beat{fmt.Sprintf("n%d", i), 1, got.to(fmt.Sprintf("n%d", i))})
		}
		expect("n0 false 0")
		f.close()
		if synctest.Wait(); len(got) != maxBeats+1 {
			t.Errorf("after close there are the answers %q", got)
		}
		got = nil
		f.beaten(beat{"n1", 3, got.to("late")})
		expect("late false 0")
	})
}

// TestLateHeartbeatsHurry checks which heartbeats are sent at once: late ones, and those that
// somebody waits for. The others wait to be sent together with those of other groups.
func TestLateHeartbeatsHurry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(newEvents())
		hurried := false
		trans := testTransport(t, n, "a")
		verifying := false
		trans.verifying = func() bool { return verifying }
		trans.beatEvery = BeatEvery(DefaultHeartbeat)
		trans.beat = func(_ context.Context, _ string, _ Term, hurry bool) (BeatAnswer, error) {
			hurried = hurry
			return BeatAnswer{OK: true}, nil
		}
		for _, tt := range []struct {
			after     time.Duration
			verifying bool
			want      bool
		}{
			{want: true}, // the first heartbeat
			{after: DefaultHeartbeat / 5},
			{after: DefaultHeartbeat / 2, want: true},
			{after: DefaultHeartbeat / 10},
			{after: DefaultHeartbeat / 10, verifying: true, want: true},
		} {
			time.Sleep(tt.after)
			verifying = tt.verifying
			if err := trans.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 1}, new(raft.AppendEntriesResponse)); err != nil || hurried != tt.want {
				t.Errorf("heartbeat %v after the previous one: hurry = %v (%v)", tt.after, hurried, err)
			}
		}
	})
}

// TestConfirmHurries checks that a caller who waits for the answers of a majority does not have to
// wait for the next regular heartbeat.
func TestConfirmHurries(t *testing.T) { simtest.Run(t, testConfirmHurries) }

func testConfirmHurries(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	var hurried, hurries atomic.Int32
	c.change = func(cfg *Config) {
		cfg.HurryBeats = func() { hurries.Add(1) }
		cfg.Beat = func(ctx context.Context, to string, term Term, hurry bool) (BeatAnswer, error) {
			if hurry {
				hurried.Add(1)
			}
			return c.beat(ctx, cfg.Node, to, term)
		}
	}
	c.heartbeat = ruledHeartbeat
	c.start(t)
	c.crown()
	leader := c.nodes["n1"]
	// The answer to a heartbeat that was just sent may be enough, so this may take several tries.
	for try := 0; hurries.Load() == 0 || hurried.Load() == 0; try++ {
		if err := leader.group.Confirm(soon(t)); err != nil || try > 100 {
			t.Fatalf("Confirm = %v in try %d", err, try)
		}
	}
	if hurries.Load() == 0 {
		t.Error("Confirm did not hurry the waiting heartbeats")
	}
	if leader.group.verifying.Load() != 0 {
		t.Error("heartbeats still hurry after Confirm has returned")
	}
}

// TestSlowFollowersKeepTheirLeader checks that the leader stays when the followers' disks take
// longer than a lease. Proposals wait meanwhile.
func TestSlowFollowersKeepTheirLeader(t *testing.T) { simtest.Run(t, testSlowFollowersKeepTheirLeader) }

func testSlowFollowersKeepTheirLeader(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	var disks gate
	var beats atomic.Int32 // answered while the disks are blocked
	c.change = func(cfg *Config) {
		switch beat := cfg.Beat; cfg.Node {
		case "n1":
			cfg.Beat = func(ctx context.Context, to string, term Term, hurry bool) (BeatAnswer, error) {
				a, err := beat(ctx, to, term, hurry)
				if err == nil && a.OK && disks.holds() {
					beats.Add(1)
				}
				return a, err
			}
		default:
			cfg.Slow = disks.pass
		}
	}
	c.start(t)
	t.Cleanup(disks.open)
	c.crown()
	leader := c.nodes["n1"]
	c.publish("before")
	c.agree("before")
	term := leader.group.Status().Term
	disks.shut()
	late := leader.group.Propose([]byte("late"))
	c.await("many heartbeats", func() bool { return beats.Load() > 20 || !leader.group.Leading() }) // to two followers, every tenth of the timeout
	if err := leader.group.Confirm(soon(t)); err != nil {
		t.Errorf("the leader cannot confirm its leadership: %v", err)
	}
	disks.open()
	if _, err := late.Wait(soon(t)); err != nil {
		t.Errorf("the proposal that waited for the disks failed: %v", err)
	}
	if now := leader.group.Status().Term; now != term || !leader.group.Leading() {
		t.Errorf("the term went from %d to %d; n1 leads: %v", term, now, leader.group.Leading())
	}
}

package raftlog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestRestartWhileTwoAreRebuilt rebuilds two replicas of three. The third one, which has all
// entries, restarts long before they are done. It must lead again, so that they can finish.
func TestRestartWhileTwoAreRebuilt(t *testing.T) { simtest.Run(t, testRestartWhileTwoAreRebuilt) }

func testRestartWhileTwoAreRebuilt(t *testing.T) {
	r := newRebuilds(t)
	for i := range 60 {
		r.publish(fmt.Sprint(i))
	}
	for _, name := range []string{"n3", "n2"} {
		r.handTo("n1")
		r.stop(name)
		r.setDeaf(name, 10)
		n := r.rebuild(name)
		r.await(name+" to follow", func() bool {
			return marked(n).Phase == phaseCatchingUp && n.group.Status().Leader == "n1"
		})
	}
	r.stop("n1")
	r.nobodyLeads("n2", "n3")
	r.start("n1")
	r.await("n1 to lead again", func() bool { return r.nodes["n1"].group.Leading() })
	r.setHearing("n2", "n3")
	r.awaitRebuilt(r.nodes["n2"])
	r.awaitRebuilt(r.nodes["n3"])
	r.publish("after")
	if got := r.agree("after"); len(got) != 61 {
		t.Errorf("the log holds %d entries, want 61", len(got))
	}
}

// TestEmptyReplica checks that an empty replica waits until Founds has answered.
func TestEmptyReplica(t *testing.T) { simtest.Run(t, testEmptyReplica) }

func testEmptyReplica(t *testing.T) {
	r := newRebuilds(t)
	r.publish("acked")
	r.agree("acked")
	r.stop("n2")
	n2 := r.nodes["n2"]
	n2.dir += "-new"
	answer := make(chan bool)
	r.change["n2"] = func(cfg *Config) {
		cfg.Founds = func(ctx context.Context) (bool, error) {
			select {
			case founds := <-answer:
				return founds, nil
			case <-ctx.Done():
				return false, ctx.Err()
			}
		}
	}
	r.start("n2")
	if st := n2.group.Status(); st.Rebuilding || n2.group.instance() != nil {
		t.Errorf("the empty replica does not wait: %+v", st)
	}
	if state, err := n2.group.PeerState(); err != nil || !state.Emptied() {
		t.Errorf("PeerState = %+v, %v, want an emptied replica", state, err)
	}
	select {
	case <-n2.group.Begun():
		t.Error("the replica has begun before Founds answered")
	default:
	}
	answer <- false
	<-n2.group.Begun()
	r.awaitRebuilt(n2)
	r.publish("after")
	if got := r.agree("after"); strings.Join(got, " ") != "acked after" {
		t.Errorf("the log holds %q", got)
	}
}

// TestEmptyReplicasFound checks that the first replicas of a group found it together.
func TestEmptyReplicasFound(t *testing.T) { simtest.Run(t, testEmptyReplicasFound) }

func testEmptyReplicasFound(t *testing.T) {
	c := makeCluster(t, t.TempDir(), 3)
	t.Cleanup(c.end)
	answer := make(chan struct{})
	c.change = func(cfg *Config) {
		cfg.Founds = func(context.Context) (bool, error) { <-answer; return true, nil }
	}
	for _, name := range c.names {
		c.open(name)
	}
	close(answer)
	c.leader()
	c.publish("first")
	c.agree("first")
}

func TestCanSpare(t *testing.T) {
	const behind = "c has not caught up: its log ends at 8, that of the leader b at 9"
	whole := map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 9}}
	for _, tt := range []struct {
		name          string
		first, second map[string]PeerState
		want          string
	}{
		{name: "all have all", first: whole, second: whole},
		{name: "more has come meanwhile", first: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 8}}, second: map[string]PeerState{"b": {"b", 3, 12}, "c": {"b", 3, 9}}},
		{name: "one lags", first: whole, second: map[string]PeerState{"b": {"b", 3, 9}, "c": {"b", 3, 8}}, want: behind},
		{name: "one is being rebuilt", first: map[string]PeerState{"b": {"b", 3, 9}, "c": {}}, want: "c has been emptied too"},
		{name: "this replica leads for them", first: map[string]PeerState{"b": {"a", 3, 9}, "c": {"a", 3, 9}}, want: "a leads for the others, and is none of them"},
		{name: "one went away", first: whole, second: map[string]PeerState{"b": {"b", 3, 9}}, want: "c does not answer"},
		{name: "another leads now", first: whole, second: map[string]PeerState{"b": {"c", 4, 9}, "c": {"c", 4, 9}}, want: "the leader has just changed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := lacking([]string{"a", "b", "c"}, "a", tt.first, func() map[string]PeerState { return tt.second })
			if got != tt.want {
				t.Errorf("lacking = %q, want %q", got, tt.want)
			}
		})
	}
}

// TestCanSpareOfFive checks that two of five replicas of a partition can be rebuilt, whatever is wrong
// with the other one, but not a third.
func TestCanSpareOfFive(t *testing.T) {
	voters, fine := []string{"a", "b", "c", "d", "e"}, PeerState{"b", 3, 9}
	for _, tt := range []struct {
		name  string
		e     PeerState
		d     PeerState
		gone  bool // e does not answer
		spare bool
	}{
		{name: "the others have all", d: fine, e: fine, spare: true},
		{name: "another has been emptied", d: fine, spare: true},
		{name: "another does not answer", d: fine, gone: true, spare: true},
		{name: "another lags", d: fine, e: PeerState{"b", 3, 5}, spare: true},
		{name: "another follows an old leader", d: fine, e: PeerState{"a", 2, 9}, spare: true},
		{name: "two others have been emptied", spare: false},
		{name: "two others lag", d: PeerState{"b", 3, 8}, e: PeerState{"b", 3, 8}, spare: false},
	} {
		answers := map[string]PeerState{"b": fine, "c": fine, "d": tt.d, "e": tt.e}
		if tt.gone {
			delete(answers, "e")
		}
		got := lacking(voters, "a", answers, func() map[string]PeerState { return answers })
		if (got == "") != tt.spare {
			t.Errorf("%s: lacking = %q", tt.name, got)
		}
	}
}

func TestCanSpareAsksUntilItEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	ask := func(_ context.Context, node string) (PeerState, error) {
		if node == "c" {
			cancel()
			return PeerState{}, errors.New("away")
		}
		return PeerState{"b", 3, 9}, nil
	}
	if err := CanSpare(ctx, []string{"a", "b", "c"}, "a", ask); err == nil || err.Error() != "c does not answer" {
		t.Errorf("CanSpare = %v", err)
	}
}

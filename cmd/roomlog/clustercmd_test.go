package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/admin"
)

// fakeControl is the control group of some fake nodes.
type fakeControl struct {
	mu      sync.Mutex
	leader  string
	status  admin.ClusterStatus
	moves   []admin.Move // the plan for any change
	refuses string       // why every change is refused
	changes []admin.Change
	after   func(s *admin.ClusterStatus, looks int) // what has happened when the status is asked for after a change
	looks   int
	asked   func() // called before a node says that it does not lead; may be nil
}

func (f *fakeNode) lead() error {
	switch {
	case f.control == nil:
		return fmt.Errorf("%w: the members of this cluster are fixed: run roomlog cluster init first", admin.ErrConflict)
	case f.control.leader != f.status.Node:
		if f.control.asked != nil {
			f.control.asked()
		}
		return &admin.NotLeaderError{Leader: f.control.leader}
	}
	return nil
}

func (f *fakeNode) Cluster() (admin.ClusterStatus, error) {
	if err := f.lead(); err != nil {
		return admin.ClusterStatus{}, err
	}
	c := f.control
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.after != nil && len(c.changes) > 0 {
		c.looks++
		c.after(&c.status, c.looks)
	}
	s := c.status
	s.Members = append([]admin.MemberStatus(nil), s.Members...)
	return s, nil
}

func (f *fakeNode) InitCluster(context.Context) error {
	if f.status.Node != "n1" {
		return &admin.NotLeaderError{Leader: "n1"}
	}
	f.control = &fakeControl{leader: "n1"}
	return nil
}

func (f *fakeNode) Change(_ context.Context, c admin.Change) (admin.Changed, error) {
	if err := f.lead(); err != nil {
		return admin.Changed{}, err
	}
	group := f.control
	group.mu.Lock()
	defer group.mu.Unlock()
	switch {
	case group.refuses != "":
		return admin.Changed{}, fmt.Errorf("%w: %s", admin.ErrConflict, group.refuses)
	case c.Decided != 0 && c.Decided != group.status.Decided:
		return admin.Changed{}, fmt.Errorf("%w: the cluster has changed since you were shown it: look again, then repeat the command", admin.ErrConflict)
	}
	done := admin.Changed{Decided: group.status.Decided, Moves: group.moves, Paused: group.status.Paused}
	if !c.Dry {
		group.changes = append(group.changes, c)
	}
	return done, nil
}

// grown returns the nodes n1 to n4 of a cluster that n3 leads.
func grown(t *testing.T) (*fakeControl, []client.Node) {
	t.Helper()
	control := &fakeControl{leader: "n3", status: admin.ClusterStatus{
		Cluster: "c", Version: 9, Decided: 7, Control: "n3", Partitions: 16, Copies: 3, Grace: "10m0s", MoveRate: 32 << 20,
	}}
	var nodes []client.Node
	for i, rack := range []string{"a", "b", "c", ""} {
		f := named(fmt.Sprintf("n%d", i+1))
		f.control = control
		nodes = append(nodes, startNode(t, f, "secret"))
		control.status.Members = append(control.status.Members, admin.MemberStatus{Node: f.status.Node, State: "active", Up: true, Rack: rack,
			Peer: fmt.Sprintf("10.0.0.%d:7410", i+1), Leaders: 4, Replicas: 12, Wanted: 12})
	}
	return control, nodes
}

func TestClusterStatus(t *testing.T) { simtest.Run(t, testClusterStatus) }

func testClusterStatus(t *testing.T) {
	control, nodes := grown(t)
	check(t, ask(t, nodes, 0, "cluster", "status").stdout, `All is well: 4 nodes, 16 partitions with 3 copies each.

NODE  STATE   UP   RACK  LEADERS  REPLICAS  WANTED  DISK
n1    active  yes  a     4        12        12      ok
n2    active  yes  b     4        12        12      ok
n3    active  yes  c     4        12        12      ok
n4    active  yes  -     4        12        12      ok

set: copies=3 grace=10m move-rate=32MiB
`)

	control.status.MoveRate = 64 << 20
	control.status.Members[1].Up, control.status.Members[2].DiskFull, control.status.Members[3].State = false, true, "leaving"
	control.status.Problems = []admin.Problem{
		{What: "moves are paused", Holds: "no replica moves", Do: "roomlog cluster resume"},
		{Node: "n2", What: "n2 is down", Then: "after 10m0s its replicas are made anew elsewhere", Do: "start it again"},
		{Node: "n4", What: "n4 is being removed and still holds partition 3", Then: "it is removed when others have taken over"},
	}
	check(t, ask(t, nodes, 0, "cluster", "status").stdout, `Not all is well: 2 problems need you, 1 more solves itself.

NODE  STATE    UP   RACK  LEADERS  REPLICAS  WANTED  DISK
n1    active   yes  a     4        12        12      ok
n2    active   no   b     4        12        12      ok
n3    active   yes  c     4        12        12      nearly full
n4    leaving  yes  -     4        12        12      ok

moves are paused
  until then: no replica moves
  for you:    roomlog cluster resume

n2 is down
  by itself:  after 10m0s its replicas are made anew elsewhere
  for you:    start it again

n4 is being removed and still holds partition 3
  by itself:  it is removed when others have taken over

set: copies=3 grace=10m move-rate=64MiB
`)
	got := ask(t, nodes, 0, "cluster", "status", "-o", "json").stdout
	if !strings.HasPrefix(got, `{"well":false,"fixed":false,"cluster":"c","version":9,"decided":7,"control":"n3",`) ||
		!strings.Contains(got, `{"node":"n2","what":"n2 is down","then":"after 10m0s its replicas are made anew elsewhere","do":"start it again"}`) {
		t.Errorf("in JSON: %s", got)
	}

	control.status.Problems = control.status.Problems[2:]
	if got := ask(t, nodes, 0, "cluster", "status").stdout; !strings.HasPrefix(got, "All is well. The cluster is changing, and needs nothing from you.\n") {
		t.Errorf("while a node leaves:\n%s", got)
	}
	for i := range 12 {
		control.status.Problems = append(control.status.Problems, admin.Problem{What: fmt.Sprint("problem ", i)})
	}
	if got := ask(t, nodes, 0, "cluster", "status").stdout; !strings.Contains(got, "\nproblem 8\n\nand 3 more problems: roomlog cluster status -o json\n") {
		t.Errorf("with 13 problems:\n%s", got)
	}
}

// TestClusterStatusWithoutControlGroup checks what is told when nobody can tell everything.
func TestClusterStatusWithoutControlGroup(t *testing.T) {
	simtest.Run(t, testClusterStatusWithoutControlGroup)
}

func testClusterStatusWithoutControlGroup(t *testing.T) {
	n1, n2 := threeVoters("n1", "n1", 3, 10, 10, 10), threeVoters("n2", "n1", 3, 10, 10, 10)
	n1.status.Leaders, n1.status.Replicas, n2.status.Replicas = 1, 1, 1
	nodes := []client.Node{startNode(t, n1, "secret"), startNode(t, n2, "secret")}
	const fixed = `
The members of this cluster are fixed. "roomlog cluster init" lets nodes join and leave,
and replicas move. Earlier versions of roomlog cannot open the nodes' data after that.
`
	check(t, ask(t, nodes, 0, "cluster", "status").stdout, `All is well: 2 nodes, 1 partition.

NODE  STATE   UP   RACK  LEADERS  REPLICAS  WANTED  DISK
n1    active  yes  -     1        1         1       ok
n2    active  yes  -     0        1         1       ok
`+fixed)
	nodes = append(nodes, deadNode(t, "n3"))
	check(t, ask(t, nodes, 0, "cluster", "status").stdout, `Not all is well: 1 problem needs you.

NODE  STATE   UP   RACK  LEADERS  REPLICAS  WANTED  DISK
n1    active  yes  -     1        1         1       ok
n2    active  yes  -     0        1         1       ok
n3    active  no   -     0        0         0       ok

n3 is down
  for you:    start it again
`+fixed)
	if got := ask(t, nodes, 0, "cluster", "status", "-o", "json").stdout; !strings.HasPrefix(got, `{"well":false,"fixed":true,`) {
		t.Errorf("in JSON: %s", got)
	}

	n1.setLeader("", 4)
	n2.setLeader("", 4)
	if got := ask(t, nodes[:2], 0, "cluster", "status").stdout; !strings.HasPrefix(got, "Not all is well, but there is nothing for you to do.\n") {
		t.Errorf("during an election:\n%s", got)
	}

	n1.control = &fakeControl{}
	n2.control = n1.control
	leaderless := ask(t, nodes, 0, "cluster", "status")
	leaderless.checkTook(t, statusLimit, 4)
	got := leaderless.stdout
	for _, want := range []string{
		"Not all is well: 3 problems need you.\n",
		"\nnobody leads the control group\n  until then: no node joins or leaves, and no replica moves\n",
		"see roomlog recover plan --help\n",
		"\n1 of 1 partition without a leader\n  until then: nobody can publish there\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("without a leader of the control group: %q is missing in\n%s", want, got)
		}
	}
	if strings.Contains(got, "are fixed") {
		t.Errorf("a cluster that can grow is called fixed:\n%s", got)
	}
}

// TestStatusEndsWhileItAsks lets the time end while a node is asked for the second time. What the first answer said
// still holds.
func TestStatusEndsWhileItAsks(t *testing.T) { simtest.Run(t, testStatusEndsWhileItAsks) }

func testStatusEndsWhileItAsks(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	n1, asked, ended := named("n1"), 0, make(chan struct{})
	n1.control = &fakeControl{asked: func() {
		if asked++; asked == 2 {
			end()
			<-ended
		}
	}}
	c := &cluster{nodes: []client.Node{startNode(t, n1, "secret")}, token: "secret", http: simtest.HTTPClient(t)}
	_, err := c.status(ctx)
	if close(ended); !errors.Is(err, errNoControl) {
		t.Errorf("status = %v, want %v", err, errNoControl)
	}
}

// TestFencedReplicasAreNotWell: the control group does not know of replicas that have stopped for good.
func TestFencedReplicasAreNotWell(t *testing.T) {
	replicas := []replicaView{{Node: "n1"}, {Node: "n3", Fenced: "damaged"}}
	one := stopped([]partitionView{{Partition: 0, Replicas: replicas[:1]}, {Partition: 3, Replicas: replicas}})
	if len(one) != 1 || one[0].What != "partition 3 is fenced on n3" || one[0].Do != "see why (roomlog partition show 3), then rebuild them" {
		t.Errorf("%+v", one)
	}
	two := stopped([]partitionView{{Partition: 3, Replicas: replicas}, {Partition: 4, Replicas: replicas}})
	if len(two) != 1 || two[0].What != "2 partitions are fenced on n3" {
		t.Errorf("%+v", two)
	}
	if damaged := stopped([]partitionView{{Replicas: []replicaView{{Node: "n1", Damaged: "a file"}}}}); len(damaged) != 1 || damaged[0].What != "partition 0 is damaged on n1" {
		t.Errorf("%+v", damaged)
	}
	v := clusterView{ClusterStatus: admin.ClusterStatus{Problems: one}}
	if text := v.headline(); !strings.HasPrefix(text, "Not all is well") {
		t.Errorf("the headline is %q", text)
	}
}

func TestClusterInit(t *testing.T) { simtest.Run(t, testClusterInit) }

func testClusterInit(t *testing.T) {
	nodes := []client.Node{startNode(t, named("n2"), "secret"), startNode(t, named("n1"), "secret")}
	got := ask(t, nodes, 1, "cluster", "init")
	check(t, got.stderr, `Nodes can join and leave this cluster afterwards, and replicas move. Nothing moves now.
Earlier versions of roomlog cannot open the nodes' data any more.
roomlog: nothing was changed: standard input is no terminal to ask on; add --yes to go on without a question
`)
	check(t, ask(t, nodes, 0, "cluster", "init", "--yes").stdout, "nodes can join now: roomlog serve --join HOST:PORT, with the peer address of any member\n")
	check(t, ask(t, nodes, 0, "cluster", "init", "--yes", "-o", "json").stdout, `{"changed":false}`+"\n")
}

// answering runs a command for somebody who types answer at a terminal.
func answering(t *testing.T, answer string, nodes []client.Node, args ...string) result {
	t.Helper()
	a := appWith(t, nodes)
	a.asks = func(io.Reader) bool { return true }
	return runApp(t, a, answer, append(args, "--server", "127.0.0.1:1", "--token", "secret")...)
}

// TestChangesAreShownFirst checks that an operator sees what moves before he agrees, and that his command
// is bound to what he saw.
func TestChangesAreShownFirst(t *testing.T) { simtest.Run(t, testChangesAreShownFirst) }

func testChangesAreShownFirst(t *testing.T) {
	control, nodes := grown(t)
	control.moves = []admin.Move{{Partition: -1, From: "n2", To: "n4"}, {Partition: 0, From: "n2", To: "n4"}, {Partition: 3, To: "n4"}, {Partition: 5, From: "n2"}}
	const plan = `n2 gives everything away and is then removed. Its data directory cannot be used again.
1 replica moves:
  partition 0: from n2 to n4
1 replica is added:
  partition 3: on n4
1 replica is removed:
  partition 5: from n2
n4 gets the vote of n2 in the control group.
`
	for _, answer := range []string{"", "n\n", "yess\n"} {
		got := answering(t, answer, nodes, "node", "remove", "n2")
		if got.code != 1 || got.stderr != plan+"Continue? [y/N] roomlog: nothing was changed\n" || len(control.changes) > 0 {
			t.Errorf("answer %q: exit %d, changes %v, stderr %s", answer, got.code, control.changes, got.stderr)
		}
	}
	got := answering(t, "Y\n", nodes, "node", "remove", "n2", "--no-wait")
	if got.code != 0 || got.stderr != plan+"Continue? [y/N] " || got.stdout != "this goes on until n2 is removed; roomlog cluster status shows how far it is\n" {
		t.Errorf("exit %d, stdout %s, stderr %s", got.code, got.stdout, got.stderr)
	}
	if len(control.changes) != 1 || control.changes[0] != (admin.Change{Do: "remove", Node: "n2", Decided: 7}) {
		t.Errorf("the changes are %+v", control.changes)
	}
	control.status.Paused = true
	if got := answering(t, "n\n", nodes, "node", "remove", "n2"); got.stderr != plan+"Moves are paused: no replica moves before roomlog cluster resume.\nContinue? [y/N] roomlog: nothing was changed\n" {
		t.Errorf("during a pause: %s", got.stderr)
	}
	control.status.Paused = false
	if got := ask(t, nodes, 1, "node", "remove", "n2"); !strings.HasSuffix(got.stderr, "add --yes to go on without a question\n") {
		t.Errorf("without a terminal: %s", got.stderr)
	}
	if got := ask(t, nodes, 0, "node", "remove", "n2", "--yes", "--no-wait", "-o", "json").stdout; got !=
		`{"do":"remove","node":"n2","moves":[{"partition":-1,"from":"n2","to":"n4"},{"partition":0,"from":"n2","to":"n4"},{"partition":3,"to":"n4"},{"partition":5,"from":"n2"}],"done":false}`+"\n" {
		t.Errorf("in JSON: %s", got)
	}
}

// TestTheSecondOperatorIsRefused: another one decides something while the first one reads the plan.
func TestTheSecondOperatorIsRefused(t *testing.T) { simtest.Run(t, testTheSecondOperatorIsRefused) }

func testTheSecondOperatorIsRefused(t *testing.T) {
	control, nodes := grown(t)
	a := appWith(t, nodes)
	a.asks = func(io.Reader) bool {
		control.mu.Lock()
		defer control.mu.Unlock()
		control.status.Decided++
		return true
	}
	got := runApp(t, a, "y\n", "cluster", "set", "copies=5", "--server", "127.0.0.1:1", "--token", "secret")
	if got.code != 1 || !strings.HasSuffix(got.stderr, "roomlog: the cluster has changed since you were shown it: look again, then repeat the command\n") || len(control.changes) > 0 {
		t.Errorf("exit %d, changes %v, stderr %s", got.code, control.changes, got.stderr)
	}
}

func TestPlansAreSummedUp(t *testing.T) {
	var moves []admin.Move
	for i := range 12 {
		moves = append(moves, admin.Move{Partition: i, From: "n1", To: []string{"n4", "n5", "n4"}[i%3]})
	}
	check(t, movesText(moves), "12 replicas move:\n  8 from n1 to n4\n  4 from n1 to n5\n")
	for i := range moves {
		moves[i].From = ""
	}
	moves[0] = admin.Move{From: "n1"}
	check(t, movesText(moves), "11 replicas are added:\n  7 on n4\n  4 on n5\n1 replica is removed:\n  partition 0: from n1\n")
	moves[0].To = "n4"
	check(t, movesText(moves[:1]), "1 replica moves:\n  partition 0: from n1 to n4\n")
	check(t, movesText(nil), "No replica moves.\n")
	check(t, movesText([]admin.Move{{Partition: -1, From: "n1"}, {Partition: -1, To: "n2"}}),
		"No replica moves.\nn1 loses its vote in the control group.\nn2 gets a vote in the control group.\n")
}

func TestRemoveWaits(t *testing.T) { simtest.Run(t, testRemoveWaits) }

func testRemoveWaits(t *testing.T) {
	control, nodes := grown(t)
	control.after = func(s *admin.ClusterStatus, looks int) {
		s.Version++
		switch looks {
		case 1:
			s.Members[1].State, s.Members[1].Replicas = "leaving", 2
			s.Problems = []admin.Problem{
				{Node: "n2", What: "n2 is being removed and still holds partition 3 and 1 other", Then: "it is removed when others have taken over"},
				{Node: "n4", What: "partition 3 waits for n4 to catch up: 63 %"},
			}
		case 3:
			s.Members = append(s.Members[:1:1], s.Members[2:]...)
		}
	}
	got := ask(t, nodes, 0, "node", "remove", "n2", "--yes")
	check(t, got.stdout, "n2 is removed\n")
	got.checkTook(t, 2*waitPoll, 8)
	if !strings.HasSuffix(got.stderr, "\nwaiting: n2 still has 2 replicas; partition 3 waits for n4 to catch up: 63 %\n") {
		t.Errorf("while it waits: %s", got.stderr)
	}
}

// TestRemoveGivesUp checks what is said when nothing moves any more.
func TestRemoveGivesUp(t *testing.T) { simtest.Run(t, testRemoveGivesUp) }

func testRemoveGivesUp(t *testing.T) {
	const want = `roomlog: not done yet: n2 still has 12 replicas; moves are paused (for you: roomlog cluster resume)
roomlog: this goes on by itself until n2 is removed; roomlog cluster status shows how far it is
roomlog: to take it back: roomlog node remove n2 --undo
`
	control, nodes := grown(t)
	control.after = func(s *admin.ClusterStatus, _ int) {
		s.Members[1].State = "leaving"
		s.Problems = []admin.Problem{{What: "moves are paused", Holds: "no replica moves", Do: "roomlog cluster resume"}}
	}
	got := ask(t, nodes, 1, "node", "remove", "n2", "--yes", "--timeout", "700ms")
	if !strings.HasSuffix(got.stderr, want) {
		t.Errorf("stderr %s\nwant %s", got.stderr, want)
	}
	got.checkTook(t, 2*waitPoll, 8) // The command gives up at the first poll after the timeout.
}

func TestDecisions(t *testing.T) {
	grace, rate, copies, yes, no := 30*time.Minute, int64(64<<20), 5, true, false
	for _, tt := range []struct {
		args   string
		want   admin.Change
		stdout string
	}{
		{"node remove n2 --lost --yes --no-wait", admin.Change{Do: "lost", Node: "n2"}, "this goes on until n2 is removed; roomlog cluster status shows how far it is\n"},
		{"node remove n2 --undo --yes", admin.Change{Do: "keep", Node: "n2"}, "n2 stays in the cluster\n"},
		{"node replace n2 --yes", admin.Change{Do: "replace", Node: "n2"}, "n2 can join anew: start it with an empty data directory and --join 10.0.0.1:7410\n"},
		{"partition move 0 --from n2 --to n4 --yes --no-wait", admin.Change{Do: "move", From: "n2", To: "n4"},
			"this goes on until partition 0 is on n4 instead of n2; roomlog cluster status shows how far it is\n"},
		{"cluster set copies=1 --yes", admin.Change{Do: "set", Copies: new(1)}, "copies=1 is set\n"},
		{"cluster pause", admin.Change{Do: "set", Paused: &yes}, "no replica moves until roomlog cluster resume\n"},
		{"cluster resume --yes", admin.Change{Do: "set", Paused: &no}, "replicas may move again\n"},
		{"cluster set copies=5 grace=30m move-rate=64MiB --yes", admin.Change{Do: "set", Copies: &copies, Grace: &grace, MoveRate: &rate},
			"copies=5 grace=30m move-rate=64MiB is set\n"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				control, nodes := grown(t)
				check(t, ask(t, nodes, 0, strings.Fields(tt.args)...).stdout, tt.stdout)
				if len(control.changes) != 1 {
					t.Fatalf("%d changes", len(control.changes))
				}
				got := control.changes[0]
				if got.Decided != 7 && tt.args != "cluster pause" {
					t.Errorf("the command is not bound to what was shown: %+v", got)
				}
				got.Decided = 0
				if got.Query().Encode() != tt.want.Query().Encode() {
					t.Errorf("the change is %s, want %s", got.Query().Encode(), tt.want.Query().Encode())
				}
				control.refuses = "there is no room"
				if got := ask(t, nodes, 1, strings.Fields(tt.args)...); got.stderr != "roomlog: there is no room\n" {
					t.Errorf("refused: %s", got.stderr)
				}
			})
		})
	}
}

func TestDecisionsRefused(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"cluster set", "KEY=VALUE is missing"},
		{"cluster set copis=3", `there is no setting "copis"; did you mean copies?`},
		{"cluster set copies", "copies has no value: use copies=VALUE"},
		{"cluster set copies=many", "copies=many: use an odd number, best 3"},
		{"cluster set copies=3 copies=5", "copies is given twice"},
		{"cluster set grace=10", "grace=10: use a time with a unit, such as 10m"},
		{"cluster set move-rate=64MB", "move-rate=64MB: use a number of bytes, or one with KiB"},
		{"node remove", "NODE is missing"},
		{"node remove n2 --undo --lost", "--undo goes with neither --lost nor --no-wait"},
		{"partition move 3 --from n1", "--to is missing"},
	} {
		if got := run(t, []client.Node{}, strings.Fields(tt.args)...); got.code != 2 || !strings.Contains(got.stderr, tt.want) {
			t.Errorf("roomlog %s: exit %d, stderr %s, want %s", tt.args, got.code, got.stderr, tt.want)
		}
	}
}

// TestNodeThatJoinedMeanwhile checks that a command finds a leader that it has not heard of.
func TestNodeThatJoinedMeanwhile(t *testing.T) { simtest.Run(t, testNodeThatJoinedMeanwhile) }

func testNodeThatJoinedMeanwhile(t *testing.T) {
	_, nodes := grown(t)
	learned := 0
	a := appOf(t)
	a.learn = func(context.Context, profile, time.Duration) ([]client.Node, error) {
		if learned++; learned == 1 {
			return nodes[:2], nil
		}
		return nodes, nil
	}
	got := runApp(t, a, "", "cluster", "status", "--server", "127.0.0.1:1", "--token", "secret")
	if got.code != 0 || !strings.HasPrefix(got.stdout, "All is well: 4 nodes") {
		t.Errorf("exit %d, %s%s", got.code, got.stdout, got.stderr)
	}
}

// TestNodeThatHasNotHeardOfTheControlGroup: just after "cluster init" only some nodes know of it.
func TestNodeThatHasNotHeardOfTheControlGroup(t *testing.T) {
	simtest.Run(t, testNodeThatHasNotHeardOfTheControlGroup)
}

func testNodeThatHasNotHeardOfTheControlGroup(t *testing.T) {
	_, nodes := grown(t)
	late := startNode(t, named("n0"), "secret")
	if got := ask(t, append(nodes, late), 0, "cluster", "status").stdout; !strings.HasPrefix(got, "All is well: 4 nodes") {
		t.Errorf("cluster status:\n%s", got)
	}
}

// TestVersionWithoutControlGroups: nodes of earlier versions do not know the requests.
func TestVersionWithoutControlGroups(t *testing.T) { simtest.Run(t, testVersionWithoutControlGroups) }

func testVersionWithoutControlGroups(t *testing.T) {
	old := simtest.HTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(admin.NodeHeader, "n1")
		switch r.URL.Path {
		case "/v1/node":
			fmt.Fprint(w, `{"node":"n1","replicas":1}`)
		case "/v1/partitions":
			fmt.Fprint(w, `[{"partition":0,"leader":"n1"}]`)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	nodes := []client.Node{{Name: "n1", HTTP: old.Listener.Addr().String(), Alive: true}}
	if got := ask(t, nodes, 0, "cluster", "status").stdout; !strings.HasPrefix(got, "All is well: 1 node, 1 partition.\n") || !strings.Contains(got, "are fixed") {
		t.Errorf("cluster status:\n%s", got)
	}
	check(t, ask(t, nodes, 1, "cluster", "init", "--yes").stderr, `Nodes can join and leave this cluster afterwards, and replicas move. Nothing moves now.
Earlier versions of roomlog cannot open the nodes' data any more.
roomlog: n1 runs a version of roomlog that does not know this command: update it
`)
}

func TestFixedMembersCannotChange(t *testing.T) { simtest.Run(t, testFixedMembersCannotChange) }

func testFixedMembersCannotChange(t *testing.T) {
	nodes := []client.Node{startNode(t, named("n1"), "secret")}
	got := ask(t, nodes, 1, "node", "remove", "n1", "--yes")
	check(t, got.stderr, "roomlog: the members of this cluster are fixed: run roomlog cluster init first\n")
}

func TestNodeListOfAGrownCluster(t *testing.T) { simtest.Run(t, testNodeListOfAGrownCluster) }

func testNodeListOfAGrownCluster(t *testing.T) {
	control, nodes := grown(t)
	control.status.Members[3].Moving = 5
	got := ask(t, nodes, 0, "node", "list").stdout
	if !strings.HasPrefix(got, "NODE  ALIVE  LEADERS  REPLICAS  VERSION  LISTEN  PEER  HTTP  RACK  STATE   MOVING\n") ||
		!strings.HasSuffix(got, "\nn4    yes    0        0         -        -       -     -     -     active  5\n") {
		t.Errorf("node list:\n%s", got)
	}
	got = ask(t, nodes, 0, "node", "list", "-o", "json").stdout
	if !strings.HasPrefix(got, `{"node":"n1","alive":true,"leaders":0,"replicas":0,"version":"","listen":"","peer":"","http":"","draining":false,"rack":"a","state":"active","moving":0}`+"\n") {
		t.Errorf("in JSON: %s", got)
	}
}

// TestPartitionsOnSomeNodes checks the commands in a cluster where no node has everything.
func TestPartitionsOnSomeNodes(t *testing.T) { simtest.Run(t, testPartitionsOnSomeNodes) }

func testPartitionsOnSomeNodes(t *testing.T) {
	control := &fakeControl{leader: "n1", status: admin.ClusterStatus{Members: []admin.MemberStatus{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}, {Node: "n4"}, {Node: "n5", Reader: true}}}}
	var nodes []client.Node
	fakes := map[string]*fakeNode{}
	for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
		f := threeVoters(name, "n1", 3, 200, 200, 200)
		f.partitions[0].Voters, f.partitions[0].Nonvoters = []string{"n1", "n2"}, []string{"n3", "n4", "n5"}
		f.partitions[0].Voter = name < "n3"
		f.status.Total, f.control = 2, control
		fakes[name] = f
		nodes = append(nodes, startNode(t, f, "secret"))
	}
	fakes["n3"].partitions[0].Applied, fakes["n3"].partitions[0].Rebuilding = 126, true // copying
	fakes["n4"].partitions = nil                                                        // about to begin
	fakes["n4"].noRoom = true
	check(t, ask(t, nodes, 0, "partition", "list").stdout, `PARTITION  LEADER  TERM  COMMIT  APPLIED  FIRST  LAST  SIZE   ROOMS  REPLICAS
0          n1      3     200     200      1      200   2 KiB  4      n1, n2, n3 (joining, 63 %), n4 (joining, 0 %), n5
1          -       0     0       0        0      0     0 B    0      none answers
`)
	if got := ask(t, nodes, 0, "partition", "show", "0").stdout; !strings.Contains(got, "n3       non-voter (joining, 63 %)  200    74\n") {
		t.Errorf("partition show:\n%s", got)
	}
	if got := ask(t, nodes, 0, "partition", "show", "0", "-o", "json").stdout; !strings.Contains(got, `{"node":"n4","role":"non-voter","match":0,"lag":200,"joining":true}`) {
		t.Errorf("in JSON: %s", got)
	}
	if got := ask(t, nodes, 0, "partition", "show", "1").stdout; !strings.HasSuffix(got, "\nnone answers: start the nodes that are down\n") {
		t.Errorf("partition show of one that is down:\n%s", got)
	}
	if got := ask(t, nodes, 1, "partition", "transfer", "1", "--to", "n1"); got.stderr != "roomlog: partition 1: no node that has a replica answers\n" {
		t.Errorf("transfer of one that is down: %s", got.stderr)
	}
	if got := ask(t, nodes, 0, "room", "list"); got.stderr != "roomlog: warning: 1 of 2 partitions without a leader: this may be out of date\n" {
		t.Errorf("room list: %s", got.stderr)
	}
	fakes["n1"].rooms = []admin.RoomStatus{{Room: "a", First: 1, Last: 9}}
	if got := ask(t, nodes, 0, "room", "show", "a"); !strings.Contains(got.stdout, "messages     1 to 9\n") || got.stderr != "" {
		t.Errorf("room show: %s%s", got.stdout, got.stderr)
	}
}

func TestPartitionMoveWaits(t *testing.T) { simtest.Run(t, testPartitionMoveWaits) }

func testPartitionMoveWaits(t *testing.T) {
	n1, n2 := threeVoters("n1", "n1", 3, 9, 9, 9), threeVoters("n2", "n1", 3, 9, 9, 9)
	n1.control = &fakeControl{leader: "n1", status: admin.ClusterStatus{Decided: 7, Problems: []admin.Problem{{Node: "n4", What: "partition 0 waits for n4 to catch up: 63 %"}}}}
	n1.control.after = func(_ *admin.ClusterStatus, looks int) {
		if looks == 2 {
			n1.mu.Lock()
			defer n1.mu.Unlock()
			n1.partitions[0].Voters = []string{"n1", "n2", "n4"}
		}
	}
	n2.control = n1.control
	nodes := []client.Node{startNode(t, n1, "secret"), startNode(t, n2, "secret")}
	got := ask(t, nodes, 0, "partition", "move", "0", "--from", "n3", "--to", "n4", "--yes")
	check(t, got.stdout, "partition 0 is on n4 instead of n3\n")
	got.checkTook(t, 2*waitPoll, 9)
	check(t, got.stderr, `1 replica moves:
  partition 0: from n3 to n4
waiting: partition 0 is on n1, n2, n3; partition 0 waits for n4 to catch up: 63 %
`)
}

// TestClusterStatusAnswersSoon: that no node answers is news, so it must not take the whole --timeout.
func TestClusterStatusAnswersSoon(t *testing.T) {
	var given time.Duration
	a := &app{learn: func(_ context.Context, _ profile, timeout time.Duration) ([]client.Node, error) {
		given = timeout
		return nil, io.ErrUnexpectedEOF
	}}
	runApp(t, a, "", "cluster", "status", "--server", "127.0.0.1:1", "--token", "secret")
	if given != statusSearch {
		t.Errorf("it looks for a node for %v, want %v", given, statusSearch)
	}
}

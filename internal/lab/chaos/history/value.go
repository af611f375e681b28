package history

import (
	"errors"
	"fmt"
	"time"
)

// Run is the first line of a history. It says how the run was made, and which floors the history
// must reach to prove anything. Process "nemesis", type info.
type Run struct {
	Name       string   `json:"name,omitempty"` // of the scenario
	Seed       uint64   `json:"seed"`
	Version    string   `json:"version,omitempty"` // of the program under test
	Machine    string   `json:"machine,omitempty"` // in words
	Began      string   `json:"began,omitempty"`   // wall clock at time 0, RFC 3339
	Nodes      []string `json:"nodes,omitempty"`
	Partitions int      `json:"partitions,omitempty"`
	Nemeses    []string `json:"nemeses,omitempty"`   // every planned fault
	Duration   float64  `json:"duration,omitempty"`  // planned seconds
	Untrimmed  bool     `json:"untrimmed,omitempty"` // retention kept everything, so every gap is false
	Moves      bool     `json:"moves,omitempty"`     // the cluster hands leaderships over when it wants, until the last fault is over
	Floors     Floors   `json:"floors,omitzero"`
}

// Floors are the minimum numbers of ops and faults in a history; with fewer it is vacuous. Each of
// the run's nemeses must have taken effect once, even if it is not listed here.
type Floors struct {
	Ops    map[F]int64      `json:"ops,omitempty"`    // ok ops by f; for poll, the number of messages
	Faults map[string]int64 `json:"faults,omitempty"` // effects by fault
}

// Publish is the publish of one message. The invocation and every answer have room and id; only ok
// has the rest. fail: the message is not in the log and never will be; info: it may be.
type Publish struct {
	Room      string `json:"room"`
	ID        string `json:"id"` // see ID
	Seq       uint64 `json:"seq,omitempty"`
	Stamp     int64  `json:"stamp,omitempty"` // the receipt's time, Unix ns
	Duplicate bool   `json:"duplicate,omitempty"`
}

// Subscribe begins a subscription, which is a process of its own. Its answer ends it: ok if the
// reader left, fail if the request was refused (with Head, if the seq was beyond the head), info if
// it ended otherwise. The history does not show when the SDK resumes. If a reader starts again
// after its last message, that is a new subscription with After.
type Subscribe struct {
	Room   string  `json:"room"`
	After  *uint64 `json:"after,omitempty"`  // begins after this seq; otherwise From is set
	From   string  `json:"from,omitempty"`   // "start", "now", or a time (RFC 3339)
	Node   string  `json:"node,omitempty"`   // the node to ask first, if one was chosen
	Reader string  `json:"reader,omitempty"` // the kind of client: "sdk", "seeker", "witness" or "web"
	Client Process `json:"client,omitempty"` // its owner: the process that publishes with the same client; 0: none
	Head   *uint64 `json:"head,omitempty"`   // only in a refusal
}

// Poll is what a subscription received: messages and gaps in the order of delivery. It has only an
// ok line, no invocation. A reader may combine everything that arrives within a few milliseconds
// into one poll.
type Poll struct {
	Room  string `json:"room"`
	Msgs  Events `json:"msgs"`
	Asked int64  `json:"asked,omitempty"` // when the reader asked for the first event, ns since the run began
	Given int64  `json:"given,omitempty"` // when the last event was delivered, if the line was written later
}

// Head asks the leader for a room's first and last seq (1 and 0 for an unused room).
type Head struct {
	Room  string `json:"room"`
	First uint64 `json:"first,omitempty"`
	Last  uint64 `json:"last,omitempty"`
}

// Final is a complete room as one node delivers it, after all faults have ended and every publish
// has its answer. The reader waits until it has reached the head. A long room may take several ok
// lines of the same process; all but the last have More.
type Final struct {
	Room  string `json:"room"`
	Node  string `json:"node"`
	First uint64 `json:"first,omitempty"` // the oldest message held; 1 if the room has none
	Last  uint64 `json:"last,omitempty"`
	Msgs  Events `json:"msgs,omitempty"`
	More  bool   `json:"more,omitempty"`
}

// Replica (ok) is the state of a replica at the end: a hash of everything that it has applied up to
// the index Applied.
type Replica struct {
	Node      string `json:"node"`
	Partition int    `json:"partition"`
	Applied   uint64 `json:"applied"`
	Hash      string `json:"hash"`
}

// Leader (info) is the answer of a node about a partition: the term and the leader, or "" if it
// knows none.
type Leader struct {
	Node      string `json:"node"`
	Partition int    `json:"partition"`
	Term      uint64 `json:"term"`
	Leader    string `json:"leader"`
}

// Verify (ok or fail) compares the disks of two stopped nodes at the end, byte by byte. The op's
// error says how they differ.
type Verify struct {
	Node    string `json:"node"`
	Against string `json:"against"`
}

// Ready (ok or fail) says whether all nodes served again within the time limit after faults had
// ended. The op's error names the nodes that did not.
type Ready struct {
	After []string `json:"after"` // faults
}

// Exit is the end of a node's process. It is ok if the process was asked to end, or gave up because
// of a fault; otherwise it is fail.
type Exit struct {
	Node  string `json:"node"`
	How   string `json:"how"` // "exit status 2", "signal: killed"
	Asked bool   `json:"asked,omitempty"`
}

// Phases of a fault. If a fault has no duration, such as a restart, its stop is when the damage is
// repaired.
const (
	Start = "start"
	Stop  = "stop"
)

// Fault (info) is an action of the nemesis; f is the fault's name. Count is how often the fault
// took effect since its last line, such as packets dropped or leaders killed. An injected fault
// without an effect has the count 0.
type Fault struct {
	Phase      string   `json:"phase"`
	Nodes      []string `json:"nodes,omitempty"`
	Count      int64    `json:"count,omitempty"`
	QuorumLost bool     `json:"quorum_lost,omitempty"` // in a start: some partition cannot commit until the stop
	Detail     string   `json:"detail,omitempty"`
}

var errRoom = errors.New("room is missing")

func (v *Run) check(Type) error { return nil }

func (v *Publish) check(t Type) error {
	switch {
	case v.Room == "":
		return errRoom
	case v.ID == "":
		return errors.New("id is missing")
	case t == OK && v.Seq == 0:
		return errors.New("seq is missing: they count from 1")
	}
	return nil
}

func (v *Subscribe) check(t Type) error {
	switch {
	case v.Room == "":
		return errRoom
	case t != Invoke:
		return nil
	case (v.After == nil) == (v.From == ""):
		return errors.New("give either after or from")
	}
	if _, err := v.FromTime(); err != nil {
		return fmt.Errorf(`from %q: must be "start", "now" or a time (RFC 3339)`, v.From)
	}
	return nil
}

// FromTime is From as Unix ns, 0 if it is not a time.
func (v *Subscribe) FromTime() (int64, error) {
	if v.From == "" || v.From == "start" || v.From == "now" {
		return 0, nil
	}
	t, err := time.Parse(time.RFC3339Nano, v.From)
	if err != nil {
		return 0, err
	}
	return t.UnixNano(), nil
}

func (v *Poll) check(t Type) error {
	switch {
	case v.Room == "":
		return errRoom
	case t == OK && len(v.Msgs) == 0:
		return errors.New("msgs are missing")
	case v.Asked < 0 || v.Given < 0:
		return errors.New("asked and given must be from 0 on")
	}
	return nil
}

func (v *Head) check(Type) error {
	if v.Room == "" {
		return errRoom
	}
	return nil
}

func (v *Final) check(Type) error {
	switch {
	case v.Room == "":
		return errRoom
	case v.Node == "":
		return errors.New("node is missing")
	}
	return nil
}

func (v *Replica) check(Type) error {
	if v.Node == "" {
		return errors.New("node is missing")
	}
	return nil
}

func (v *Verify) check(Type) error {
	if v.Node == "" || v.Against == "" {
		return errors.New("node or against is missing")
	}
	return nil
}

func (v *Ready) check(Type) error { return nil }

func (v *Exit) check(Type) error {
	if v.Node == "" {
		return errors.New("node is missing")
	}
	return nil
}

func (v *Leader) check(Type) error {
	if v.Node == "" {
		return errors.New("node is missing")
	}
	return nil
}

func (v *Fault) check(Type) error {
	switch {
	case v.Phase != Start && v.Phase != Stop:
		return fmt.Errorf("phase %q: must be start or stop", v.Phase)
	case v.Count < 0:
		return errors.New("count must be from 0 on")
	}
	return nil
}

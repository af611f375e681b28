//go:build real

package clustertest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
)

// Every later version must work with the clients and nodes of these commits.
const (
	firstRelease   = "f3eda3b"
	dynamicRelease = "3356f98" // the first release with dynamic membership
)

// buildCommit builds roomlog from a commit in the git history and returns the path of the binary.
// The version of the binary is the commit. Each is built once.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	commits.Lock()
	defer commits.Unlock()
	dir := filepath.Join(filepath.Dir(Binary(t)), commit)
	binary := filepath.Join(dir, "roomlog")
	if commits.built[commit] {
		return binary
	}
	const root = "../../.."
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	run := func(in, name string, args ...string) ([]byte, error) {
		cmd := exec.Command(name, args...)
		cmd.Dir = in
		return cmd.CombinedOutput()
	}
	if out, err := run(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Fatalf("the git history lacks commit %s, from which an earlier version is built: %v\n%s"+
			"Run this test in a clone with the whole history; \"git fetch --unshallow\" completes a shallow one.", commit, err, out)
	}
	for _, step := range [][]string{
		{root, "git", "archive", "-o", filepath.Join(dir, "sources.tar"), commit},
		{dir, "tar", "-xf", "sources.tar"},
		{dir, "go", "build", "-ldflags", "-X main.version=" + commit, "-o", "roomlog", "./cmd/roomlog"},
	} {
		if out, err := run(step[0], step[1], step[2:]...); err != nil {
			t.Fatalf("build an earlier version: %q: %v\n%s", step[1:], err, out)
		}
	}
	commits.built[commit] = true
	return binary
}

var commits = struct {
	sync.Mutex
	built map[string]bool
}{built: map[string]bool{}}

// runBinary runs a command of a roomlog binary against the cluster and returns its JSON output.
func (p *Processes) runBinary(binary string, args ...string) []byte {
	p.tb.Helper()
	cmd := exec.Command(binary, append(args, "--profile", p.Layout().Profile, "-o", "json")...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		p.tb.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return out
}

// releasedClient is two processes of the released binary that use one room. One publishes lines,
// and the other one reads the room from its start.
type releasedClient struct {
	p                 *Processes
	room              string
	publisher, reader *command
	lines             io.WriteCloser // the publisher's input
	sent              chan string    // lines without an ack so far
	halt, halted      chan struct{}  // of stream

	mu    sync.Mutex
	acked int
	got   []client.Message
}

// command is a process that prints one JSON object per line.
type command struct {
	cmd    *exec.Cmd
	stderr bytes.Buffer
	ended  chan struct{}
	err    error // set before ended is closed
}

// object has the fields of an ack and of a message that this test needs.
type object struct {
	Seq     uint64          `json:"seq"`
	Payload string          `json:"payload"`
	Gap     json.RawMessage `json:"gap"`
}

func startReleasedClient(p *Processes, binary, room string) *releasedClient {
	p.tb.Helper()
	r := &releasedClient{p: p, room: room, sent: make(chan string, 1<<16)}
	command := func(args ...string) *exec.Cmd {
		return exec.Command(binary, append(args, "--profile", p.Layout().Profile, "-o", "json")...)
	}
	publish := command("publish", room, "--name", "released")
	var err error
	r.lines, err = publish.StdinPipe()
	p.must(err)
	r.publisher = r.start(publish, r.ack)
	r.reader = r.start(command("subscribe", room), r.message)
	return r
}

// start runs a command and passes each printed object to take.
func (r *releasedClient) start(cmd *exec.Cmd, take func(object) error) *command {
	r.p.tb.Helper()
	c := &command{cmd: cmd, ended: make(chan struct{})}
	cmd.Stderr = &c.stderr
	out, err := cmd.StdoutPipe()
	r.p.must(err)
	r.p.must(cmd.Start())
	go func() {
		defer close(c.ended)
		for dec := json.NewDecoder(out); c.err == nil; {
			var o object
			if c.err = dec.Decode(&o); c.err == nil {
				c.err = take(o)
			}
		}
		if errors.Is(c.err, io.EOF) {
			c.err = nil
		} else {
			cmd.Process.Kill()
		}
		if err := errors.Join(c.err, cmd.Wait()); err != nil {
			c.err = fmt.Errorf("%s: %w\n%s", cmd, err, &c.stderr)
		}
	}()
	r.p.tb.Cleanup(func() { cmd.Process.Kill(); <-c.ended })
	return c
}

func (r *releasedClient) ack(o object) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acked++
	return r.p.History.Acked(client.Receipt{Room: r.room, Seq: o.Seq}, <-r.sent)
}

func (r *releasedClient) message(o object) error {
	if o.Gap != nil {
		return fmt.Errorf("gap: %s", o.Gap)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.got = append(r.got, client.Message{Room: r.room, Seq: o.Seq, Payload: []byte(o.Payload)})
	return nil
}

// stream publishes a line per interval, until rest.
func (r *releasedClient) stream(every time.Duration) {
	r.halt, r.halted = make(chan struct{}), make(chan struct{})
	go func() {
		defer close(r.halted)
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-r.halt:
				return
			case now := <-tick.C:
				line := fmt.Sprintf("released-%d", now.UnixNano())
				r.p.History.Tried("released", r.room, line)
				r.sent <- line
				if _, err := fmt.Fprintln(r.lines, line); err != nil {
					return // the publisher has ended; its error says why
				}
			}
		}
	}()
}

// rest ends stream and returns when every line is acked and read.
func (r *releasedClient) rest() {
	r.p.tb.Helper()
	close(r.halt)
	<-r.halted
	r.wait("the released client has all acks", func() bool { return len(r.sent) == 0 })
	info, err := r.p.Client("").Room(r.p.tb.Context(), r.room) // before that, it would lack the last messages
	r.p.must(err)
	r.wait("the released client has all messages", func() bool { return uint64(len(r.got)) >= info.Last })
}

// flows waits until another 50 lines are acked and read.
func (r *releasedClient) flows() {
	r.p.tb.Helper()
	r.mu.Lock()
	acked, got := r.acked, len(r.got)
	r.mu.Unlock()
	r.wait("the released client goes on", func() bool { return r.acked >= acked+50 && len(r.got) >= got+50 })
}

// wait is like until, but calls cond with r.mu held. It fails the test when a process has ended.
func (r *releasedClient) wait(what string, cond func() bool) {
	r.p.tb.Helper()
	r.p.until(what, func() bool {
		select {
		case <-r.publisher.ended:
			r.p.tb.Fatalf("the publisher has ended: %v", r.publisher.err)
		case <-r.reader.ended:
			r.p.tb.Fatalf("the reader has ended: %v", r.reader.err)
		default:
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		return cond()
	})
}

// end ends both processes cleanly, and compares the messages read with the acks.
func (r *releasedClient) end() {
	r.p.tb.Helper()
	r.p.must(r.lines.Close())
	r.p.must(r.reader.cmd.Process.Signal(os.Interrupt))
	<-r.publisher.ended
	<-r.reader.ended
	r.p.must(errors.Join(r.publisher.err, r.reader.err))
	r.p.must(r.p.History.check(r.room, r.got))
}

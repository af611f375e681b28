//go:build real

package clustertest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/devcluster"
)

// command runs the binary and returns the objects that it prints.
func (p *Processes) command(args ...string) (printed []map[string]any) {
	p.tb.Helper()
	cmd := exec.Command(Binary(p.tb), append(args, "-o", "json")...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		p.tb.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var one map[string]any
		if err := dec.Decode(&one); errors.Is(err, io.EOF) {
			return printed
		} else if err != nil {
			p.tb.Fatal(err)
		}
		printed = append(printed, one)
	}
}

// TestRealRecoverPlan loses two disks of three, while the third node lags behind. "recover plan" must name exactly
// the acknowledged messages that are missing after "recover apply".
func TestRealRecoverPlan(t *testing.T) {
	t.Parallel()
	p := startProcesses(t, devcluster.Options{Nodes: 3, Partitions: 4, Data: "data"})
	data := func(node string) string { n, _ := p.Layout().Node(node); return n.Data }
	pub := p.Publisher("p")
	rooms := func(from, to int) (all []string) {
		for i := range to - from {
			all = append(all, fmt.Sprintf("room %d", from+i))
		}
		return all
	}
	pub.Stream(time.Millisecond, rooms(0, 20)...)
	p.Flows(pub, 500)
	p.crash("n1")
	p.Flows(pub, 200)
	pub.Halt()
	pub.Stream(time.Millisecond, rooms(10, 24)...) // some rooms lose nothing, and some were new
	p.Flows(pub, 200)
	p.crash("n2", "n3")
	pub.Client.Close() // first: a full one would wait for the nodes
	pub.Halt()
	pub.underway.Wait()
	for _, n := range []string{"n2", "n3"} {
		p.must(os.RemoveAll(data(n)))
	}

	kept := map[string]uint64{} // last seq by room
	plan := p.command("recover", "plan", data("n1"))
	for _, line := range plan {
		if room, ok := line["room"].(string); ok {
			kept[room] = uint64(line["last"].(float64))
		}
	}
	if last := plan[len(plan)-1]; last["needed"] != true || last["lossless"] != false {
		t.Errorf("the plan ends with %v", last)
	}
	planned, acked := map[string]bool{}, 0
	for room, acks := range p.History.acked() {
		for seq := range acks {
			if acked++; seq > kept[room] {
				planned[fmt.Sprint(room, " ", seq)] = true
			}
		}
	}
	seeds := filepath.Join(t.TempDir(), "seeds")
	p.command("recover", "apply", data("n1"), "--out", seeds, "--yes")
	for _, n := range []string{"n2", "n3"} {
		p.must(os.CopyFS(data(n), os.DirFS(filepath.Join(seeds, n))))
	}
	p.must(p.StartAll())
	p.Ready()

	missing := map[string]bool{}
	c := p.Client("")
	for room, acks := range p.History.acked() {
		info, err := c.Room(t.Context(), room)
		p.must(err)
		got, err := ReadRoom(t.Context(), c, room, info.Last)
		p.must(err)
		for seq, payload := range acks {
			if seq > uint64(len(got)) || string(got[seq-1].Payload) != payload {
				missing[fmt.Sprint(room, " ", seq)] = true
			}
		}
	}
	if !maps.Equal(planned, missing) {
		t.Errorf("the plan names %d lost messages of %d, and %d are missing", len(planned), acked, len(missing))
	}
	if len(missing) < 300 || len(missing) == acked {
		t.Errorf("%d of %d messages are missing: that tests little", len(missing), acked)
	}
}

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestRecoverManaged recovers a cluster whose members can change from one directory of three, which lacks one
// of the partitions. The lost nodes join again.
func TestRecoverManaged(t *testing.T) { simtest.Run(t, testRecoverManaged) }

func testRecoverManaged(t *testing.T) {
	c := startCluster(t, 3, 2)
	publisher := c.Client("p")
	rooms := []string{"b", "a"} // in partitions 0 and 1
	for _, room := range rooms {
		if _, err := publisher.Publish(t.Context(), room, []byte("one")); err != nil {
			t.Fatal(err)
		}
	}
	publisher.Close()
	c.WaitReady()
	if err := c.Node("n1").InitCluster(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, name := range c.Names() {
		c.Stop(name)
	}
	for _, tt := range []struct {
		dirs  []string
		words string
	}{
		{[]string{c.dirs["n1"]}, "Later messages are lost if only n2 and n3 had them.\nTo go on with what is left:\n"},
		{[]string{c.dirs["n1"], c.dirs["n3"]}, "No acknowledged message is lost, if none of these directories is an older copy.\nStart n1 and n3 as usual, and n2 with an empty data directory. \"recover apply\" is not needed.\n"},
		{[]string{c.dirs["n1"], c.dirs["n2"], c.dirs["n3"]}, "No acknowledged message is lost, if none of these directories is an older copy.\nStart the nodes as usual.\n"},
	} {
		if got := run(t, nil, append([]string{"recover", "plan"}, tt.dirs...)...); got.code != 0 || !strings.Contains(got.stdout, tt.words) {
			t.Errorf("plan of %q: %+v, want %q", tt.dirs, got, tt.words)
		}
	}
	seeds := filepath.Join(t.TempDir(), "seeds")
	for _, tt := range []struct {
		dirs  []string
		words string
	}{
		{[]string{c.dirs["n1"]}, "Messages that only n2 and n3 had are lost for good, even if those disks turn up again.\nThese partitions have lost a majority of their replicas, and perhaps messages: 0, 1.\nAll nodes must be stopped."},
		{[]string{c.dirs["n3"], c.dirs["n1"]}, "Every partition still has a majority of its replicas, and has lost nothing.\n"},
	} {
		got := runWith(t, "no\n", nil, append([]string{"recover", "apply", "--out", seeds}, tt.dirs...)...)
		if got.code != 1 || !strings.Contains(got.stderr, tt.words) {
			t.Errorf("%q: %+v, want %q", tt.dirs, got, tt.words)
		}
	}
	for _, lost := range []string{c.dirs["n2"], c.dirs["n3"], filepath.Join(c.dirs["n1"], "raft", "p0001")} {
		if err := os.RemoveAll(lost); err != nil {
			t.Fatal(err)
		}
	}
	apply := []string{"recover", "apply", c.dirs["n1"]}
	if got := run(t, nil, apply...); got.code != 1 || !strings.Contains(got.stderr, "no complete replica is left of partitions 1.") {
		t.Errorf("without a partition: %+v", got)
	}
	got := runWith(t, "yes\n", nil, append(apply, "--empty-partitions")...)
	if got.code != 0 || !strings.Contains(got.stderr, "they begin empty: 1.\n") ||
		!strings.Contains(got.stdout, "n1: start it with its data directory "+c.dirs["n1"]+"\nn2: start it with an empty data directory, ") {
		t.Fatalf("recover apply: %+v", got)
	}
	if got := run(t, nil, "verify", c.dirs["n1"]); got.code != 0 {
		t.Errorf("verify: %+v", got)
	}
	for _, name := range c.Names() {
		c.Run(name)
	}
	c.WaitReady()
	cl := c.Client("")
	for i, room := range rooms {
		if r, err := cl.Publish(t.Context(), room, []byte("two")); err != nil || r.Seq != uint64(2-i) {
			t.Errorf("the next message in %s is %+v, %v", room, r, err)
		}
	}
	for m, err := range cl.Subscribe(t.Context(), "b", client.FromStart()) {
		if err != nil || string(m.Payload) != "one" {
			t.Errorf("the first message is %+v, %v", m, err)
		}
		break
	}
}

// TestRecoverFromAReader recovers a cluster of which only a node without votes is left: it has everything.
func TestRecoverFromAReader(t *testing.T) { simtest.Run(t, testRecoverFromAReader) }

func testRecoverFromAReader(t *testing.T) {
	c := startCluster(t, 4, 1, "n4")
	publisher := c.Client("p")
	if _, err := publisher.Publish(t.Context(), "a", []byte("one")); err != nil {
		t.Fatal(err)
	}
	publisher.Close()
	c.WaitReady()
	if err := c.Node("n1").InitCluster(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, name := range c.Names() {
		c.Stop(name)
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		if err := os.RemoveAll(c.dirs[name]); err != nil {
			t.Fatal(err)
		}
	}
	if got := run(t, nil, "recover", "apply", c.dirs["n4"], "--yes"); got.code != 0 {
		t.Fatalf("recover apply: %+v", got)
	}
	c.Run("n4")
	c.Until("n4 leads", func() bool { return c.Node("n4").Partitions()[0].Leader == "n4" })
	cl := c.Client("", "n4")
	if r, err := cl.Publish(t.Context(), "a", []byte("two")); err != nil || r.Seq != 2 {
		t.Errorf("the next message is %+v, %v", r, err)
	}
	for m, err := range cl.Read(t.Context(), "a", client.Until(1)) {
		if err != nil || string(m.Payload) != "one" {
			t.Errorf("the first message is %+v, %v", m, err)
		}
	}
}

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestRecoverApply recovers a cluster that has lost two disks of three. The third disk holds
// everything that was acknowledged, and the cluster goes on with it.
func TestRecoverApply(t *testing.T) { simtest.Run(t, testRecoverApply) }

func testRecoverApply(t *testing.T) {
	c := startCluster(t, 3, 2)
	publisher := c.Client("p")
	for _, payload := range []string{"one", "two"} {
		if _, err := publisher.Publish(t.Context(), "lobby", []byte(payload)); err != nil {
			t.Fatal(err)
		}
	}
	publisher.Close()
	c.waitCaughtUp()
	seeds := filepath.Join(t.TempDir(), "seeds")
	apply := []string{"recover", "apply", c.dirs["n1"], "--out", seeds}
	if got := run(t, nil, apply...); got.code != 1 || !strings.Contains(got.stderr, "in use by process") {
		t.Errorf("while the node is running: %+v", got)
	}
	for _, name := range c.Names() {
		c.Stop(name)
	}
	for _, name := range []string{"n2", "n3"} {
		if err := os.RemoveAll(c.dirs[name]); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		args   []string
		stdin  string
		code   int
		stderr string
	}{
		{[]string{"recover", "apply", "--out", seeds}, "", 2, "DIR is missing"},
		{[]string{"recover", "apply", c.dirs["n1"]}, "", 2, "--out is missing"},
		{[]string{"recover", "apply", c.dirs["n1"], "--out", c.dirs["n1"]}, "", 2, "the folder is not empty"},
		{[]string{"recover", "apply", t.TempDir(), "--out", seeds}, "", 2, "no node's data directory"},
		{apply, "", 1, "nobody has agreed; add --yes"},
		{apply, "no\n", 1, "Messages that only n2 and n3 had are lost for good"},
	} {
		if got := runWith(t, tt.stdin, nil, tt.args...); got.code != tt.code || !strings.Contains(got.stderr, tt.stderr) {
			t.Errorf("%q: %+v, want exit code %d and %q", tt.args, got, tt.code, tt.stderr)
		}
	}
	if _, err := os.Stat(seeds); err == nil {
		t.Error("seeds were created without a yes")
	}
	planned := run(t, nil, "recover", "plan", c.dirs["n1"])
	for _, words := range []string{"  what came later\n", "  1      2     lobby\n",
		"Later messages are lost if only n2 and n3 had them.\nTo go on with what is left:\n  roomlog recover apply " + c.dirs["n1"] + " --out seeds\n"} {
		if planned.code != 0 || !strings.Contains(planned.stdout, words) {
			t.Errorf("recover plan: %+v, want %q", planned, words)
		}
	}
	got := runWith(t, "yes\n", nil, apply...)
	if got.code != 0 || !strings.Contains(got.stdout, "n1: start it with its data directory "+c.dirs["n1"]) || !strings.Contains(got.stdout, "n3: copy all of "+seeds+"/n3 ") {
		t.Fatalf("recover apply: %+v", got)
	}

	// The seeds start first. They are a majority, but they must wait for n1.
	for _, name := range []string{"n2", "n3"} {
		if err := os.CopyFS(c.dirs[name], os.DirFS(filepath.Join(seeds, name))); err != nil {
			t.Fatal(err)
		}
		c.Run(name)
	}
	c.Run("n1")
	c.WaitReady()
	cl := c.Client("")
	if r, err := cl.Publish(t.Context(), "lobby", []byte("three")); err != nil || r.Seq != 3 {
		t.Fatalf("the next message is %+v, %v", r, err)
	}
	var all []string
	for m, err := range cl.Subscribe(t.Context(), "lobby", client.FromStart()) {
		if err != nil {
			t.Fatal(err)
		}
		if all = append(all, string(m.Payload)); len(all) == 3 {
			break
		}
	}
	if strings.Join(all, " ") != "one two three" {
		t.Errorf("the room contains %q", all)
	}
}

// TestRecoverPlanKnowsReplacedDisks: the old disk of a node that got a new one lacks messages that were acknowledged since.
// It must not count as a copy.
func TestRecoverPlanKnowsReplacedDisks(t *testing.T) {
	simtest.Run(t, testRecoverPlanKnowsReplacedDisks)
}

func testRecoverPlanKnowsReplacedDisks(t *testing.T) {
	c := startCluster(t, 3, 1)
	c.WaitReady()
	c.Stop("n2")
	old := t.TempDir()
	if err := errors.Join(os.CopyFS(old, os.DirFS(c.dirs["n2"])), os.RemoveAll(c.dirs["n2"])); err != nil {
		t.Fatal(err)
	}
	c.Run("n2")
	c.WaitReady()
	for _, name := range c.Names() {
		c.Stop(name)
	}
	for _, tt := range []struct {
		dirs  []string
		code  int
		words string
	}{
		{[]string{c.dirs["n1"], old}, 1, "node n2 has got another data directory since, as that of n1 says"},
		{[]string{c.dirs["n1"], c.dirs["n2"]}, 0, "No acknowledged message is lost, if none"},
	} {
		got := run(t, nil, append([]string{"recover", "plan"}, tt.dirs...)...)
		if got.code != tt.code || !strings.Contains(got.stdout+got.stderr, tt.words) {
			t.Errorf("plan of %q: %+v, want %q", tt.dirs, got, tt.words)
		}
	}
}

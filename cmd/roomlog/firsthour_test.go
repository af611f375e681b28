package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/admin"
)

// failsWith runs a command that cannot succeed within a --timeout of one second, and checks the reason on stderr.
func failsWith(t *testing.T, want string, args ...string) result {
	t.Helper()
	got := runApp(t, appOf(t), "", append(args, "--timeout", "1s")...)
	if got.code != 1 || got.stdout != "" || !strings.Contains(got.stderr, want) {
		t.Errorf("%v: %+v, want exit code 1 and %q", args, got, want)
	}
	return got
}

// TestFirstHour plays a user's first hour with a cluster: messages, moderation and killed nodes.
func TestFirstHour(t *testing.T) { simtest.Run(t, testFirstHour) }

func testFirstHour(t *testing.T) {
	c := startCluster(t, 3, 4)
	with := func(args ...string) []string { return append(args, "--profile", c.profile, "-o", "json") }

	follower := startCommand(t, "", with("subscribe", "lobby")...)
	publish := startCommand(t, "one\n\nthree", with("publish", "lobby", "--name", "ann")...)
	for seq := 1; seq <= 3; seq++ {
		ack := publish.line(t)
		if ack["room"] != "lobby" || ack["seq"] != float64(seq) || ack["duplicate"] != false || ack["time"] == "" {
			t.Errorf("the ack is %v", ack)
		}
	}
	publish.ends(t, 0)
	for i, payload := range []string{"one", "", "three"} {
		m := follower.line(t)
		if m["seq"] != float64(i+1) || m["payload"] != payload || m["publisher"] != "ann" {
			t.Errorf("the message is %v, want payload %q", m, payload)
		}
	}

	trace := write(t, "trace.csv", "t_ms,room,author,bytes\n0,stream,bob,20\n1,stream,eve,0\n2,other,bob,1\n")
	replay := startCommand(t, "", with("replay", trace, "--speed", "max", "--rooms-prefix", "p/")...)
	sum := replay.line(t)
	if sum["messages"] != 3.0 || sum["acked"] != 3.0 || sum["rooms"] != 2.0 || sum["retries"] != 0.0 || sum["seconds"] == nil {
		t.Errorf("the summary is %v", sum)
	}
	replay.ends(t, 0)
	c.waitCaughtUp()
	stream := startCommand(t, "", with("subscribe", "p/stream", "--after", "1", "--count", "1")...)
	if m := stream.line(t); m["publisher"] != "eve" || m["payload"] != "" || m["seq"] != 2.0 {
		t.Errorf("the message is %v", m)
	}
	stream.ends(t, 0)
	beyond := startCommand(t, "", with("subscribe", "lobby", "--after", "99")...)
	beyond.ends(t, 1)
	if !strings.Contains(beyond.stderr.String(), "beyond the head 3") {
		t.Errorf("subscribe beyond the head: stderr %s", beyond.stderr.String())
	}

	list := startCommand(t, "", with("room", "list", "--prefix", "p/", "--after", "p/other")...)
	if r := list.line(t); r["room"] != "p/stream" || r["last"] != 2.0 {
		t.Errorf("the room is %v", r)
	}
	list.ends(t, 0)
	redact := startCommand(t, "", with("room", "redact", "lobby", "1", "3")...)
	if v := redact.line(t); fmt.Sprint(v["redacted"]) != "[map[first:1 last:1] map[first:3 last:3]]" {
		t.Errorf("redact prints %v", v)
	}
	redact.ends(t, 0)
	const want = "map[from:1 reason:redacted to:1] <nil> map[from:3 reason:redacted to:3]"
	c.waitCaughtUp()
	again := startCommand(t, "", with("subscribe", "lobby")...)
	if got := fmt.Sprint(again.line(t)["gap"], again.line(t)["gap"], again.line(t)["gap"]); got != want {
		t.Errorf("the gaps are %s, want %s", got, want)
	}
	again.interrupt()
	again.ends(t, 0)
	unasked := startCommand(t, "", with("room", "delete", "lobby")...)
	unasked.ends(t, 1)
	if got := unasked.stderr.String(); !strings.HasPrefix(got, "This deletes all messages of lobby for good: 1 to 3, and what comes until you answer.\nroomlog: nothing was changed") {
		t.Errorf("delete without an answer: stderr %s", got)
	}
	remove := startCommand(t, "", with("room", "delete", "lobby", "--yes")...)
	if v := remove.line(t); v["first"] != 1.0 || v["last"] != 3.0 {
		t.Errorf("delete prints %v", v)
	}
	remove.ends(t, 0)

	// One node is killed, and the others go on.
	c.Kill("n1")
	publish = startCommand(t, "four\n", with("publish", "lobby")...)
	if ack := publish.line(t); ack["seq"] != 4.0 {
		t.Errorf("the ack after the kill is %v", ack)
	}
	publish.ends(t, 0)
	if m := follower.line(t); m["seq"] != 4.0 || m["payload"] != "four" {
		t.Errorf("the message after the kill is %v", m)
	}
	idle := startCommand(t, "", with("subscribe", "lobby", "--from", "now", "--idle-exit", "100ms")...)
	idle.ends(t, 0)
	follower.interrupt()
	follower.ends(t, 0)

	// If one server refuses the token or is not trusted, the error says so, even if another server
	// is down.
	for advice, flag := range map[string][]string{
		"the token is wrong, expired or missing; check --token": {"--token", "x"},
		"the server's certificate is not trusted; check --ca":   {"--ca", filepath.Join(pair(t), "ca.pem")},
	} {
		failsWith(t, "roomlog: cannot connect: "+advice, with(append([]string{"room", "list"}, flag...)...)...)
	}

	// Without a majority there is no leader, once the last one has noticed. A subscription that
	// needs a leader's answer must then end with an error.
	c.Kill("n2")
	c.Until("n3 knows no leader", func() bool {
		return !slices.ContainsFunc(c.Node("n3").Partitions(), func(p admin.PartitionStatus) bool { return p.Leader != "" })
	})
	for _, from := range [][]string{{"--from", "now"}, {"--from", "2026-11-23T18:00:00Z"}, {"--after", "4", "--idle-exit", "10ms"}} {
		failsWith(t, errNoLeader.Error(), with(append([]string{"subscribe", "lobby"}, from...)...)...).checkTook(t, time.Second, 6)
	}
}

// TestNoServer checks that each command that needs a server says so and ends.
func TestNoServer(t *testing.T) { simtest.Run(t, testNoServer) }

func testNoServer(t *testing.T) {
	trace := write(t, "trace.csv", "t_ms,room,bytes\n0,r,1\n")
	const want = "roomlog: cannot connect: no server answers; is the cluster running, and are these its addresses?\n" +
		"roomlog: 127.0.0.1:1: nothing listens there\n"
	for _, args := range [][]string{{"publish", "r"}, {"subscribe", "r"}, {"replay", trace}} {
		failsWith(t, want, append(args, "--server", "127.0.0.1:1")...).checkTook(t, time.Second, 0)
	}
}

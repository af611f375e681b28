//go:build real && record

package clustertest

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestRecord writes the archives of testdata/data with nodes built from the commit in ROOMLOG_RECORD.
// See the README there.
func TestRecord(t *testing.T) {
	t.Run("static", func(t *testing.T) { recordArchive(t, false) })
	t.Run("dynamic", func(t *testing.T) { recordArchive(t, true) })
}

func recordArchive(t *testing.T, dynamic bool) {
	t.Parallel()
	commit := recorded(t)
	binary := buildCommit(t, commit)
	// With three partitions on four nodes, any two nodes share a partition, and most nodes lack one.
	p := runProcesses(t, devcluster.Options{Nodes: 3, Partitions: 3, Data: "data", Settings: map[string]string{
		"segment-bytes": "1MiB", "retention-messages": "500", "retention-policy": "debug/=2s",
	}}, binary)
	out := t.TempDir()
	roomlog := func(args ...string) []byte { return p.runBinary(binary, args...) }
	rooms := []string{"lobby", "match/1", "debug/1", "café"}

	// Sessions, message IDs and redactions are recorded twice: early ones end up in snapshots, and late ones only in the log.
	earlySession, earlyID := p.recordSession(wire.SessionID{1}, "early"), p.recordID("early")
	var publishers []*Publisher
	for _, name := range []string{"ada", "grace"} {
		pub := p.Publisher(name)
		pub.Size = 3000
		pub.Stream(20*time.Millisecond, rooms...)
		publishers = append(publishers, pub)
	}
	trimmed := time.After(20 * time.Second) // nothing is trimmed by age until the clock has run evenly for a while
	if dynamic {
		p.manage()
		roomlog("cluster", "set", "grace=2h", "move-rate=48MiB", "--yes")
		p.join("n4")
		p.join("n5")
		p.remove(binary, "n5")
	}
	<-trimmed
	backup := filepath.Join(out, "backup")
	roomlog("backup", "--to", backup)
	if dynamic {
		p.must(os.WriteFile(filepath.Join(out, "cluster.json"), roomlog("cluster", "status"), 0o644))
	}
	p.recordModeration("1")
	p.crash("n3")
	<-time.After(3 * time.Second)
	for _, pub := range publishers {
		pub.Halt()
		p.must(pub.Wait())
	}

	// The recorded messages must not be trimmed afterwards.
	running := slices.DeleteFunc(p.Names(), func(name string) bool { return name == "n3" })
	p.stopWithin(running...)
	for _, name := range running {
		p.must(p.StartWith(name, "--retention-messages", "0", "--retention-policy", ""))
	}
	p.Ready(running...)
	writeLines(t, filepath.Join(out, "sessions.jsonl"), earlySession, p.recordSession(wire.SessionID{2}, "late"))
	writeLines(t, filepath.Join(out, "ids.jsonl"), earlyID, p.recordID("late"))
	p.recordModeration("2")
	for _, payload := range []string{"", "\x00\xff"} {
		_, err := p.Client("ada").Publish(t.Context(), "late", []byte(payload))
		p.must(err)
	}
	for i, room := range append(rooms, "early", "late", "redacted/1", "redacted/2", "deleted/1", "deleted/2") {
		lines := roomlog("subscribe", room, "--after", "0", "--idle-exit", "2s")
		p.must(os.WriteFile(filepath.Join(out, fmt.Sprintf("room%d.jsonl", i+1)), lines, 0o644))
	}
	roomlog("backup", "--to", backup) // adds to the first backup

	p.stopWithin(running...)
	for _, n := range p.Layout().Nodes {
		p.must(os.Remove(filepath.Join(n.Data, "LOCK")))
		p.must(os.Rename(n.Data, filepath.Join(out, n.Name)))
	}
	archive, err := filepath.Abs(archivePath(fmt.Sprintf("%s-format%d", commit, metadataOf(t, filepath.Join(out, "n1")).Format)))
	p.must(err)
	tar := exec.Command("sh", "-c", `tar --sort=name --owner=0 --group=0 --numeric-owner -cf - * | gzip -9n > "$0"`, archive)
	tar.Dir = out
	if text, err := tar.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
}

// TestRecordSurface adds the surface of the commit in ROOMLOG_RECORD to testdata/surface.txt. It never removes a
// line. It records the surface three times and leaves out the lines that depend on timing.
func TestRecordSurface(t *testing.T) {
	const runs = 3
	binary := buildCommit(t, recorded(t))
	seen := map[string]int{}
	for range runs {
		t.Run("run", func(t *testing.T) {
			for line := range surfaceOf(t, binary) {
				seen[line]++
			}
		})
		if t.Failed() {
			return
		}
	}
	lines := storedSurface(t)
	for _, line := range lines {
		if seen[line] < runs {
			t.Errorf("this line of an earlier release appeared in only %d of %d runs: %s", seen[line], runs, line)
		}
	}
	for _, line := range slices.Sorted(maps.Keys(seen)) {
		switch {
		case strings.Contains(line, "faults.starved"): // a chaos run reports this fault only on a busy machine
		case seen[line] < runs:
			t.Logf("left out, because it appeared in only %d of %d runs: %s", seen[line], runs, line)
		default:
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	text := "# What programs can rely on in every released version of roomlog and all later ones (TestRealSurface).\n" +
		"# The latest additions were recorded with\n" +
		"# ROOMLOG_RECORD=" + recorded(t) + " go test -tags real,record -run '^TestRecordSurface$' ./internal/lab/clustertest\n\n" +
		strings.Join(slices.Compact(lines), "\n") + "\n"
	if err := os.WriteFile(surfaceFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// recorded returns the commit to record.
func recorded(t *testing.T) string {
	t.Helper()
	commit := os.Getenv("ROOMLOG_RECORD")
	if commit == "" {
		t.Fatal("ROOMLOG_RECORD must name the commit that is to be recorded")
	}
	return commit
}

// recordSession publishes with its own session, and leaves the session as if the last answer had
// been lost.
func (p *Processes) recordSession(id wire.SessionID, room string) recordedSession {
	p.tb.Helper()
	raw := p.DialRaw(p.Leader(room))
	defer raw.Close()
	s := recordedSession{Session: id, Room: room, Counter: 2, Payload: "second"}
	raw.Publish(id, true, 1, room, "first")
	s.Answer = raw.Publish(id, false, s.Counter, room, s.Payload)
	return s
}

// recordID publishes a message with an ID.
func (p *Processes) recordID(room string) recordedID {
	p.tb.Helper()
	m := recordedID{ID: "goal-" + room, Publisher: "ada", Room: room, Payload: "goal"}
	r, err := p.Client(m.Publisher).Publish(p.tb.Context(), room, []byte(m.Payload), client.ID(m.ID))
	p.must(err)
	m.Seq, m.Time = r.Seq, r.Time
	return m
}

// recordModeration redacts messages in the room redacted/suffix, and deletes the room deleted/suffix.
func (p *Processes) recordModeration(suffix string) {
	p.tb.Helper()
	ctx, c := p.tb.Context(), p.Client("moderator")
	redacted, deleted := "redacted/"+suffix, "deleted/"+suffix
	for i := range 7 {
		for _, room := range []string{redacted, deleted} {
			_, err := c.Publish(ctx, room, fmt.Appendf(nil, "message %d", i+1))
			p.must(err)
		}
	}
	p.must(c.Redact(ctx, redacted, 2))
	p.must(c.RedactRange(ctx, redacted, 4, 6))
	p.must(c.DeleteRoom(ctx, deleted))
}

func writeLines(t *testing.T, path string, lines ...any) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, line := range lines {
		if err := json.NewEncoder(f).Encode(line); err != nil {
			t.Fatal(err)
		}
	}
}

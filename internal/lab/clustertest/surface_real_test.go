//go:build real

package clustertest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/admin"
	"github.com/roomlog/roomlog/transport/wire"
)

const surfaceFile = "../../../testdata/surface.txt"

// TestRealSurface compares what programs see of the current version with what they saw of the released ones, which
// TestRecordSurface has recorded. Additions are fine, but nothing may be missing. TestRareFields covers JSON
// fields that appear only in states which this test does not produce.
func TestRealSurface(t *testing.T) {
	now := surfaceOf(t, Binary(t))
	for _, line := range storedSurface(t) {
		if !now[line] {
			t.Errorf("programs rely on this, but it is missing or has changed: %s", line)
		}
	}
}

func storedSurface(t *testing.T) (lines []string) {
	t.Helper()
	stored, err := os.ReadFile(surfaceFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(stored)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	return lines
}

// surface is everything that a binary and its nodes show to programs, one line for each item.
type surface struct {
	*Processes
	binary string

	mu    sync.Mutex
	lines map[string]bool
}

func (s *surface) add(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines[fmt.Sprintf(format, args...)] = true
}

// await repeats probe until the surface has all of the given lines. Use it for whatever appears only after a while.
func (s *surface) await(probe func(), lines ...string) {
	s.tb.Helper()
	defer func() {
		if len(lines) > 0 {
			s.tb.Logf("missing: %q", lines)
		}
	}()
	s.until("the surface has the awaited lines", func() bool {
		probe()
		s.mu.Lock()
		defer s.mu.Unlock()
		lines = slices.DeleteFunc(lines, func(line string) bool { return s.lines[line] })
		return len(lines) == 0
	})
}

// surfaceOf asks every command for its flags, and then runs the commands and requests the routes. The cluster begins
// with static membership and rooms of all kinds. Later it gets dynamic membership, and finally it loses nodes.
func surfaceOf(t *testing.T, binary string) map[string]bool {
	t.Helper()
	dir := unpack(t, archivePath("f3eda3b"))
	collector := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(collector.Close)
	s := &surface{binary: binary, lines: map[string]bool{}}
	s.Processes = prepareProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2, Data: "data", Web: true, Settings: map[string]string{
		"trace-endpoint": collector.URL, "trace-sample": "10",
	}}, binary)
	s.lab(func() {
		s.help("roomlog")
		s.settings()
		s.verify(filepath.Join(dir, "n1"), filepath.Join(dir, "n3"))
	})
	for _, n := range s.Layout().Nodes {
		s.must(os.Remove(n.Data))
		s.must(os.Rename(filepath.Join(dir, n.Name), n.Data))
	}
	s.must(s.StartAll())
	s.Ready()
	pub := s.traffic()
	s.until("all replicas have raised their feature level", s.levelRaised)
	s.commands(dir)
	s.await(func() { s.everyNode("GET /v1/overview", http.StatusOK) },
		"json GET /v1/overview: rooms[].room string", "json GET /v1/overview: cursors[].room string")
	s.routes()
	s.moderation()
	s.web()
	s.reload()
	s.await(s.metrics, "metric roomlog_trace_spans_total counter outcome")
	s.membership()
	s.relay()
	pub.Halt()
	s.faults()
	s.recovery()
	return s.lines
}

var (
	subcommand = regexp.MustCompile(`(?m)^  (\w+) +\S`)
	option     = regexp.MustCompile(`(?m)^  (?:    |(-\w), )(--[\w-]+)( \S+)?  `)
)

// help adds a command, its flags, and those of its subcommands.
func (s *surface) help(command string) {
	text := string(s.run(command, "--help"))
	s.add("command %s", command)
	_, flags, _ := strings.Cut(text, "\nFlags:\n")
	flags, _, _ = strings.Cut(flags, "\nGlobal Flags:\n")
	for _, f := range option.FindAllStringSubmatch(flags, -1) {
		if f[2] == "--help" {
			continue
		}
		value := ""
		if f[3] != "" {
			value = " VALUE"
		}
		s.add("flag %s %s%s", command, f[2], value)
		if f[1] != "" {
			s.add("flag %s %s%s", command, f[1], value)
		}
	}
	_, below, _ := strings.Cut(text, "\nAvailable Commands:\n")
	below, _, _ = strings.Cut(below, "\n\n")
	for _, c := range subcommand.FindAllStringSubmatch(below, -1) {
		if c[1] != "help" && c[1] != "completion" {
			s.help(command + " " + c[1])
		}
	}
}

// run runs a command, "roomlog room show", and returns what it prints.
func (s *surface) run(command string, args ...string) []byte {
	s.tb.Helper()
	cmd := exec.Command(s.binary, append(strings.Fields(command)[1:], args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil && len(out) == 0 {
		s.tb.Errorf("%s: %v\n%s", cmd, err, &stderr)
	}
	return out
}

// json runs a command with -o json and adds the fields that it prints.
func (s *surface) json(command string, args ...string) {
	s.tb.Helper()
	s.fields(command, s.run(command, append(args, "--profile", s.Layout().Profile, "-o", "json")...))
}

// fields adds the fields of the JSON objects in the answer of a command or a route.
func (s *surface) fields(of string, objects []byte) {
	s.tb.Helper()
	of, _, _ = strings.Cut(of, "?")
	for dec := json.NewDecoder(bytes.NewReader(objects)); ; {
		var v any
		if err := dec.Decode(&v); err == io.EOF {
			return
		} else if err != nil {
			s.tb.Errorf("%s: %v in %q", of, err, objects)
			return
		}
		s.value("json "+of+": ", v)
	}
}

func (s *surface) value(path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			if !strings.HasSuffix(path, " ") {
				name = "." + name
			}
			s.value(path+name, field)
		}
	case []any:
		for _, item := range v {
			s.value(path+"[]", item)
		}
	case nil: // of any type
	case float64:
		s.add("%s number", path)
	default:
		s.add("%s %T", path, v)
	}
}

// settings adds the keys of the configuration, both as they appear in a file and as environment
// variables.
func (s *surface) settings() {
	s.tb.Helper()
	s.json("roomlog config")
	var file, env []string
	type setting struct{ Key, Value, Origin string }
	all := readObjects[setting](s.tb, s.run("roomlog config", "-o", "json"))
	for _, set := range all {
		file = append(file, fmt.Sprintf("%s: %q", set.Key, set.Value))
		if set.Key != "token-file" { // refused together with token
			env = append(env, "ROOMLOG_"+strings.ToUpper(strings.ReplaceAll(set.Key, "-", "_"))+"=x")
		}
	}
	path := filepath.Join(s.tb.TempDir(), "config.yaml")
	s.must(os.WriteFile(path, []byte(strings.Join(file, "\n")), 0o600))
	for _, set := range readObjects[setting](s.tb, s.run("roomlog config", "--config", path, "-o", "json")) {
		if strings.HasPrefix(set.Origin, "file ") {
			s.add("config %s", set.Key)
		}
	}
	tokenFile := filepath.Join(s.tb.TempDir(), "token")
	s.must(os.WriteFile(tokenFile, []byte(s.Layout().Token), 0o600))
	for _, env := range [][]string{env, {"ROOMLOG_TOKEN_FILE=" + tokenFile}} {
		cmd := exec.Command(s.binary, "config", "-o", "json")
		cmd.Env = env
		out, _ := cmd.Output() // an error is expected: the values are wrong
		for _, set := range readObjects[setting](s.tb, out) {
			if variable, ok := strings.CutPrefix(set.Origin, "env "); ok {
				s.add("variable %s", variable)
			}
		}
	}
}

func readObjects[T any](tb testing.TB, objects []byte) (all []T) {
	tb.Helper()
	for dec := json.NewDecoder(bytes.NewReader(objects)); ; {
		var v T
		if err := dec.Decode(&v); err == io.EOF {
			return all
		} else if err != nil {
			tb.Fatal(err)
		}
		all = append(all, v)
	}
}

// verify verifies two directories, and then one of them again after changing a byte in it.
func (s *surface) verify(dir, other string) {
	s.tb.Helper()
	s.json("roomlog verify", dir, "--against", other)
	segments, err := filepath.Glob(filepath.Join(dir, "raft/p0000/log/*.seg"))
	s.must(err)
	whole, err := os.ReadFile(segments[0])
	s.must(err)
	damaged := slices.Clone(whole)
	damaged[5000]++
	s.must(os.WriteFile(segments[0], damaged, 0o600))
	s.json("roomlog verify", dir)
	s.must(os.WriteFile(segments[0], whole, 0o600))
}

// traffic publishes continuously to rooms that have readers on every node. One of the readers reads
// nothing. traffic also makes each of the mistakes that nodes count.
func (s *surface) traffic() *Publisher {
	s.tb.Helper()
	pub := s.Publisher("p")
	pub.Stream(10*time.Millisecond, "lobby", "café")
	s.tb.Cleanup(pub.Halt)
	leader := s.Leader("café")
	for _, n := range s.Layout().Nodes {
		raw := s.DialRaw(n.Name)
		raw.Subscribe("lobby", 500)
		if n.Name != leader {
			raw.Publish(wire.SessionID{9}, true, 1, "café", "not here")
		}
	}
	n1 := s.Layout().Nodes[0]
	stingy := &quic.Config{InitialStreamReceiveWindow: 2 << 10, MaxStreamReceiveWindow: 2 << 10}
	slow := dialRaw(s.tb, n1.Listen, s.Layout().Token, s.TLS, stingy)
	slow.Subscribe("café", 1)

	_, err := client.Dial(s.tb.Context(), []string{n1.Listen}, client.WithTLS(s.TLS), client.WithToken("wrong"))
	if !errors.Is(err, client.ErrDenied) {
		s.tb.Errorf("dial with a wrong token: %v", err)
	}
	stranger, err := net.Dial("tcp", n1.Peer)
	s.must(err)
	fmt.Fprintln(stranger, "no TLS at all")
	io.Copy(io.Discard, stranger) // until the node closes the connection
	stranger.Close()
	return pub
}

// levelRaised reports whether every replica has a feature level that permits redaction.
func (s *surface) levelRaised() bool {
	const redaction = 4
	all, err := s.Operators.Replicas(s.tb.Context())
	return err == nil && !slices.ContainsFunc(slices.Concat(all...), func(p admin.PartitionStatus) bool { return p.Level < redaction })
}

// commands runs the commands that talk to a cluster, and certs.
func (s *surface) commands(dir string) {
	s.tb.Helper()
	lines := filepath.Join(dir, "lines.csv")
	s.must(os.WriteFile(lines, []byte("t_ms,room,author,bytes\n0,lobby,ada,10\n"), 0o600))
	s.json("roomlog version")
	s.json("roomlog certs", "--out", filepath.Join(dir, "certs"), "--node", "n1=localhost")
	s.json("roomlog publish", "lobby", "--file", lines)
	s.json("roomlog replay", lines)
	s.json("roomlog subscribe", "late", "--count", "4")
	s.json("roomlog subscribe", "debug/1", "--after", "0", "--count", "1")
	s.json("roomlog room list", "--top", "subscribers")
	s.json("roomlog room show", "lobby")
	s.json("roomlog partition list")
	s.json("roomlog partition show", "0")
	s.json("roomlog partition transfer", "0", "--to", s.Leader("café"))
	s.json("roomlog node list")
	s.json("roomlog node drain", "n3")
	s.json("roomlog node drain", "n3", "--undo")
	s.json("roomlog top", "--once")
	s.json("roomlog chaos list")
	s.json("roomlog bench publish", "--rate", "50", "--duration", "1s")
	s.json("roomlog bench latency", "--rate", "50", "--duration", "1s")
	s.json("roomlog bench fanout", "--rate", "50", "--duration", "1s", "--subs", "6", "--conns", "6")
	s.json("roomlog cluster status")

	l := s.Layout()
	for _, env := range [][]string{
		{"ROOMLOG_PROFILE=" + l.Profile},
		{"ROOMLOG_SERVER=" + l.Nodes[0].Listen, "ROOMLOG_CA=" + l.CA, "ROOMLOG_TOKEN=" + l.Token},
	} {
		s.variables(env, "room", "show", "lobby")
	}
	s.variables([]string{"ROOMLOG_CONFIG=" + l.Nodes[0].Config}, "token", "--sub", "ada", "--room", "lobby=subscribe")
}

// variables runs a command that needs all of the given environment variables, and adds them if it succeeds.
func (s *surface) variables(env []string, args ...string) {
	s.tb.Helper()
	cmd := exec.Command(s.binary, args...)
	cmd.Env = env
	if out, err := cmd.CombinedOutput(); err != nil {
		s.tb.Fatalf("%s with %q: %v\n%s", cmd, env, err, out)
	}
	for _, variable := range env {
		name, _, _ := strings.Cut(variable, "=")
		s.add("variable %s", name)
	}
}

// lab runs the commands that start clusters of their own. They mostly wait, so they run concurrently with each other
// and with meanwhile.
func (s *surface) lab(meanwhile func()) {
	s.tb.Helper()
	dir := s.tb.TempDir()
	var wg sync.WaitGroup
	defer wg.Wait()
	run := func(command string, args ...string) { s.fields(command, s.run(command, append(args, "-o", "json")...)) }
	wg.Go(func() { run("roomlog bench idle", "--subs", "2", "--duration", "1s", "--partitions", "1") })
	wg.Go(func() { run("roomlog bench failover", "--kills", "1", "--partitions", "1") })
	wg.Go(func() {
		run("roomlog bench storm", "--clients", "4", "--bystanders", "2", "--rooms", "2", "--partitions", "3")
	})
	wg.Go(func() {
		run("roomlog bench scene", "sports-final", "--scale", "0.01", "--rate", "50", "--duration", "6s", "--partitions", "3")
	})
	wg.Go(func() {
		history := filepath.Join(dir, "history.jsonl")
		run("roomlog chaos run", "--seed", "1", "--nemesis", "kill", "--duration", "2s", "--partitions", "1", "--rate", "50", "--history", history)
		run("roomlog chaos check", history)
	})
	s.dev(filepath.Join(dir, "dev"))
	meanwhile()
}

// dev adds the fields that "roomlog dev" prints once its node runs.
func (s *surface) dev(dir string) {
	s.tb.Helper()
	cmd := exec.Command(s.binary, "dev", "--data", dir, "--nodes", "1", "--partitions", "1", "--base-port", "0", "-o", "json")
	out, err := cmd.StdoutPipe()
	s.must(err)
	s.must(cmd.Start())
	line, err := bufio.NewReader(out).ReadBytes('\n')
	s.must(errors.Join(err, cmd.Process.Signal(os.Interrupt), cmd.Wait()))
	s.fields("roomlog dev", line)
}

// routes requests every HTTP route of n1.
func (s *surface) routes() {
	s.tb.Helper()
	s.until("n1 hands partition 0 to n2", func() bool {
		s.Transfer("café", "n1")
		const route = "POST /v1/partitions/0/transfer?to=n2"
		status, body := s.route(route)
		if status == http.StatusOK {
			s.fields(route, body)
		}
		return status == http.StatusOK
	})
	s.Ready()
	for _, route := range []string{
		"GET /healthz", "GET /readyz", "GET /metrics", "GET /debug/pprof/",
		"GET /v1/node", "GET /v1/partitions", "GET /v1/partitions/0", "GET /v1/partitions/99",
		"GET /v1/rooms", "GET /v1/rooms?order=drift&limit=1", "GET /v1/rooms?order=rate&limit=1", "GET /v1/rooms?order=subscribers&limit=1",
		"GET /v1/drift?limit=10", "GET /v1/room?name=lobby", "GET /v1/room?name=",
		"POST /v1/partitions/0/transfer?to=n3", "POST /v1/partitions/0/transfer?to=n9",
		"POST /v1/node/drain", "POST /v1/node/undrain",
		"GET /", "GET /page.css", "GET /page.js", "GET /v1/overview", "GET /v1/cluster", "GET /v1/node/settings",
		"GET /v1/rooms?prefix=l&after=late", "GET /debug/pprof/cmdline", "GET /debug/pprof/symbol", "GET /debug/pprof/heap",
		"GET /debug/pprof/profile?seconds=1", "GET /debug/pprof/trace?seconds=0.01",
	} {
		status, body := s.route(route)
		switch { // an election may be in the way
		case strings.HasSuffix(route, "/readyz") && status != http.StatusOK:
			s.until("n1 is ready", func() bool { status, body = s.route(route); return status == http.StatusOK })
		case strings.HasSuffix(route, "?to=n3") && status == http.StatusOK:
			s.until("n1 does not lead", func() bool {
				s.Transfer("café", "n2")
				status, body = s.route(route)
				return status != http.StatusOK
			})
		}
		s.add("http %s: %d", route, status)
		if strings.Contains(route, " /v1/") {
			s.fields(route, body)
		}
	}
	const backup = "GET /v1/partitions/0/backup?last=0&term=0&sum=0&oldest=0&newest=0"
	s.await(func() {
		if status, _ := s.route(backup); status == http.StatusOK {
			s.add("http %s: %d", backup, status)
		}
	}, "http "+backup+": 200")
}

// everyNode requests a route of every running node, and adds the answers that have the given status.
func (s *surface) everyNode(route string, want int) {
	s.tb.Helper()
	method, path, _ := strings.Cut(route, " ")
	for _, n := range s.running() {
		if status, body := s.request(method, n, path); status == want {
			s.add("http %s: %d", route, status)
			s.fields(route, body)
		}
	}
}

func (s *surface) running() []devcluster.Node {
	return slices.DeleteFunc(slices.Clone(s.Layout().Nodes), func(n devcluster.Node) bool {
		_, running := s.PID(n.Name)
		return !running
	})
}

// route sends a request, such as "GET /path", to n1.
func (s *surface) route(route string) (status int, body []byte) {
	s.tb.Helper()
	method, path, _ := strings.Cut(route, " ")
	n, _ := s.Layout().Node("n1")
	return s.request(method, n, path)
}

func (s *surface) request(method string, n devcluster.Node, path string) (status int, body []byte) {
	s.tb.Helper()
	req, err := http.NewRequestWithContext(s.tb.Context(), method, "http://"+n.HTTP+path, nil)
	s.must(err)
	req.Header.Set("Authorization", "Bearer "+s.Layout().Token)
	resp, err := http.DefaultClient.Do(req)
	s.must(err)
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	s.must(err)
	return resp.StatusCode, body
}

var (
	metricType = regexp.MustCompile(`(?m)^# TYPE (roomlog_\w+) (\w+)$`)
	label      = regexp.MustCompile(`(\w+)="`)
)

// metrics adds the names, types and labels of the nodes' metrics.
func (s *surface) metrics() {
	s.tb.Helper()
	for _, n := range s.running() {
		_, body := s.request(http.MethodGet, n, "/metrics")
		text := string(body)
		for _, m := range metricType.FindAllStringSubmatchIndex(text, -1) {
			name, kind := text[m[2]:m[3]], text[m[4]:m[5]]
			sample, _, _ := strings.Cut(text[m[1]+1:], "\n")
			labels := ""
			for _, l := range label.FindAllStringSubmatch(sample, -1) {
				if l[1] != "le" {
					labels += " " + l[1]
				}
			}
			s.add("metric %s %s%s", name, kind, labels)
		}
	}
}

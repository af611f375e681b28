package clustertest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/transport/wire"
)

// TestSurface compares what programs see of the current version with what they saw of the released
// one. TestRecordSurface has recorded that in testdata/surface.txt. Additions are fine, but nothing
// may be missing. Fields and metrics that appear only after a fault are not recorded.
func TestSurface(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("../../../testdata/surface.txt")
	if err != nil {
		t.Fatal(err)
	}
	now := surfaceOf(t, Binary(t))
	for line := range strings.Lines(string(stored)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") && !now[line] {
			t.Errorf("programs rely on this, but it is missing or has changed: %s", line)
		}
	}
}

// surface is everything that a binary and its nodes show to programs, one line for each item.
type surface struct {
	*Processes
	binary string
	lines  map[string]bool
}

func (s *surface) add(format string, args ...any) { s.lines[fmt.Sprintf(format, args...)] = true }

// surfaceOf asks every command for its flags. It also runs the commands that take only a moment, on
// a cluster that has rooms of all kinds.
func surfaceOf(t *testing.T, binary string) map[string]bool {
	t.Helper()
	dir := unpack(t, "../../../testdata/data/f3eda3b.tar.gz")
	s := &surface{binary: binary, lines: map[string]bool{}}
	s.Processes = prepareProcesses(t, devcluster.Options{Nodes: 3, Partitions: 2, Data: "data"}, binary)
	s.help("roomlog")
	s.settings()
	s.verify(filepath.Join(dir, "n1"), filepath.Join(dir, "n3"))
	for _, n := range s.Layout().Nodes {
		s.must(os.Remove(n.Data))
		s.must(os.Rename(filepath.Join(dir, n.Name), n.Data))
	}
	s.must(s.StartAll())
	s.Ready()
	s.traffic()
	s.commands(dir)
	s.routes()
	s.metrics()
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
			s.tb.Fatalf("%s: %v in %q", of, err, objects)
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
	cmd := exec.Command(s.binary, "config", "-o", "json")
	cmd.Env = env
	out, _ := cmd.Output() // an error is expected: the values are wrong
	for _, set := range readObjects[setting](s.tb, out) {
		if variable, ok := strings.CutPrefix(set.Origin, "env "); ok {
			s.add("variable %s", variable)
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
func (s *surface) traffic() {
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
	for _, n := range s.Layout().Nodes {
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

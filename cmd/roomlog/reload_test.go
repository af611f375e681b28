package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

// configured is a node that takes settings.
type configured struct {
	cfg node.Config
	err error
}

func (c *configured) Configure(cfg node.Config) error {
	if c.err == nil {
		c.cfg = cfg
	}
	return c.err
}

func TestReload(t *testing.T) {
	dir := t.TempDir()
	file, tokens := filepath.Join(dir, "config.yaml"), filepath.Join(dir, "token")
	put := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put(tokens, "one\n")
	put(file, "token-file: token\nretention-age: 72h\nqueue-bytes: 20MiB\n")
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addSettingFlags(flags)
	if err := flags.Parse([]string{"--config", file, "--rate-user", "7"}); err != nil {
		t.Fatal(err)
	}
	v, _, err := readValues(flags)
	if err != nil {
		t.Fatal(err)
	}
	ca, cert, n := "old", byte(1), &configured{}
	r := &reloader{
		flags: flags, level: new(slog.LevelVar), logger: slog.New(slog.DiscardHandler), ca: []byte(ca), cert: [][]byte{{cert}}, inForce: v,
		load: func(config) ([]byte, tls.Certificate, error) {
			return []byte(ca), tls.Certificate{Certificate: [][]byte{{cert}}}, nil
		},
	}
	reload := func(changed, restart string) {
		t.Helper()
		done, err := r.Reload()
		if err != nil || fmt.Sprint(done.Changed, done.Restart) != changed+" "+restart {
			t.Errorf("reload: %+v, %v, want %s %s", done, err, changed, restart)
		}
	}
	if _, err := r.Reload(); !errors.Is(err, admin.ErrConflict) {
		t.Errorf("before the node runs: %v", err)
	}
	if r.runs(n); n.cfg.UserRate != 7 {
		t.Errorf("what was asked for before the node ran is forgotten: %+v", n.cfg)
	}
	reload("[]", "[]")

	ca = "old and new" // the first step to another authority
	reload("[ca]", "[]")
	reload("[]", "[]")

	put(file, "token-file: token\nretention-age: 72h\nqueue-bytes: 20MiB\ndata: elsewhere\n")
	reload("[]", "[data]") // the certificates are still in the old directory

	put(tokens, "two\none\n")
	put(file, "token-file: token\nretention-age: 24h\nqueue-bytes: 30MiB\nlog-level: debug\n")
	cert = 2
	reload("[token retention-age log-level cert]", "[queue-bytes]")
	if c := n.cfg; c.Token != "two" || fmt.Sprint(c.Rights.Replaced) != "[one]" || c.Retention.Age != 24*time.Hour || c.QueueBytes != 20<<20 || c.UserRate != 7 {
		t.Errorf("the node got %+v", n.cfg)
	}
	if r.level.Level() != slog.LevelDebug {
		t.Errorf("the log level is %v", r.level.Level())
	}
	for _, s := range r.InForce() {
		switch next := "30MiB"; {
		case s.Key == "queue-bytes" && (s.Value != "20MiB" || s.Next == nil || *s.Next != next):
			t.Errorf("%+v, want %s after a restart", s, next)
		case s.Key == "token" && (strings.Contains(s.Value, "two") || !strings.HasPrefix(s.Value, "hash ")):
			t.Errorf("the token is shown: %+v", s)
		}
	}

	put(file, "token-file: token\nretention-age: soon\n")
	if _, err := r.Reload(); err == nil || !strings.Contains(err.Error(), "retention-age") || n.cfg.Retention.Age != 24*time.Hour {
		t.Errorf("with a mistake in the file: %v, %+v", err, n.cfg.Retention)
	}
	put(file, "token-file: token\nretention-age: 12h\n")
	n.err = errors.New("the certificate has expired")
	if _, err := r.Reload(); !errors.Is(err, n.err) || r.InForce()[0].Next != nil {
		t.Errorf("refused by the node: %v", err)
	}
	n.err = nil
	reload("[retention-age log-level]", "[queue-bytes]")
}

// TestReloadWithoutOldFiles gives the web listener another certificate, which counts after a restart, and removes
// the one in use. Other settings can still be read again.
func TestReloadWithoutOldFiles(t *testing.T) {
	ca, err := certs.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := ca.Issue("n1", "localhost")
	if err != nil {
		t.Fatal(err)
	}
	cert, key, file := write(t, "old.pem", string(pair.Cert)), write(t, "old.key", string(pair.Key)), write(t, "config.yaml", "")
	put := func(cert, key, rest string) {
		t.Helper()
		if err := os.WriteFile(file, fmt.Appendf(nil, "web: 127.0.0.1:7470\nweb-cert: %s\nweb-key: %s\n%s", cert, key, rest), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put(cert, key, "")
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addSettingFlags(flags)
	if err := flags.Parse([]string{"--config", file}); err != nil {
		t.Fatal(err)
	}
	v, _, err := readValues(flags)
	if err != nil {
		t.Fatal(err)
	}
	r := &reloader{
		flags: flags, level: new(slog.LevelVar), logger: slog.New(slog.DiscardHandler), inForce: v,
		load: func(config) ([]byte, tls.Certificate, error) { return nil, tls.Certificate{}, nil },
	}
	r.runs(&configured{})
	put(write(t, "new.pem", string(pair.Cert)), write(t, "new.key", string(pair.Key)), "log-level: debug\n")
	if err := errors.Join(os.Remove(cert), os.Remove(key)); err != nil {
		t.Fatal(err)
	}
	done, err := r.Reload()
	if err != nil || fmt.Sprint(done.Changed, done.Restart) != "[log-level] [web-cert web-key]" {
		t.Errorf("reload: %+v, %v", done, err)
	}
	if got := r.InForce(); !slices.ContainsFunc(got, func(s admin.Setting) bool { return s.Key == "web-cert" && s.Value == cert }) {
		t.Errorf("in force are %+v, want the old certificate until the restart", got)
	}
}

func TestTokenFile(t *testing.T) {
	for _, tt := range []struct{ text, token, wrong string }{
		{"one\r\n\r\n", "one", ""},
		{" one \ntwo", "one" + tokenBreak + "two", ""},
		{"\ufeffone\n", "one", ""},
		{"\xff\xfeo\x00n\x00e\x00\r\x00\n\x00", "one", ""},
		{"", "", "want a line with the token"},
		{"one\ntwo\nthree", "", "want a line with the token"},
		{"ein schlüssel", "", "use ASCII letters"},
	} {
		path := write(t, "token", tt.text)
		v, _, err := readFlags(t, "--token-file", path)
		if err == nil {
			_, err = v.config()
		}
		switch {
		case err == nil && tt.wrong == "":
			if got := v.get("token"); got != tt.token {
				t.Errorf("%q: the token is %q, want %q", tt.text, got, tt.token)
			}
		case err == nil || tt.wrong == "" || !strings.Contains(err.Error(), tt.wrong):
			t.Errorf("%q: %v, want %q", tt.text, err, tt.wrong)
		}
	}
	if _, _, err := readFlags(t, "--token-file", "x", "--token", "y"); err == nil || !strings.Contains(err.Error(), "set only one of them") {
		t.Errorf("a token and a file: %v", err)
	}
}

func TestNodeReloadAndConfigDiff(t *testing.T) { simtest.Run(t, testNodeReloadAndConfigDiff) }

func testNodeReloadAndConfigDiff(t *testing.T) {
	next := "2"
	n1 := &fakeNode{status: admin.NodeStatus{Node: "n1"}, settings: []admin.Setting{
		{Key: "node", Value: "n1"}, {Key: "cluster", Value: "n1=a,n2=b"}, {Key: "reserve", Value: "1GiB"}, {Key: "partitions", Value: "4"},
	}}
	n2 := &fakeNode{status: admin.NodeStatus{Node: "n2"}, settings: []admin.Setting{
		{Key: "node", Value: "n2"}, {Key: "cluster", Value: "n2=b,n1=a"}, {Key: "reserve", Value: "2GiB"}, {Key: "partitions", Value: "4", Next: &next},
	}}
	n1.reloaded = func() (admin.Reloaded, error) {
		return admin.Reloaded{Node: "n1", Changed: []string{"token", "cert"}}, nil
	}
	n2.reloaded = func() (admin.Reloaded, error) {
		return admin.Reloaded{}, fmt.Errorf("%w: config.yaml:3: reserve: no number", admin.ErrConflict)
	}
	nodes := []client.Node{startNode(t, n1, "secret"), startNode(t, n2, "secret")}
	got := ask(t, nodes, 1, "node", "reload")
	if !strings.Contains(got.stdout, "n1    token, cert  -") || !strings.Contains(got.stderr, "n2: not possible now: config.yaml:3") {
		t.Errorf("reload prints\n%s%s", got.stdout, got.stderr)
	}
	check(t, ask(t, nodes, 0, "config", "diff").stdout, `KEY         NODE  VALUE  AFTER A RESTART
reserve     n1    1GiB   -
reserve     n2    2GiB   -
partitions  n1    4      -
partitions  n2    4      2
`)
	n2.settings = n1.settings
	check(t, ask(t, nodes, 0, "config", "diff").stdout, "all nodes have the same settings\n")

	// n3 is down, and n4 has a version without this route.
	older := simtest.HTTPServer(t, http.NotFoundHandler())
	nodes = append(nodes, deadNode(t, "n3"), client.Node{Name: "n4", HTTP: older.Listener.Addr().String()})
	got = ask(t, nodes, 0, "config", "diff")
	check(t, got.stdout, "2 of 4 nodes have the same settings; left out: n3, n4\n")
	if !strings.Contains(got.stderr, "n3 is left out: ") || !strings.Contains(got.stderr, "n4 is left out: ") {
		t.Errorf("nobody is told why:\n%s", got.stderr)
	}
	check(t, ask(t, nodes[1:3], 0, "config", "diff").stdout, "nothing to compare: only one node has answered, not n3\n")
}

package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
)

// TestMain removes the caller's ROOMLOG_* variables, so that they do not affect the tests.
func TestMain(m *testing.M) {
	node.DiskSize = func(string) (int64, error) { return 0, nil } // The tests must pass on a nearly full disk, too.
	// The test binary stands in for roomlog when a test or a command starts it as a child process.
	if len(os.Args) > 1 && slices.Contains([]string{"serve", "bench", "dev"}, os.Args[1]) {
		main()
	}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "ROOMLOG_") {
			os.Unsetenv(name)
		}
	}
	os.Exit(m.Run())
}

// appOf returns an app that uses the test's network.
func appOf(t *testing.T) *app {
	if simtest.Net(t) == nil {
		return newApp(nil)
	}
	return newApp(simtest.Sockets(t))
}

// appWith is like appOf, but the app is given the cluster's nodes and does not ask a server for them.
func appWith(t *testing.T, nodes []client.Node) *app {
	a := appOf(t)
	a.learn = func(context.Context, profile, time.Duration) ([]client.Node, error) {
		if nodes == nil {
			return nil, errors.New("no server answers")
		}
		return nodes, nil
	}
	return a
}

// result is the outcome of a command line.
type result struct {
	code           int
	stdout, stderr string
	took           time.Duration
}

// roundTrip is the longest round trip on the in-memory network.
const roundTrip = 240 * time.Microsecond

// checkTook checks that a command on virtual time took as long as it had to wait, plus at most the given number of
// round trips.
func (r result) checkTook(t *testing.T, waits time.Duration, trips int) {
	t.Helper()
	if r.took < waits || r.took > waits+time.Duration(trips)*roundTrip {
		t.Errorf("the command took %v, want %v and at most %d round trips", r.took, waits, trips)
	}
}

// run executes a command line. nodes replace the cluster's nodes; the tests serve them.
func run(t *testing.T, nodes []client.Node, args ...string) result {
	t.Helper()
	return runWith(t, "", nodes, args...)
}

// runWith is like run, with text on stdin.
func runWith(t *testing.T, stdin string, nodes []client.Node, args ...string) result {
	t.Helper()
	return runApp(t, appWith(t, nodes), stdin, args...)
}

func runApp(t *testing.T, a *app, stdin string, args ...string) result {
	t.Helper()
	root := newRootOf(a)
	var stdout, stderr bytes.Buffer
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	root.SetIn(strings.NewReader(stdin))
	root.SetArgs(args)
	began := time.Now()
	code := execute(t.Context(), root)
	return result{code, stdout.String(), stderr.String(), time.Since(began)}
}

func TestExitCodes(t *testing.T) {
	for _, tt := range []struct {
		name   string
		args   string
		code   int
		stderr string // part of stderr
	}{
		{"version", "version", 0, ""},
		{"version flag", "--version", 0, ""},
		{"help", "--help", 0, ""},
		{"help of a command", "help room show", 0, ""},
		{"no command", "", 2, "a command is missing"},
		{"an unknown command", "sarve", 2, `roomlog: unknown command "sarve" for "roomlog"; did you mean serve?`},
		{"no subcommand", "room", 2, "roomlog: room: a command is missing"},
		{"an unknown subcommand", "room lst", 2, `unknown command "lst" for "roomlog room"; did you mean list?`},
		{"an unknown flag", "node list --bogus", 2, "roomlog: unknown flag: --bogus"},
		{"a flag without its value", "node list --profile", 2, "flag needs an argument: --profile"},
		{"a bad flag value", "room list --limit x", 2, `roomlog: --limit: "x" is not a whole number`},
		{"a bad duration", "node list --timeout 3", 2, `roomlog: --timeout: "3" is not a duration such as`},
		{"a bad truth", "dev --restart=perhaps", 2, `roomlog: --restart: "perhaps" is neither true nor false`},
		{"a live view that is too fast", "top --interval 99ms", 2, "roomlog: --interval 99ms: give 100ms to 1h"},
		{"a live view without end that ends at once", "top --count 0", 2, "roomlog: --count 0: give a number above 0"},
		{"a live view with two ends", "top --once --count 2", 2, "roomlog: --count and --once both say when to end"},
		{"a live view in no order", "top --sort age", 2, `roomlog: --sort "age": use partition, drift or rate`},
		{"an order for JSON", "top --sort drift", 2, "roomlog: --sort is for the live view on a terminal"},
		{"arguments where there are none", "room list extra", 2, `roomlog room list takes no arguments, but was given "extra": use roomlog room list [flags]`},
		{"too many arguments", "subscribe a b", 2, `roomlog subscribe takes one ROOM, but was also given "b"`},
		{"too few arguments", "room show", 2, "roomlog: ROOM is missing: use roomlog room show ROOM [flags]"},
		{"a bad output format", "version -o xml", 2, `--output "xml": use text or json`},
		{"a bad timeout", "version --timeout 0s", 2, "--timeout 0s: give a duration above 0"},
		{"no profile", "node list", 2, "no server known: name a profile with --profile"},
		{"two mistakes", "config --partitions 0 --heartbeat x -o json", 2, "\nroomlog: heartbeat: "},
		{"a failure", "node list --server 127.0.0.1:1", 1, "roomlog: no server answers"},
		{"a bad room name", "room show \x01", 2, "control character"},
		{"a bad order", "room list --top age", 2, `--top "age": use drift, rate or subscribers`},
		{"a bad limit", "room list --limit 0", 2, "--limit 0: use 1 to 100000"},
		{"a bad partition", "partition show -- -1", 2, `partition "-1": use a number from 0 on`},
		{"a bad partition like a flag", "partition show -12", 2, `partition "-12": use a number from 0 on`},
		{"an unknown short flag", "partition list -x", 2, "unknown shorthand flag"},
		{"no such port", "node list --server 127.0.0.1:99999", 2, `--server: server "127.0.0.1:99999": port "99999": use a number from 1 to 65535`},
		{"no host", "node list --server :7400", 2, `server ":7400": the host is missing`},
		{"a transfer to nobody", "partition transfer 1", 2, "--to is missing"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := run(t, nil, strings.Fields(tt.args)...)
			if got.code != tt.code || !strings.Contains(got.stderr, tt.stderr) {
				t.Errorf("roomlog %s: exit %d, stderr %q, want %d and %q", tt.args, got.code, got.stderr, tt.code, tt.stderr)
			}
			if got.code == 0 && got.stdout == "" {
				t.Errorf("roomlog %s printed nothing", tt.args)
			}
			if got.code != 0 && got.stdout != "" && tt.name != "two mistakes" { // config prints in any case
				t.Errorf("roomlog %s failed, but printed to stdout: %q", tt.args, got.stdout)
			}
		})
	}
}

// TestExitCodeOfAService: systemd must not take wrong settings for a panic, which exits with 2 as well.
func TestExitCodeOfAService(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/nowhere")
	if got := run(t, nil, "serve", "--partitions", "many"); got.code != exitForGood {
		t.Errorf("exit code %d, want %d: %s", got.code, exitForGood, got.stderr)
	}
	if got := run(t, nil, "serve", "--token-file", filepath.Join(t.TempDir(), "not there yet")); got.code != 1 {
		t.Errorf("exit code %d, want 1, so that systemd tries again: %s", got.code, got.stderr)
	}
	if got := run(t, nil, "publish"); got.code != 2 {
		t.Errorf("a client in a service: exit code %d, want 2: %s", got.code, got.stderr)
	}
}

func TestVersionAsJSON(t *testing.T) {
	got := run(t, nil, "version", "-o", "json")
	if want := "{\"version\":\"" + buildVersion() + "\"}\n"; got.stdout != want {
		t.Errorf("version = %q, want %q", got.stdout, want)
	}
}

// TestHelp checks that only the help of commands that connect to a cluster lists the flags for
// this.
func TestHelp(t *testing.T) {
	if got := run(t, nil, "node", "list", "--help").stdout; !strings.Contains(got, "--profile") {
		t.Errorf("the help of node list lacks --profile:\n%s", got)
	}
	got := run(t, nil, "serve", "--help").stdout
	if strings.Contains(got, "--profile") || !strings.Contains(got, "--output") || !strings.Contains(got, "--queue-bytes SIZE") || !strings.Contains(got, "--token TOKEN") {
		t.Errorf("the help of serve has wrong flags:\n%s", got)
	}
}

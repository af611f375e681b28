package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBenchFlags(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"publish --payload -1", "--payload -1: give a number from 0 to 1048576"},
		{"publish --rooms 0", "--rooms 0: give a number from 1 to"},
		{"publish --partitions 4097", "--partitions 4097: give a number from 1 to 4096"},
		{"publish --clients 64 --inflight 63", "--inflight 63: give at least one for each of the 64 clients"},
		{"publish --inflight 8193", "--inflight 8193: 8192 is the most for 1 client (8192 each); give more with --clients"},
		{"publish --rate -1", "--rate -1: give a number from 0 to"},
		{"publish --rate NaN", "--rate NaN: give a number from 0 to"},
		{"publish --duration 50ms", "--duration 50ms: give 100ms to 1h"},
		{"publish --rate x", `--rate: "x" is not a number`},
		{"publish --duration x", `--duration: "x" is not a duration`},
		{"publish --profile p --partitions 3", "--partitions and --dir are for a cluster that is started here"},
		{"publish now", `takes no arguments, but was given "now"`},
		{"publish --plot x.pdf", `--plot "x.pdf": give a name that ends in .png`},
		{"publish --plot missing/x.png", "--plot: stat missing: no such file"},
		{"fanout --subs 3 --rooms 4", "--subs 3: give at least one for each of the 4 rooms"},
		{"fanout --subs 3 --conns 4", "--conns 4: more than the 3 subscribers"},
		{"fanout --rate 0", "--rate 0: give a number from 0.1 to"},
		{"fanout --rate 1e6 --duration 1m", "are too many messages; give a lower rate or a shorter --duration"},
		{"fanout --search --plot x.png", "--plot: it shows one rate; leave it out with --search"},
		{"fanout --limit 1s", "--limit: give it with --search"},
		{"fanout --limit 0s --search", "--limit 0s: give 1ms to 1m"},
		{"fanout --front tcp", `--front "tcp": use quic or web`},
		{"fanout --front web --server a:1", "--front web: it starts a cluster of its own"},
		{"fanout --front web --subs 9 --conns 5", "--conns: with --front web each subscriber has its own connection"},
		{"fanout --front web --payload 33", "--payload 33: with --front web give 34 at least"},
		{"idle --subs 0", "--subs 0: give a number from 1 to"},
		{"idle --subs 3 --rooms 4", "--subs 3: give at least one for each of the 4 rooms"},
		{"failover --fault rolling --rate 100", "--rate 100: give 10 messages a second for each of the 16 partitions"},
		{"failover --fault fire", `--fault "fire": use one of [kill pause transfer drain rolling blackhole stall]`},
		{"failover --kills 0", "--kills 0: give a number from 1 to"},
		{"failover --rate 10", "--rate 10: give a number from 50 to"},
		{"failover --rooms 2", "has one room"},
		{"failover --server a:1", "starts a cluster of its own"},
		{"scene", "NAME is missing: name one of sports-final, product-launch"},
		{"scene moon-landing", `there is no scene "moon-landing": name one of sports-final,`},
		{"scene sports-final viral-moment", `also given "viral-moment"`},
		{"scene sports-final --duration 5s", "--duration 5s: a scene takes 6s at least"},
		{"scene sports-final --partitions 2", "--partitions 2: a scene needs 3 at least"},
		{"scene sports-final --rate 9", "--rate 9: give a number from 10 to"},
		{"scene sports-final --rooms 3", "a scene has its own number of rooms"},
		{"scene sports-final --scale 0", "--scale 0: give a number from 0.01 to 100"},
		{"scene sports-final --scale NaN", "--scale NaN: give a number"},
		{"scene sports-final --server a:1", "starts a cluster of its own"},
		{"storm --fault pause", `--fault "pause": use kill or drain`},
		{"storm --clients 3", "--clients 3: give at least one for each of the 20 rooms"},
		{"storm --rate 0", "--rate 0: give a number from 1 to"},
		{"storm --bystanders 1", "--bystanders 1: give a number from 2 to"},
		{"storm --duration 2s", "lasts until all clients have resumed"},
		{"storm --server a:1", "starts a cluster of its own"},
		{"latency --payload 23", "--payload 23: give a number from 24 to"},
		{"latency --mode async", `--mode "async": use e2e or sync`},
		{"latency --rate 0", "--rate 0: mode e2e needs a number above 0"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			got := run(t, nil, append([]string{"bench"}, strings.Fields(tt.args)...)...)
			if got.code != 2 || !strings.Contains(got.stderr, tt.want) {
				t.Errorf("exit %d, stderr %q; want 2 and %q", got.code, got.stderr, tt.want)
			}
			if got.stdout != "" {
				t.Errorf("stdout is %q, want nothing", got.stdout)
			}
		})
	}
}

// TestBenchNoDir checks that the directory in --dir must exist.
func TestBenchNoDir(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	got := run(t, nil, "bench", "publish", "--dir", missing)
	if got.code != 1 || !strings.Contains(got.stderr, "no such file or directory") {
		t.Errorf("exit %d, stderr %q", got.code, got.stderr)
	}
	if _, err := os.Stat(missing); err == nil {
		t.Error("the directory was created")
	}
}

//go:build real

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/bench"
)

// runBench runs a benchmark and returns the last line of its output.
func runBench(t *testing.T, args string) map[string]any {
	t.Helper()
	got := run(t, nil, append([]string{"bench"}, strings.Fields(args)...)...)
	if got.code != 0 {
		t.Fatalf("%s: exit %d: %s", args, got.code, got.stderr)
	}
	lines := strings.Split(strings.TrimSuffix(got.stdout, "\n"), "\n")
	var last map[string]any
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &last); err != nil {
		t.Fatalf("%s: the last line is %q: %v", args, lines[len(lines)-1], err)
	}
	if text := len(lines) > 1; text == strings.Contains(args, "-o json") {
		t.Errorf("%s printed %d lines: %s", args, len(lines), got.stdout)
	}
	return last
}

// checkFigures checks the figures that are never 0 and those that must be 0.
func checkFigures(t *testing.T, report map[string]any, positive string) {
	t.Helper()
	for _, name := range append(strings.Fields(positive), "duration_s", "cpus", "rooms") {
		if v, ok := report[name].(float64); !ok || v <= 0 {
			t.Errorf("%s is %v", name, report[name])
		}
	}
	for _, name := range []string{"missing", "duplicates", "reordered"} {
		if v, ok := report[name].(float64); !ok || v != 0 {
			t.Errorf("%s is %v", name, report[name])
		}
	}
	leaders, _ := report["leaders"].(map[string]any)
	if report["fsync"] != true || report["partitions"] != 3.0 || len(leaders) != 3 {
		t.Errorf("the settings are %v", report)
	}
}

// checkFresh checks that the benchmark started a cluster of its own, balanced it and removed it.
func checkFresh(t *testing.T, report map[string]any, dir string) {
	t.Helper()
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); len(left) > 0 {
		t.Errorf("files remain: %v", left)
	}
	leaders, _ := report["leaders"].(map[string]any)
	if report["servers"] != "fresh" || leaders["n1"] != 1.0 || leaders["n2"] != 1.0 || leaders["n3"] != 1.0 {
		t.Errorf("the servers were %v, with leaders %v", report["servers"], leaders)
	}
}

func TestRealBenchPublish(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	plot := filepath.Join(t.TempDir(), "p.png")
	r := runBench(t, "publish --partitions 3 --rooms 4 --clients 2 --inflight 64 --dir "+dir+" --plot "+plot+" --duration 500ms")
	checkFresh(t, r, dir)
	checkFigures(t, r, "acked_per_s server_cpu_us_per_msg client_cpu_us_per_msg p50_ms p99_ms p999_ms")
	if _, told := r["elections"]; !told {
		t.Errorf("the report lacks elections: %v", r)
	}
	if _, err := os.Stat(plot); err != nil {
		t.Error(err)
	}
}

// TestRealBenchWeb: subscribers in the web get all messages, and one that stops reading harms no other.
func TestRealBenchWeb(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := runBench(t, "fanout --front web --partitions 3 --subs 9 --rooms 2 --stalled 1 --rate 100 --dir "+dir+" --duration 500ms")
	checkFresh(t, r, dir)
	checkFigures(t, r, "deliveries_per_s server_cpu_us_per_delivery client_cpu_us_per_delivery rss_mb p50_ms p99_ms")
	if r["front"] != "web" {
		t.Errorf("the front was %v", r["front"])
	}
}

func TestRealBenchIdle(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := runBench(t, "idle --partitions 3 --subs 6 --rooms 2 -o json --dir "+dir+" --duration 500ms")
	checkFresh(t, r, dir)
	checkFigures(t, r, "server_cpu_cores connects_per_s rss_before_mb rss_after_mb server_cpu_ms_per_connect")
	if _, ok := r["rss_kib_per_conn"].(float64); !ok {
		t.Errorf("rss_kib_per_conn is %v", r["rss_kib_per_conn"])
	}
}

// TestRealBenchRunning measures a cluster that is already running.
func TestRealBenchRunning(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cluster, err := bench.StartTarget(t.Context(), os.Args[0], dir, 3, 3)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	}()
	profiles, _ := filepath.Glob(filepath.Join(dir, "*", "profile.yaml"))
	if len(profiles) != 1 {
		t.Fatalf("got the profiles %v, want one", profiles)
	}
	const latencies = " p50_ms p99_ms p999_ms"
	for _, tt := range []struct{ name, args, positive, cpu string }{
		{"e2e", "latency --rooms 5 --rate 200", "achieved_per_s" + latencies, "server_cpu_us_per_msg"},
		{"sync", "latency --mode sync", "achieved_per_s" + latencies, "server_cpu_us_per_msg"},
		{"sync at a rate", "latency --mode sync --rate 50 -o json", "achieved_per_s rate" + latencies, "server_cpu_us_per_msg"},
		{"publish at a rate", "publish --rooms 4 --rate 300", "acked_per_s rate" + latencies, "server_cpu_us_per_msg"},
		{"fanout", "fanout --subs 9 --conns 5 --rooms 2 --stalled 1 --rate 100 -o json",
			"deliveries_per_s client_cpu_us_per_delivery spread_p99_ms" + latencies, "server_cpu_us_per_delivery"},
		{"idle", "idle --subs 3", "connects_per_s", "server_cpu_cores"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := runBench(t, tt.args+" --profile "+profiles[0]+" --duration 500ms")
			checkFigures(t, r, tt.positive)
			if cpu, there := r[tt.cpu]; !there || cpu != nil || r["servers"] != "running" {
				t.Errorf("%s is %v, in the report: %v; the servers are %v", tt.cpu, cpu, there, r["servers"])
			}
		})
	}
}

// TestRealBenchFailover takes several seconds: the load alone runs for three of them.
func TestRealBenchFailover(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	checkFailover(t, runBench(t, "failover --partitions 3 --kills 1 --dir "+dir), dir, "kill", 1)
}

func checkFailover(t *testing.T, r map[string]any, dir, fault string, least float64) {
	t.Helper()
	checkFresh(t, r, dir)
	for _, name := range []string{"publish_gap_ms", "delivery_gap_ms", "delivery_gap_same_node_ms"} {
		gap, _ := r[name].(map[string]any)
		if low, _ := gap["min"].(float64); low < least || gap["min"] != gap["max"] {
			t.Errorf("%s is %v", name, r[name])
		}
	}
	for _, name := range []string{"lost", "duplicates", "reordered"} {
		if r[name] != 0.0 {
			t.Errorf("%s is %v", name, r[name])
		}
	}
	if r["fault"] != fault || r["kills"] != 1.0 {
		t.Errorf("the report is %v", r)
	}
}

// TestRealBenchScenes plays each scene with few clients. The verdict depends on the machine.
func TestRealBenchScenes(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string]map[string]any{
		"sports-final":   {"kill": 1.0},
		"product-launch": {"restart": 3.0},
		"viral-moment":   {"slow reader": 5.0},
		"regional-spike": {"slow link": 1.0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // they take a fixed time
			dir := t.TempDir()
			r := runBench(t, "scene "+name+" --scale 0.05 --partitions 3 --duration 6s --dir "+dir)
			checkFresh(t, r, dir)
			for _, name := range []string{"lost", "duplicates", "reordered"} {
				if r[name] != 0.0 {
					t.Errorf("%s is %v", name, r[name])
				}
			}
			for _, name := range []string{"bystander_p99_before_ms", "bystander_p99_during_ms", "hit_p99_during_ms"} {
				if p99, _ := r[name].(float64); p99 <= 0 {
					t.Errorf("%s is %v", name, r[name])
				}
			}
			if r["scene"] != name || !reflect.DeepEqual(r["faults"], any(faults)) {
				t.Errorf("the scene is %v with the faults %v, want %v", r["scene"], r["faults"], faults)
			}
			if v := r["verdict"]; v != bench.Contained && v != bench.NotContained || r["why"] == "" {
				t.Errorf("the verdict is %v: %v", v, r["why"])
			}
			checkSeconds(t, r["seconds"].([]any))
		})
	}
}

// checkSeconds checks that all seconds are there, in order and with messages.
func checkSeconds(t *testing.T, all []any) {
	t.Helper()
	delivered := 0.0
	for i, s := range all {
		second := s.(map[string]any)
		if second["t"] != float64(i) || second["published"] == 0.0 {
			t.Errorf("second %d: %v", i, second)
		}
		for _, part := range []string{"hit", "bystander"} {
			l := second[part].(map[string]any)
			if l["p50"].(float64) > l["p99"].(float64) || l["p99"].(float64) > l["max"].(float64) || l["drift_max"].(float64) > l["max"].(float64)+1 {
				t.Errorf("second %d: %s is %v", i, part, l)
			}
		}
		delivered += second["delivered"].(float64)
	}
	if len(all) != 6 || delivered == 0 {
		t.Errorf("got %d seconds and %v deliveries", len(all), delivered)
	}
}

// TestRealBenchStorm takes several seconds: the load alone runs for five of them.
func TestRealBenchStorm(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"alone": "", "standby": "--standby "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			r := runBench(t, "storm --partitions 3 --rooms 4 --clients 40 --bystanders 4 "+flags+"--dir "+dir)
			checkFresh(t, r, dir)
			checkStorm(t, r)
			if standby := r["standby"] == true; standby != (name == "standby") {
				t.Errorf("standby is %v", r["standby"])
			}
		})
	}
}

func checkStorm(t *testing.T, r map[string]any) {
	t.Helper()
	for _, name := range strings.Fields("resumed_50_ms resumed_99_ms resumed_max_ms bystander_p50_before_ms bystander_p99_before_ms " +
		"bystander_p50_during_ms bystander_p99_during_ms server_cpu_s client_cpu_s duration_s") {
		if v, ok := r[name].(float64); !ok || v <= 0 {
			t.Errorf("%s is %v", name, r[name])
		}
	}
	for _, name := range []string{"lost", "duplicates", "reordered", "unresumed"} {
		if r[name] != 0.0 {
			t.Errorf("%s is %v", name, r[name])
		}
	}
	if r["fault"] != "kill" || r["clients"] != 40.0 {
		t.Errorf("the report is %v", r)
	}
	// On a busy machine, some clients were connected to another node before.
	if admitted := r["handshakes_admitted"].(float64); r["standby"] == nil && admitted < 30 {
		t.Errorf("%v handshakes were admitted", admitted)
	}
}

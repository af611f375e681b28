//go:build unix

package main

import (
	"strings"
	"syscall"
	"testing"
)

// TestBenchNeedsFiles checks that a benchmark refuses to start if it cannot open enough sockets. The test lowers the
// process's limit, because most machines allow so many files that the benchmarks would run.
func TestBenchNeedsFiles(t *testing.T) {
	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 1000, Max: before.Max}); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &before)
	for args, want := range map[string]string{
		"publish --clients 9000 --inflight 9000": "27000 connections: this process may have 1000 files",
		"fanout --subs 50000":                    "50000 connections: this process may have 1000 files",
		"scene product-launch --scale 90":        "connections: this process may have 1000 files",
	} {
		got := run(t, nil, append([]string{"bench"}, strings.Fields(args)...)...)
		if got.code != 2 || got.stdout != "" || !strings.Contains(got.stderr, want) {
			t.Errorf("bench %s: %+v, want exit code 2 and %q", args, got, want)
		}
	}
}

//go:build linux && real

package main

import "testing"

// TestRealBenchFailoverWithARig needs root. A leader that cannot be reached, or whose disk hangs,
// is only replaced after missed heartbeats. This delay shows that the fault was real.
func TestRealBenchFailoverWithARig(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"blackhole", "stall"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			r := runBench(t, "failover --partitions 3 --kills 1 --fault "+fault+" --dir "+dir)
			checkFailover(t, r, dir, fault, 300)
		})
	}
}

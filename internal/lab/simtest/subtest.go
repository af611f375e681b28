package simtest

import "testing"

// Subtest is like t.Run, but runs the subtest in a bubble of its own, in parallel with other tests. Call it outside a
// bubble.
func Subtest(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Run(t, test) })
}

//go:build long || real

package clustertest

import (
	"os"
	"strconv"
	"testing"
)

// envInt returns the value of an environment variable, or def if it is not set.
func envInt(tb testing.TB, name string, def int) int {
	tb.Helper()
	text := os.Getenv(name)
	if text == "" {
		return def
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		tb.Fatalf("%s: %v", name, err)
	}
	return n
}

//go:build real

package clustertest

import (
	"testing"
)

// TestRealStorm is TestStorm with handshakes that cost CPU time, and with a node that reacts to the load of its CPUs.
func TestRealStorm(t *testing.T) {
	got := storm(t)
	t.Logf("%d clients connected in %v; the bystander's longest pause was %v", got.clients, got.took, got.pause)
}

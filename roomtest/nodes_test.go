package roomtest

import (
	"testing"
	"time"

	"github.com/roomlog/roomlog/client"
	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestNodesTellWhoIsAlive: a client learns of dead and of returning nodes by itself, also of the one that it is
// connected to.
func TestNodesTellWhoIsAlive(t *testing.T) { simtest.Run(t, testNodesTellWhoIsAlive) }

func testNodesTellWhoIsAlive(t *testing.T) {
	// A node dials a new link again after at most 200 ms, and a client pauses between its attempts, too.
	const limit = 400 * time.Millisecond
	cluster := startSimulated(t, 3)
	c := cluster.Client(t)
	alive := func(name string, want bool) {
		t.Helper()
		for end := time.Now().Add(limit); ; time.Sleep(time.Millisecond) {
			nodes, err := c.Nodes(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range nodes {
				if n == (client.Node{Name: name, Listen: n.Listen, HTTP: n.HTTP, Alive: want}) {
					return
				}
			}
			if time.Now().After(end) {
				t.Fatalf("%s: alive is not %v: %+v", name, want, nodes)
			}
		}
	}
	for _, name := range cluster.Names() {
		cluster.Kill(name)
		alive(name, false)
		cluster.Restart(name)
		alive(name, true)
	}
}

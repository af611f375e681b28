package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestAddressOfAnotherNode checks that a client makes few connections, and keeps none of them, when
// another node answers at the leader's address, as behind a load balancer.
func TestAddressOfAnotherNode(t *testing.T) { simtest.Run(t, testAddressOfAnotherNode) }

func testAddressOfAnotherNode(t *testing.T) {
	f := startFake(t, 2, 1)
	f.mu.Lock()
	leader := f.nodes[1].addr
	f.nodes[1].addr = f.nodes[0].addr
	f.mu.Unlock()
	f.lead(0, 1, false)
	c, err := Dial(within(t), f.addrs()[:1], f.options()...)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := c.Publish(short, "lobby", nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a publish without a leader: %v", err)
	}
	if n := len(f.events); n > 20 {
		t.Errorf("the client has connected %d times in a second", n)
	}
	if n := connections(c); n["n1"] != 1 || len(n) != 1 {
		t.Errorf("it has the connections %v, want one to n1", n)
	}
	f.mu.Lock()
	f.nodes[1].addr = leader
	f.mu.Unlock()
	f.tell()
	if _, err := c.Publish(within(t), "lobby", nil); err != nil {
		t.Errorf("once the address is right: %v", err)
	}
}

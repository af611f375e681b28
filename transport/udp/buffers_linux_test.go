package udp

import "testing"

// TestBuffers checks that Buffers reports what the kernel has granted.
func TestBuffers(t *testing.T) {
	c := open(t)
	const receive, send = 48 << 10, 24 << 10 // less than the default limits
	if err := c.SetReadBuffer(receive); err != nil {
		t.Fatal(err)
	}
	if err := c.SetWriteBuffer(send); err != nil {
		t.Fatal(err)
	}
	// Linux doubles the sizes, to leave room for its bookkeeping.
	if r, s, err := c.Buffers(); err != nil || r != 2*receive || s != 2*send {
		t.Errorf("Buffers() = %d, %d, %v, want %d, %d", r, s, err, 2*receive, 2*send)
	}
}

//go:build real

package devcluster

import (
	"net"
	"os/exec"
	"sync"
	"testing"
)

// TestRealFreeAddrsBesideChildren: a port that was found free can be bound at once, although children are being started.
func TestRealFreeAddrsBesideChildren(t *testing.T) {
	stop := make(chan struct{})
	var starters sync.WaitGroup
	defer starters.Wait()
	defer close(stop)
	for range 4 {
		starters.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					_ = exec.Command("true").Run()
				}
			}
		})
	}
	for range 1500 {
		addrs, err := FreeAddrs(1)
		if err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", addrs[0])
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
	}
}

//go:build linux && real

package simnet_test

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/roomlog/roomlog/transport/sockets"
)

// TestRealKill is the kernel half of TestKill. It runs the test binary again as the server.
func TestRealKill(t *testing.T) {
	network := sockets.OS{NoMultipath: true}
	if os.Getenv("SIMNET_CHILD") != "" {
		t.Fatal(serveUntilKilled(network, func(tcpAddr, udpAddr string) { fmt.Println(tcpAddr, udpAddr) }))
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestRealKill$")
	child.Env = append(os.Environ(), "SIMNET_CHILD=1")
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())
	var tcpAddr, udpAddr string
	_, err = fmt.Fscanln(out, &tcpAddr, &udpAddr)
	must(t, err)
	checkKilled(t, network, tcpAddr, udpAddr, func() {
		must(t, child.Process.Signal(syscall.SIGKILL))
		child.Wait() // The error only reports the signal.
	})
}

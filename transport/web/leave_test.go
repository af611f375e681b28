package web

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/partition"
)

// lateListener takes a second to report that it was closed.
type lateListener struct{ net.Listener }

func (l lateListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		time.Sleep(time.Second)
	}
	return conn, err
}

// Leave closes the listener. If Close follows before the accept loop has noticed that, it must not report an error,
// because a node that was stopped cleanly would then exit with code 1.
func TestCloseRightAfterLeave(t *testing.T) { simtest.Run(t, testCloseRightAfterLeave) }

func testCloseRightAfterLeave(t *testing.T) {
	s := startServer(t, openReplica(t, partition.Config{}), func(cfg *Config) { cfg.Socket = lateListener{cfg.Socket} })
	synctest.Wait()
	s.Leave()
	if err := s.Close(); err != nil {
		t.Errorf("Close = %v", err)
	}
}

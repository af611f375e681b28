package simulator

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/simnet"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

const (
	restartDelay = time.Second      // how long the supervisor waits before it restarts a node that has exited
	longestSync  = 12 * time.Second // the longest a sync takes on a stalled disk; a sync can outlast the fault
	stopTimeout  = 15 * time.Second // how long the supervisor waits before it kills a node that was asked to stop
)

// process is one run of "roomlog serve".
//
// Goroutines cannot be killed, so a crash detaches them instead: their sockets are closed, their writes no longer reach
// the disk, and their log is discarded. They are then shut down without any visible effect.
type process struct {
	node      atomic.Pointer[node.Node] // nil until Open has returned
	sockets   *simnet.Process
	logLevel  slog.LevelVar
	terminate context.CancelFunc // like SIGTERM
	detached  chan struct{}

	// The following fields determine whether the process may exit with an error. cluster.mu guards them.
	recovering   bool      // the process was started to rebuild, or started empty and may have to restart to join
	diskFailedAt time.Time // the end of the last disk fault that the process has seen
}

// start starts each of the named nodes that is in use and not already running.
func (c *cluster) start(names ...string) {
	for _, name := range names {
		c.startWith(name, nil)
	}
}

// startWith is like start, but passes the partitions that the node is to rebuild.
func (c *cluster) startWith(name string, rebuild []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.machines[name]
	if m.stopped = false; m.process != nil || !m.inUse {
		return
	}
	cfg := c.config(m)
	p := &process{sockets: c.net.Start(name), detached: make(chan struct{})}
	p.logLevel.Set(c.logLevel)
	cfg.Starting, p.terminate = context.WithCancel(context.Background())
	cfg.Sockets, cfg.FS, cfg.Rebuild, cfg.Logger = p.sockets, m.disk.Mount(), rebuild, newLogger(c.logs, &p.logLevel, name)
	joined, _ := vfs.Exists(cfg.FS, dataDir+"/members.json")
	p.recovering = rebuild != nil || c.dynamic && !joined
	m.process = p
	cfg.Logger.Info("process started", "rebuild", rebuild, "join", cfg.Join)
	go c.serve(m, p, cfg)
}

func (c *cluster) serve(m *machine, p *process, cfg node.Config) {
	n, err := node.Open(cfg)
	if err == nil {
		defer n.Kill()
		p.node.Store(n)
		select {
		case <-p.detached:
		case err = <-n.Failed():
		case <-cfg.Starting.Done():
			select {
			case <-p.detached:
			default:
				err = n.Close()
			}
		}
	} else if cfg.Starting.Err() != nil && errors.Is(err, context.Canceled) {
		err = nil
	}
	cfg.Logger.Info("process exited", "err", err)
	c.exited(m, p, err)
}

// exited handles the end of a process as a supervisor would. A node that was removed becomes a spare.
func (c *cluster) exited(m *machine, p *process, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.process != p {
		return
	}
	c.detach(m, false)
	if err == nil {
		return
	}
	_, removed := errors.AsType[*node.RemovedError](err)
	removed = removed || strings.Contains(err.Error(), "was removed from the cluster")
	mayExit := p.recovering || m.diskFaulty || time.Since(p.diskFailedAt) < longestSync
	c.rec.Exited(history.Exit{Node: m.name, How: err.Error()}, removed && m.leaving || !removed && mayExit)
	if removed {
		m.inUse = false
		return
	}
	time.AfterFunc(restartDelay, func() {
		if len(c.namesWhere(func(other *machine) bool { return other == m && !m.stopped })) > 0 {
			c.start(m.name)
		}
	})
}

// detach ends a machine's process immediately. The caller must hold c.mu.
func (c *cluster) detach(m *machine, powerCut bool) {
	p := m.process
	switch {
	case powerCut:
		m.disk.PowerCut(c.rng)
	case p != nil:
		m.disk.Kill()
	}
	if p == nil {
		return
	}
	if powerCut {
		p.sockets.PowerOff()
	} else {
		p.sockets.Kill()
	}
	p.logLevel.Set(math.MaxInt)
	close(p.detached)
	p.terminate()
	m.process = nil
}

// kill is like kill -9. The nodes stay down until they are started.
func (c *cluster) kill(names ...string) { c.crash(false, names) }

// cutPower is like kill, but other hosts are not notified, and unsynced data may be lost.
func (c *cluster) cutPower(names ...string) { c.crash(true, names) }

func (c *cluster) crash(powerCut bool, names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		c.machines[name].stopped = true
		c.detach(c.machines[name], powerCut)
	}
}

// stop asks a node to stop, and waits until it has stopped. The node stays down until it is started.
func (c *cluster) stop(name string) {
	var p *process
	c.update(name, func(m *machine) { m.stopped, p = true, m.process })
	if p == nil {
		return
	}
	p.terminate()
	select {
	case <-p.detached:
	case <-time.After(stopTimeout):
		c.kill(name)
	}
}

// setDiskFaulty records the start or end of a disk fault.
func (c *cluster) setDiskFaulty(name string, faulty bool) {
	c.update(name, func(m *machine) {
		if m.diskFaulty = faulty; m.process != nil {
			m.process.diskFailedAt = time.Now()
		}
	})
}

// recovered records that no process is still rebuilding or joining.
func (c *cluster) recovered() {
	for _, name := range c.names {
		c.update(name, func(m *machine) {
			if m.process != nil {
				m.process.recovering = false
			}
		})
	}
}

package node

import "sync"

// tasks are the goroutines of a node. Unlike with a sync.WaitGroup, anybody may call Go at any time:
// the answer to another node's question can start a task while this node stops.
type tasks struct {
	mu      sync.Mutex
	running int
	idle    chan struct{} // made by Wait, and closed when the last task ends
}

// Go starts a task, unless the node has stopped: Wait was called, and all tasks have ended.
func (t *tasks) Go(task func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.idle != nil && t.running == 0 {
		return
	}
	t.running++
	go func() {
		defer t.done()
		task()
	}()
}

func (t *tasks) done() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running--; t.running == 0 && t.idle != nil {
		close(t.idle)
	}
}

// Wait returns when all tasks have ended. No task starts after that.
func (t *tasks) Wait() {
	t.mu.Lock()
	if t.idle == nil {
		t.idle = make(chan struct{})
		if t.running == 0 {
			close(t.idle)
		}
	}
	t.mu.Unlock()
	<-t.idle
}

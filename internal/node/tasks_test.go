package node

import (
	"testing"
	"testing/synctest"
)

// TestNoTaskOutlivesItsNode: a stopping node waits for a task that starts meanwhile. A task that
// comes later does not run, because it would meet closed replicas.
func TestNoTaskOutlivesItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n Node
		first, second, stopped := make(chan struct{}), make(chan struct{}), make(chan struct{})
		n.tasks.Go(func() { <-first })
		go func() {
			n.tasks.Wait()
			close(stopped)
		}()
		synctest.Wait()
		n.tasks.Go(func() { <-second })
		close(first)
		synctest.Wait()
		select {
		case <-stopped:
			t.Error("the node has stopped while a task runs")
		default:
		}
		close(second)
		<-stopped

		n.tasks.Go(func() { t.Error("a task runs after the node has stopped") })
		n.tasks.Wait()
		synctest.Wait()
	})
}

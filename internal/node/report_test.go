package node

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/control"
	"github.com/roomlog/roomlog/partition"
)

// A step that is refused for the moment, for example during a leadership transfer, is followed by a new report, whose
// answer is the same step. Without a delay, a node that also leads the control group would spin.
func TestRefusedStepDelaysTheNextReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &Node{ctx: t.Context(), log: slog.New(slog.DiscardHandler), replicas: partition.NewReplicas(1)}
		began := time.Now()
		again := n.take(groupStep{Step: control.Step{Do: control.StepRemove, Node: "n2"}})
		if took := time.Since(began); !again || took != 50*time.Millisecond {
			t.Errorf("take = %v after %v, want true after 50ms", again, took)
		}
	})
}

package chaos

import (
	"bytes"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/devcluster"
	"github.com/roomlog/roomlog/internal/lab/chaos/history"
	"github.com/roomlog/roomlog/internal/lab/chaos/workload"
)

// TestExits: a node that the cluster has removed may end, but not crash.
func TestExits(t *testing.T) {
	for _, tt := range []struct {
		name   string
		exit   devcluster.Exit
		mayEnd bool
		want   string
	}{
		{"killed", devcluster.Exit{How: "signal: killed", Asked: true}, false, "ok"},
		{"crashed", devcluster.Exit{How: "exit status 2", Said: "panic: nil"}, false, "fail"},
		{"removed", devcluster.Exit{How: "exit status 2", Said: "roomlog: node n3 was removed from the cluster"}, true, "ok"},
		{"crashed while it was being removed", devcluster.Exit{How: "exit status 2", Said: "panic: nil"}, true, "fail"},
		{"its disk failed", devcluster.Exit{How: "exit status 1"}, true, "ok"},
	} {
		var out bytes.Buffer
		w := history.NewWriter(&out)
		recordExit(workload.NewRecorder(w), tt.exit, tt.mayEnd)
		if err := w.Close(); err != nil || !strings.Contains(out.String(), `"type":"`+tt.want+`"`) {
			t.Errorf("%s: %s, %v, want %s", tt.name, &out, err, tt.want)
		}
	}
}

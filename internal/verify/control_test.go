package verify

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/clustertest"
	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/internal/node"
	"github.com/roomlog/roomlog/transport/admin"
)

func TestControlGroup(t *testing.T) { simtest.Run(t, testControlGroup) }

func testControlGroup(t *testing.T) {
	var dir string
	c := clustertest.Start(t, 1, 1, func(cfg *node.Config) { dir = cfg.DataDir })
	c.Until("the members can change", func() bool { return c.Node("n1").InitCluster(t.Context()) == nil })
	files := func(pattern string) []string {
		all, _ := filepath.Glob(filepath.Join(dir, "raft/control", pattern))
		return all
	}
	for i := time.Duration(1); len(files("snapshots/*.snap")) == 0; i++ {
		grace := i * time.Minute
		c.Until("another grace", func() bool {
			_, err := c.Node("n1").Change(t.Context(), admin.Change{Do: admin.ChangeSet, Grace: &grace})
			return err == nil
		})
	}
	c.Stop("n1")
	if r, err := Run(t.Context(), Options{Dir: dir}); err != nil || r.Fault != nil {
		t.Fatalf("Run = %+v, %v", r, err)
	}
	for _, pattern := range []string{"log/*.seg", "snapshots/*.snap"} {
		path := files(pattern)[0]
		flip := func(b []byte) []byte {
			b[min(len(b)/2, 4096+60)] ^= 4
			return b
		}
		edit(t, path, flip)
		r, err := Run(t.Context(), Options{Dir: dir})
		if err != nil || r.Fault == nil || r.Fault.File != path || !strings.Contains(r.Fault.Remedy, "move "+filepath.Join(dir, "raft/control")+" away, and run roomlog recover apply") {
			t.Errorf("Run = %+v, %v; want a fault of %s", r.Fault, err, path)
		}
		edit(t, path, flip)
	}
}

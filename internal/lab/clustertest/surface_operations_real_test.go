//go:build real

package clustertest

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/roomlog/roomlog/transport/admin"
)

// configure appends settings to a node's configuration file.
func (s *surface) configure(name, settings string) {
	s.tb.Helper()
	n, _ := s.Layout().Node(name)
	text, err := os.ReadFile(n.Config)
	s.must(err)
	s.must(os.WriteFile(n.Config, append(text, settings...), 0o600))
}

// reload changes a setting that takes effect at once and one that needs a restart, first with the command and then
// with the route.
func (s *surface) reload() {
	s.tb.Helper()
	const settings = "rate-user: 77\nweb-recover: 77\n"
	s.configure("n2", settings)
	s.json("roomlog node reload", "n2")
	s.json("roomlog config diff")
	s.configure("n3", settings)
	s.everyNode("POST /v1/node/reload", http.StatusOK)
	s.everyNode("GET /v1/node/settings", http.StatusOK)
}

// control sends a request to the leader of the control group, and adds the answer.
func (s *surface) control(route string) {
	s.tb.Helper()
	s.await(func() { s.everyNode(route, http.StatusOK) }, "http "+route+": 200")
}

// status adds every view of the cluster's state.
func (s *surface) status() {
	s.tb.Helper()
	s.json("roomlog cluster status")
	s.json("roomlog node list")
	s.json("roomlog partition list")
	s.json("roomlog partition show", "0")
	s.json("roomlog top", "--once")
	for _, path := range []string{"/v1/cluster", "/v1/node", "/v1/overview", "/v1/partitions", "/v1/partitions/0"} {
		s.everyNode("GET "+path, http.StatusOK)
	}
}

// membership switches to dynamic membership, adds n4, and makes every kind of change that needs no
// failure.
func (s *surface) membership() {
	s.tb.Helper()
	s.json("roomlog cluster init", "--yes")
	s.share(3)
	s.everyNode("POST /v1/cluster/init", http.StatusOK)
	s.await(func() { s.everyNode("GET /v1/cluster", http.StatusConflict) }, "json GET /v1/cluster: leader string")
	s.json("roomlog cluster set", "copies=3", "grace=1h", "move-rate=1GiB", "--yes")
	s.join("n4", "--rack", "east")

	s.json("roomlog cluster pause")
	s.json("roomlog cluster resume", "--yes")

	// While moves are paused, the commands plan their moves but no replica moves.
	s.control("POST /v1/cluster/change?do=set&copies=3&grace=1h&move_rate=1073741824&paused=true")
	s.control("POST /v1/cluster/change?do=remove&node=n4&dry=true")
	s.json("roomlog node remove", "n4", "--no-wait", "--yes")
	s.status()
	s.control("POST /v1/cluster/change?do=keep&node=n4&dry=true")
	s.json("roomlog node remove", "n4", "--undo", "--yes")
	s.control("POST /v1/cluster/change?do=set&paused=false")
	s.share(4)

	holds := func(name string) bool {
		all, err := s.Replicas(name)
		s.must(err)
		return slices.ContainsFunc(all, func(p admin.PartitionStatus) bool { return p.Partition == 0 })
	}
	var from, to string
	s.until("one node has no replica of partition 0", func() bool {
		for _, name := range []string{"n1", "n2", "n3"} { // n4 is alone in its rack, so its replicas must stay
			if holds(name) {
				from = name
			} else {
				to = name
			}
		}
		return to != ""
	})
	s.json("roomlog partition move", "0", "--from", from, "--to", to, "--yes")
	s.share(4)
	s.status()
}

// faults shows the cluster with a drained node, a full disk and a dead node, and then gives the dead node up.
func (s *surface) faults() {
	s.tb.Helper()
	s.json("roomlog backup", "--to", s.backupDir())
	s.json("roomlog node drain", "n2")
	s.configure("n4", "reserve: 1000000GiB\n")
	s.json("roomlog node reload", "n4")
	s.await(s.status,
		"json GET /v1/node: disk_full bool", "json GET /v1/cluster: members[].disk_full bool",
		"json GET /v1/overview: nodes[].disk_full bool", "json roomlog cluster status: members[].disk_full bool")
	s.json("roomlog node drain", "n2", "--undo")

	s.crash("n3")
	s.await(s.status,
		"json GET /v1/node: peers[].since string", "json GET /v1/overview: nodes[].since string",
		"json GET /v1/cluster: problems[].then string", "json roomlog cluster status: problems[].then string")
	s.metrics()
	s.json("roomlog node replace", "n3", "--yes")
	s.control("POST /v1/cluster/change?do=lost&node=n3&dry=true")
	s.json("roomlog node remove", "n3", "--lost", "--no-wait", "--yes")
}

func (s *surface) backupDir() string { return filepath.Join(s.Layout().Dir, "backup") }

// recovery kills the remaining nodes and runs the commands that work on data directories.
func (s *surface) recovery() {
	s.tb.Helper()
	s.crash("n1", "n2", "n4")
	n4, _ := s.Layout().Node("n4")
	s.json("roomlog recover plan", n4.Data)
	s.json("roomlog recover apply", n4.Data, "--empty-partitions", "--yes")
	s.json("roomlog restore", s.backupDir(), "--data", filepath.Join(s.tb.TempDir(), "restored"))
}

package node

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

func TestCheckHost(t *testing.T) {
	ca, err := certs.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := ca.Issue("n2", "10.0.0.2", "n2.example.org")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	three := map[string]string{"n1": "", "n2": "", "n3": ""}
	for _, tt := range []struct {
		name, listen string
		members      map[string]string
		excused      bool
		refused      bool
		warned       bool
	}{
		{name: "named by address", listen: "10.0.0.2:7400", members: three},
		{name: "named by name", listen: "n2.example.org:7400", members: three, excused: true},
		{name: "on this machine alone", listen: "[::1]:7400", members: three},
		{name: "not named", listen: "10.0.0.9:7400", members: three, refused: true},
		{name: "excused", listen: "10.0.0.9:7400", members: three, excused: true, warned: true},
		{name: "alone: clients need not go where they are told", listen: "10.0.0.9:7400", members: map[string]string{"n2": ""}, warned: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var log bytes.Buffer
			n := &Node{
				cfg: Config{FS: vfs.OS, Name: "n2", Members: tt.members, Cert: cert}, listen: tt.listen,
				data: &dataDir{fs: vfs.OS, path: t.TempDir()}, log: slog.New(slog.NewTextHandler(&log, nil)),
			}
			n.cfg.DataDir = n.data.path
			excuse := filepath.Join(n.data.path, excuseFile)
			if tt.excused {
				if err := os.WriteFile(excuse, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			err := n.checkHost(cert, len(tt.members) > 1)
			if (err != nil) != tt.refused || (log.Len() > 0) != tt.warned {
				t.Errorf("checkHost = %v, logged %q", err, &log)
			}
			if told := fmt.Sprint(err, &log); (tt.refused || tt.warned) && !strings.Contains(told, "roomlog certs --out DIR --node n2=10.0.0.9") {
				t.Errorf("%q lacks the command that solves the problem", told)
			}
			if _, err := os.Stat(excuse); (err == nil) != (tt.excused && tt.warned) {
				t.Errorf("the file that excuses the node, afterwards: %v", err)
			}
		})
	}
}

func TestExcuseOldData(t *testing.T) {
	for _, tt := range []struct {
		name    string
		files   []string
		excused bool
	}{
		{name: "new"},
		{name: "of a version that checked", files: []string{livesFile, "raft/stable.db"}},
		{name: "of one that did not", files: []string{"raft/stable.db"}, excused: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := &Node{cfg: Config{FS: vfs.OS, Partitions: 1}, data: &dataDir{fs: vfs.OS, path: t.TempDir()}}
			for _, f := range tt.files {
				path := filepath.Join(n.data.path, f)
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			if err := n.excuseOldData(); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(filepath.Join(n.data.path, excuseFile)); (err == nil) != tt.excused {
				t.Errorf("the file that excuses the node: %v", err)
			}
		})
	}
}

// TestNameOf: a host name in "listen" is told to clients if they would refuse the address that it leads to.
func TestNameOf(t *testing.T) {
	ca, err := certs.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	cert := func(hosts ...string) tls.Certificate {
		pair, err := ca.Issue("n1", hosts...)
		if err != nil {
			t.Fatal(err)
		}
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		return cert
	}
	for _, tt := range []struct {
		name, listen, bound string
		cert                tls.Certificate
		want                string
	}{
		{"a container", "n1:0", "10.0.0.1:7400", cert("n1"), "n1:7400"},
		{"the certificate has both", "n1:7400", "10.0.0.1:7400", cert("n1", "10.0.0.1"), ""},
		{"the certificate has neither", "other:7400", "10.0.0.1:7400", cert("n1"), ""},
		{"an address", "10.0.0.1:7400", "10.0.0.1:7400", cert("n1"), ""},
		{"a name for this machine alone", "n1:7400", "127.0.1.1:7400", cert("n1"), ""},
	} {
		if got := nameOf(tt.listen, tt.bound, tt.cert); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

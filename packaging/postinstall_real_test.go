//go:build real

// Package packaging has the tests of the scripts in the packages.
package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestRealPostinstall installs the package where the administrator has made one buffer larger, and not the other.
func TestRealPostinstall(t *testing.T) {
	root := t.TempDir()
	put := func(path, text string) {
		t.Helper()
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	settings, err := os.ReadFile("sysctl.conf")
	if err != nil {
		t.Fatal(err)
	}
	put("usr/lib/sysctl.d/10-roomlog.conf", string(settings))
	put("run/systemd/system/unit", "")
	put("bin/systemctl", "#!/bin/sh\n")
	put("proc/sys/net/core/rmem_max", "16777216\n")
	put("proc/sys/net/core/wmem_max", "212992\n")

	install := exec.Command("sh", "postinstall.sh", "configure")
	install.Env = append(os.Environ(), "DPKG_ROOT="+root, "PATH="+filepath.Join(root, "bin")+":"+os.Getenv("PATH"))
	if out, err := install.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("%v: %s", err, out)
	}
	for name, want := range map[string]string{"rmem_max": "16777216", "wmem_max": "7500000"} {
		if got, err := os.ReadFile(filepath.Join(root, "proc/sys/net/core", name)); err != nil || strings.TrimSpace(string(got)) != want {
			t.Errorf("%s is %s, %v, want %s", name, got, err, want)
		}
	}
}

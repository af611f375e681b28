package simruntime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPatchExplainsAMismatch(t *testing.T) {
	goroot := t.TempDir()
	if err := os.MkdirAll(filepath.Join(goroot, "src", "runtime"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(goroot, "src", "runtime", "rand.go"), []byte("package runtime\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for goVersion, want := range map[string]string{
		"go1.27.1":  "do not fit go1.27.1: they were not checked against this release",
		"go1.26.99": "do not fit go1.26.99: runtime/rand.go does not contain",
	} {
		_, err := Patch(goroot, goVersion, t.TempDir())
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "GOTOOLCHAIN=go1.26") {
			t.Errorf("Patch for %s = %v, want %q and a remedy", goVersion, err, want)
		}
	}
}

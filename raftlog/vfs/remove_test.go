package vfs_test

import (
	"io"
	"path/filepath"
	"slices"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/crashfs"
	"github.com/roomlog/roomlog/raftlog/vfs"
)

func TestRemoveAll(t *testing.T) {
	for name, fsys := range map[string]vfs.FS{"os": vfs.OS, "crashfs": crashfs.New()} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			for _, file := range []string{"gone/a", "gone/deep/er/b", "kept/c"} {
				path := filepath.Join(root, file)
				if err := fsys.MkdirAll(filepath.Dir(path)); err != nil {
					t.Fatal(err)
				}
				if err := vfs.WriteFile(fsys, path, func(io.Writer) error { return nil }); err != nil {
					t.Fatal(err)
				}
			}
			if err := fsys.Remove(filepath.Join(root, "gone")); err == nil {
				t.Error("Remove removed a directory that is not empty")
			}
			for range 2 { // The second call finds nothing to remove.
				if err := vfs.RemoveAll(fsys, filepath.Join(root, "gone")); err != nil {
					t.Fatal(err)
				}
			}
			if left, err := fsys.List(root); err != nil || !slices.Equal(left, []string{"kept"}) {
				t.Errorf("List = %v, %v, want only kept", left, err)
			}
		})
	}
}

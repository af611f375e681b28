package arrows

import (
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// taggedKinds maps the build tags of the tests that "make test" leaves out to the prefixes of their names.
var taggedKinds = map[string]string{"long": "TestLong", "real": "TestReal"}

// TestKindsOfTests checks that every test is run by some make target. "make test-long" and "make test-real" select tests
// by their file name, their build tag and their name, so a test that has only some of the three would never run.
func TestKindsOfTests(t *testing.T) {
	files := 0
	err := filepath.WalkDir(filepath.Join("..", "..", ".."), func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		src, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files++
		for _, why := range mismarked(t, path, src) {
			t.Errorf("%s: %s", path, why)
		}
		return nil
	})
	if err != nil || files < 100 {
		t.Errorf("%d files were read, %v", files, err)
	}
}

// mismarked returns what is wrong with a test file. A file without tests may have any name and tags.
func mismarked(t *testing.T, path string, src []byte) (wrong []string) {
	f, err := parser.ParseFile(token.NewFileSet(), "", src, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range f.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Recv != nil || !strings.HasPrefix(fn.Name.Name, "Test") || fn.Name.Name == "TestMain" {
			continue
		}
		for tag, prefix := range taggedKinds {
			named := strings.HasSuffix(path, "_"+tag+"_test.go")
			if needsTag(f, tag) != named || strings.HasPrefix(fn.Name.Name, prefix) != named {
				wrong = append(wrong, fmt.Sprintf("%s: the build tag %q, the file name *_%s_test.go and the test name %s… belong together",
					fn.Name.Name, tag, tag, prefix))
			}
		}
	}
	return wrong
}

// needsTag reports whether a file is compiled with the tag, but not without it.
func needsTag(f *ast.File, tag string) bool {
	for _, group := range f.Comments {
		for _, c := range group.List {
			if expr, err := constraint.Parse(c.Text); err == nil && c.Pos() < f.Package {
				always := func(tag string) bool { return slices.Contains([]string{"linux", "amd64", "unix"}, tag) }
				return !expr.Eval(always) && expr.Eval(func(other string) bool { return other == tag || always(other) })
			}
		}
	}
	return false
}

func TestMismarked(t *testing.T) {
	for _, tt := range []struct {
		name, path, src string
		wrong           int
	}{
		{"a test", "a_test.go", "package p\nfunc TestA() {}", 0},
		{"a long test", "a_long_test.go", "//go:build linux && long\n\npackage p\nfunc TestLongA() {}\nfunc help() {}", 0},
		{"a real test", "a_real_test.go", "//go:build real\n\npackage p\nfunc TestRealA() {}", 0},
		{"shared helpers", "a_test.go", "//go:build long || real\n\npackage p\nfunc help() {}", 0},
		{"without the tag", "a_long_test.go", "package p\nfunc TestLongA() {}", 1},
		{"in a file with another name", "a_test.go", "//go:build long\n\npackage p\nfunc TestLongA() {}", 1},
		{"with another name", "a_real_test.go", "//go:build real\n\npackage p\nfunc TestA() {}", 1},
		{"for another purpose", "a_test.go", "//go:build real && record\n\npackage p\nfunc TestRecord() {}", 0},
		{"among ordinary ones", "a_test.go", "package p\nfunc TestLongA() {}", 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if wrong := mismarked(t, tt.path, []byte(tt.src)); len(wrong) != tt.wrong {
				t.Errorf("%q, want %d complaints", wrong, tt.wrong)
			}
		})
	}
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const folder = "internal/lab/chaos/controls"

// patched is a copy of the source tree with a control's bug.
type patched struct {
	Control
	dir      string            // for all files that are created
	overlay  string            // file for the flag -overlay of the go command
	replace  map[string]string // the contents of overlay
	packages []string          // those that the patch changes
}

// apply applies a control's patch to copies of the source files in dir.
func apply(ctx context.Context, c Control, dir string) (*patched, error) {
	patch, err := filepath.Abs(filepath.Join(folder, c.Name+".patch"))
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(patch)
	if err != nil {
		return nil, err
	}
	p := &patched{Control: c, dir: dir, overlay: filepath.Join(dir, "overlay.json")}
	tree := filepath.Join(dir, "tree")
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	p.replace = overlay.Replace
	for _, name := range changedBy(string(text)) {
		p.packages = append(p.packages, "./"+filepath.Dir(name))
		overlay.Replace[name] = filepath.Join(tree, name)
		if err := copyFile(overlay.Replace[name], name); err != nil {
			return nil, err
		}
	}
	slices.Sort(p.packages)
	p.packages = slices.Compact(p.packages)
	cmd := exec.CommandContext(ctx, "git", "apply", patch)
	cmd.Dir = tree
	cmd.Env = append(os.Environ(), "GIT_CEILING_DIRECTORIES="+dir) // otherwise git would use a repository that contains dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, outdated(fmt.Errorf("the patch does not apply: %w\n%s", err, out))
	}
	text, err = json.Marshal(overlay)
	if err != nil {
		return nil, err
	}
	return p, os.WriteFile(p.overlay, text, 0o600)
}

// changedBy lists the files that a patch changes or adds.
func changedBy(patch string) (names []string) {
	for line := range strings.Lines(patch) {
		if files, ok := strings.CutPrefix(line, "diff --git a/"); ok {
			name, _, _ := strings.Cut(files, " b/")
			names = append(names, name)
		}
	}
	return names
}

// copyFile copies a file, if it exists. It creates the directory for the copy.
func copyFile(to, from string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	text, err := os.ReadFile(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o600)
}

// outdated adds to an error how to update a patch that no longer fits the code.
func outdated(err error) error {
	return fmt.Errorf("%w\nThe code under this bug has changed. docs/chaos/README.md, \"Controls\", says how to renew the patch", err)
}

// check runs go vet on the patched packages, which is faster than compiling them.
func (p *patched) check(ctx context.Context) error {
	if out, err := p.command(ctx, "vet", p.packages...); err != nil {
		return outdated(fmt.Errorf("the patched code does not pass go vet: %w\n%s", err, out))
	}
	return nil
}

// command runs the go command on the patched tree.
func (p *patched) command(ctx context.Context, name string, args ...string) ([]byte, error) {
	return exec.CommandContext(ctx, "go", append([]string{name, "-overlay", p.overlay}, args...)...).CombinedOutput()
}

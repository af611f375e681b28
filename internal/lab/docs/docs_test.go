// Package docs has the tests that keep the documentation correct. Links must lead somewhere, and
// files, tests and make targets that a page names must exist. cmd/roomlog has the tests for
// commands and settings in the documentation, and internal/node has those for metrics.
package docs

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// ours lists the folders with which a path in a page may begin.
const ours = `client|cmd|docs|internal|names|partition|raftlog|testdata|transport`

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ +(.*)$`)
	fenced  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	code    = regexp.MustCompile("(?s)```.*?```|`[^`\n]+`")
	named   = regexp.MustCompile(`(?:^|[^\w./-])((?:` + ours + `)/[\w./*-]*[\w*])`)
	test    = regexp.MustCompile(`\b(?:Test|Benchmark|Fuzz)[A-Z]\w+`)
	target  = regexp.MustCompile(`\bmake ([a-z][a-z-]*)`)
	tests   = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz)[A-Z]\w+)`)
	targets = regexp.MustCompile(`(?m)^([a-z][a-z-]*):`)
)

// files returns what the files of the repository with this ending hold, by path.
func files(t *testing.T, ending string) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains([]string{".git", "bin", "out", "roomlog-dev"}, name) {
			return fs.SkipDir
		}
		if !d.IsDir() && strings.HasSuffix(name, ending) {
			text, err := os.ReadFile(filepath.Join(root, name))
			found[name] = string(text)
			return err
		}
		return nil
	})
	if err != nil || len(found) == 0 {
		t.Fatalf("found %d files *%s, %v", len(found), ending, err)
	}
	return found
}

func exists(name string) bool {
	found, err := filepath.Glob(filepath.Join(root, name))
	return err == nil && len(found) > 0
}

func TestLinks(t *testing.T) {
	pages := files(t, ".md")
	anchorsOf := map[string][]string{}
	for name, text := range pages {
		anchorsOf[name] = anchors(text)
	}
	for name, text := range pages {
		for _, m := range link.FindAllStringSubmatch(fenced.ReplaceAllString(text, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			to, anchor, _ := strings.Cut(m[1], "#")
			file := name
			if to != "" {
				file = path.Join(path.Dir(name), to)
			}
			if !exists(file) {
				t.Errorf("%s: there is no %s", name, m[1])
			} else if anchor != "" && !slices.Contains(anchorsOf[file], anchor) {
				t.Errorf("%s: %s has no heading #%s", name, file, anchor)
			}
		}
	}
}

// anchors are those that GitHub gives to the headings of a page.
func anchors(text string) (all []string) {
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(text, ""), -1) {
		all = append(all, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || r > 127 || '0' <= r && r <= '9' || 'a' <= r && r <= 'z':
				return r
			}
			return -1
		}, strings.ToLower(link.ReplaceAllString(m[1], ""))))
	}
	return all
}

func TestNames(t *testing.T) {
	known := map[string]bool{}
	for _, text := range files(t, "_test.go") {
		for _, m := range tests.FindAllStringSubmatch(text, -1) {
			known[m[1]] = true
		}
	}
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range targets.FindAllStringSubmatch(string(makefile), -1) {
		known["make "+m[1]] = true
	}
	for name, text := range files(t, ".md") {
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			if !exists(m[1]) && !exists(path.Join(path.Dir(name), m[1])) {
				t.Errorf("%s names %s, which does not exist", name, m[1])
			}
		}
		for _, span := range code.FindAllString(text, -1) {
			for _, word := range slices.Concat(test.FindAllString(span, -1), target.FindAllString(span, -1)) {
				if !known[word] {
					t.Errorf("%s names %s, which does not exist", name, word)
				}
			}
		}
	}
}

var (
	inline  = regexp.MustCompile("`([^`\n]+)`")
	command = regexp.MustCompile(`^(roomlog|make|curl|sysctl|ssh|export|ulimit|openssl|chown|journalctl|[A-Z]+ )|--|[=<>*]`)
)

// TestMessages: docs/OPERATIONS.md must quote the messages of a node exactly as they are in the
// code, so that an operator can search the page for a message. Variable parts are written as "…".
func TestMessages(t *testing.T) {
	var source strings.Builder
	for name, text := range files(t, ".go") {
		if !strings.HasSuffix(name, "_test.go") {
			source.WriteString(text)
		}
	}
	page := files(t, "OPERATIONS.md")["docs/OPERATIONS.md"]
	seen := 0
	for _, m := range inline.FindAllStringSubmatch(fenced.ReplaceAllString(page, ""), -1) {
		if strings.Count(m[1], " ") < 2 || command.MatchString(m[1]) {
			continue
		}
		seen++
		for part := range strings.SplitSeq(m[1], "…") {
			if !strings.Contains(source.String(), strings.TrimSpace(part)) {
				t.Errorf("docs/OPERATIONS.md quotes %q, which is not a message of any node", m[1])
			}
		}
	}
	if seen < 10 {
		t.Errorf("only %d messages were found", seen)
	}
}

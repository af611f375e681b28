package faultclock

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// ownVDSO returns the vDSO of this process.
func ownVDSO(tb testing.TB) (image []byte, vdso, stack span) {
	tb.Helper()
	vdso, stack, err := mappings(os.Getpid())
	if err != nil {
		tb.Fatal(err)
	}
	mem, err := os.Open("/proc/self/mem")
	if err != nil {
		tb.Fatal(err)
	}
	defer mem.Close()
	image = make([]byte, vdso.to-vdso.from)
	if _, err := mem.ReadAt(image, int64(vdso.from)); err != nil {
		tb.Fatal(err)
	}
	return image, vdso, stack
}

// TestSetIsWhole: set must not change the offset that threads may be reading. A write of one byte
// must activate the new one.
func TestSetIsWhole(t *testing.T) {
	file := filepath.Join(t.TempDir(), "memory")
	if err := os.WriteFile(file, make([]byte, codeAt), 0o600); err != nil {
		t.Fatal(err)
	}
	mem, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer mem.Close()
	c := &Clock{mem: mem, patch: &patch{}}
	look := func() (current uint64, all []byte) {
		t.Helper()
		all, err := os.ReadFile(file)
		if err != nil || len(all) != codeAt {
			t.Fatalf("%d bytes, %v", len(all), err)
		}
		if all[0] >= offsets || !bytes.Equal(all[1:offsetsAt], make([]byte, 7)) || !bytes.Equal(all[originalAt:], make([]byte, 8)) {
			t.Fatalf("memory %x", all)
		}
		return uint64(all[0]), all[offsetsAt:originalAt]
	}
	for i := range 3 * offsets {
		was, before := look()
		if err := c.Set(time.Duration(-1 - i)); err != nil {
			t.Fatal(err)
		}
		now, after := look()
		if !bytes.Equal(after[8*was:8*was+8], before[8*was:8*was+8]) || !bytes.Equal(after[8*now:8*now+8], le64(uint64(-1-i))) {
			t.Errorf("from %d, %x to %d, %x", was, before, now, after)
		}
	}
}

func TestMapping(t *testing.T) {
	const maps = "7f88accab000-7f88accad000 r-xp 00000000 00:00 0                          [vdso]\n" +
		"7fcd83754000-7fcd83756000 r--p 00000000 00:00 0                          [vvar_vclock]\n" +
		"5-4 rw-p 00000000 00:00 0 [stack]\n"
	for name, want := range map[string]span{"[vdso]": {0x7f88accab000, 0x7f88accad000}, "[stack]": {}, "[vvar]": {}} {
		if s, ok := mapping(maps, name); s != want && ok || ok != (want != span{}) {
			t.Errorf("%s: %x, %v", name, s, ok)
		}
	}
}

func TestCounterIn(t *testing.T) {
	for line, want := range map[string]uint64{
		"running\n":                    0,
		"":                             0,
		"-1 0x7ffd98c79d70 0x46e3b1\n": 0x46e3b1,
		"202 0x1 0x80 0x0 0x0 0x0 0x0 0x7ffd98c79d70 0x46e3b3\n": 0x46e3b3,
		"-1 0x7ffd98c79d70 hello\n":                              0,
	} {
		if pc, ok := counterIn(line); pc != want && ok || ok != (want != 0) {
			t.Errorf("%q: %#x, %v", line, pc, ok)
		}
	}
}

func TestBlocks(t *testing.T) {
	for status, want := range map[string]bool{
		"Name:\tx\nSigBlk:\t0000000000000000\nSigIgn:\tffff\n": false,
		"Name:\tx\nSigBlk:\tfffffffe7ffbfeff\nSigIgn:\t0\n":    true,
		"Name:\tx\nSigBlk:\t0000000000000400\n":                true,
		"Name:\tx\nSigBlk:\t0000000000000800\n":                false,
		"Name:\tx\n":                                           true, // not known
	} {
		if got := blocks(status, syscall.SIGSEGV); got != want {
			t.Errorf("%q: %v", status, got)
		}
	}
}

// TestExplained: an error must say what the user can do about it.
func TestExplained(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want error
	}{
		{&os.PathError{Op: "open", Path: "/proc/1/mem", Err: syscall.EACCES}, ErrPermission},
		{fmt.Errorf("signal: %w", syscall.EPERM), ErrPermission},
		{&os.PathError{Op: "write", Path: "/proc/1/mem", Err: syscall.EIO}, ErrPermission},
		{os.ErrProcessDone, ErrEnded},
	} {
		if got := explained(tt.err); !errors.Is(got, tt.want) || !strings.Contains(got.Error(), tt.err.Error()) {
			t.Errorf("%v became %v", tt.err, got)
		}
	}
	if explained(nil) != nil || explained(errBusy) != errBusy {
		t.Error("explained changed an error that needs no explanation")
	}
}

func FuzzEntryIn(f *testing.F) {
	image, _, _ := ownVDSO(f)
	f.Add(image)
	f.Add(image[:64])
	f.Fuzz(func(t *testing.T, image []byte) {
		if at, err := entryIn(image); err == nil && (at < 0 || at+entrySize > len(image)) {
			t.Errorf("entry at %d of %d", at, len(image))
		}
	})
}

func FuzzProc(f *testing.F) {
	f.Add("7ffd98c59000-7ffd98c7a000 rw-p 00000000 00:00 0       [stack]\n")
	f.Add("202 0x1 0x80 0x0 0x0 0x0 0x0 0x7ffd98c79d70 0x46e3b3\n")
	f.Add("\nSigBlk:\t0000000000000400\n")
	f.Fuzz(func(t *testing.T, text string) {
		if s, ok := mapping(text, "[stack]"); ok && s.from >= s.to {
			t.Errorf("mapping %x", s)
		}
		counterIn(text)
		blocks(text, syscall.SIGSEGV)
	})
}

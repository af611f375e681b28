//go:build linux && amd64 && real

package faultclock

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// TestRealPatchFits: the stub and the jump must be in their places, and nothing else may change.
func TestRealPatchFits(t *testing.T) {
	image, vdso, stack := ownVDSO(t)
	p, err := newPatch(image, vdso, stack)
	if err != nil {
		t.Fatal(err)
	}
	if end := p.area + codeAt + uint64(len(p.code)); p.area%16 != 0 || end > vdso.to || end+16 <= vdso.to {
		t.Errorf("from %#x to %#x in %#x", p.area, end, vdso)
	}
	if area := p.in(image, vdso); !fits(area) || p.present(area) {
		t.Errorf("no room for the patch: %x", area)
	}
	for _, mark := range []uint64{offsetsMark, countMark, endMark} {
		if bytes.Contains(p.code, le64(mark)) {
			t.Errorf("%#x is left in the stub", mark)
		}
	}
	if !bytes.Contains(p.code, le64(p.area)) || !bytes.Contains(p.code, le64(p.count)) || p.code[len(p.code)-1] != 0xc3 {
		t.Errorf("stub %x", p.code)
	}
	jump := p.jump([]byte("12345678"))
	distance := int32(binary.LittleEndian.Uint32(jump[1:]))
	if jump[0] != 0xe9 || p.entry+5+uint64(distance) != p.area+codeAt || string(jump[5:]) != "678" {
		t.Errorf("jump %x", jump)
	}
}

func TestRealRefusedVDSO(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(image []byte) []byte
		want   string
	}{
		"of arm64": {func(b []byte) []byte { b[18] = 183; return b }, ErrUnsupported.Error()},
		"no ELF":   {func(b []byte) []byte { return make([]byte, len(b)) }, "no ELF file"},
		"cut off":  {func(b []byte) []byte { return b[:100] }, "vDSO"},
		"without the clock": {func(b []byte) []byte {
			return bytes.ReplaceAll(b, []byte(clockGettime), []byte("__vdso_klock_gettime"))
		}, "no " + clockGettime},
	} {
		image, vdso, stack := ownVDSO(t)
		if _, err := newPatch(tt.change(image), vdso, stack); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

// TestRealNoRoom: install must not overwrite anything that is in use.
func TestRealNoRoom(t *testing.T) {
	image, vdso, stack := ownVDSO(t)
	p, err := newPatch(image, vdso, stack)
	if err != nil {
		t.Fatal(err)
	}
	image[len(image)-1] = 1
	if err := (&Clock{patch: p}).install(image, vdso); err == nil || !strings.Contains(err.Error(), "no room") {
		t.Errorf("error %v", err)
	}
}

// TestRealOutside: a change must be refused if a thread is inside the code, except at its beginning, or
// may be in a signal handler.
func TestRealOutside(t *testing.T) {
	calm, handling := startCat(t), 0
	withBlocked(t, syscall.SIGSEGV, func() { handling = startCat(t) })
	for _, tt := range []struct {
		name     string
		pid      int
		from, to int64 // relative to the program counter
		want     error
	}{
		{"in the middle", calm, -1, 4, errBusy},
		{"at the last byte", calm, -4, 1, errBusy},
		{"at the beginning", calm, 0, 5, nil},
		{"behind", calm, -5, 0, nil},
		{"elsewhere, in a handler", handling, 5, 10, errBusy},
	} {
		err := stopped(tt.pid, func() error {
			line, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", tt.pid))
			pc, ok := counterIn(string(line))
			if err != nil || !ok {
				t.Fatalf("%q, %v", line, err)
			}
			return outside(tt.pid, span{pc + uint64(tt.from), pc + uint64(tt.to)})
		})
		if err != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
}

// startCat starts a process with a single thread, which waits in a system call.
func startCat(t *testing.T) (pid int) {
	t.Helper()
	cmd := exec.Command("cat")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	})
	fmt.Fprintln(in, "hello")
	if _, err := out.Read(make([]byte, 6)); err != nil { // the process reads again
		t.Fatal(err)
	}
	return cmd.Process.Pid
}

// withBlocked runs f on a thread that blocks a signal, as its children do.
func withBlocked(t *testing.T, sig syscall.Signal, f func()) {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var set, old unix.Sigset_t
	set.Val[0] = 1 << (sig - 1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &set, &old); err != nil {
		t.Fatal(err)
	}
	f()
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil); err != nil {
		t.Fatal(err)
	}
}

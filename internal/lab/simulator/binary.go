package simulator

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simruntime"
)

// runTimeout limits the real time of one run, which normally takes a few seconds. A run that exceeds it is stuck in a
// loop in which no virtual time passes.
const runTimeout = 2 * time.Minute

// Binary is the path of a compiled simulator.
type Binary string

// Build compiles the simulator with the patched runtime into dir. The replace map, which may be nil, names additional
// source files to replace, as in "go build -overlay". The working directory must be inside the module.
func Build(ctx context.Context, dir string, replace map[string]string) (Binary, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		return "", err
	}
	goroot, goVersion, err := findGo(ctx, dir)
	if err != nil {
		return "", err
	}
	overlay, err := simruntime.Patch(goroot, goVersion, dir)
	if err != nil {
		return "", err
	}
	maps.Copy(overlay, replace)
	overlayFile, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "simulator.test")
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	if err == nil {
		err = os.WriteFile(overlayFile, text, 0o644)
	}
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(goroot, "bin", "go"), "test", "-c", "-o", binary, "-vet=off", "-trimpath", "-race=false",
		"-tags", "simruntime", "-overlay", overlayFile, "github.com/roomlog/roomlog/internal/lab/simulator")
	cmd.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local", "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("compile the simulator with %s: %w\n%s", goVersion, err, out)
	}
	return Binary(binary), nil
}

// findGo returns the root and version of the Go installation. The go command refuses to overlay files in the module
// cache, where it keeps the toolchains that it has downloaded, so findGo reaches such a toolchain through a symlink in dir.
func findGo(ctx context.Context, dir string) (goroot, version string, err error) {
	out, err := exec.CommandContext(ctx, "go", "env", "-json", "GOROOT", "GOVERSION", "GOMODCACHE").Output()
	var env struct{ GOROOT, GOVERSION, GOMODCACHE string }
	if err == nil {
		err = json.Unmarshal(out, &env)
	}
	if err != nil {
		return "", "", fmt.Errorf("go env: %w", err)
	}
	if !strings.HasPrefix(env.GOROOT, env.GOMODCACHE+string(filepath.Separator)) {
		return env.GOROOT, env.GOVERSION, nil
	}
	link := filepath.Join(dir, "_goroot") // The go command ignores names that begin with an underscore.
	os.Remove(link)
	return link, env.GOVERSION, os.Symlink(env.GOROOT, link)
}

// Run runs one seed in a new process, so that the run cannot depend on earlier ones. An error means that the run gave no
// verdict, for example because a node panicked.
func (b Binary) Run(ctx context.Context, o Options) (*Result, error) {
	if err := os.RemoveAll(o.Dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	running, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	cmd := exec.CommandContext(running, string(b), "-test.run=^TestSeed$",
		"-seed", strconv.FormatUint(o.Seed, 10), "-dir", o.Dir, "-trace="+strconv.FormatBool(o.Trace))
	cmd.Env = []string{"GOMAXPROCS=1"}                                       // Nothing else in the environment may affect the run.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // SIGQUIT dumps all goroutines.
	out, err := cmd.CombinedOutput()
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case running.Err() != nil:
		return nil, fmt.Errorf("the run did not end within %v of real time:\n%s", runTimeout, saveOutput(o.Dir, out))
	case err != nil:
		return nil, fmt.Errorf("%w:\n%s", err, saveOutput(o.Dir, out))
	}
	text, err := os.ReadFile(filepath.Join(o.Dir, resultFile))
	if err != nil {
		return nil, err
	}
	var r Result
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, err
	}
	r.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return &r, nil
}

// saveOutput writes the output of a failed process to a file in dir. It returns only the first lines, because the
// stack traces of all goroutines run to thousands of lines.
func saveOutput(dir string, out []byte) string {
	const shown = 30
	path, lines := filepath.Join(dir, OutputFile), strings.SplitAfter(string(out), "\n")
	if len(lines) <= shown || os.WriteFile(path, out, 0o644) != nil {
		return string(out)
	}
	return strings.Join(lines[:shown], "") + "The rest of the output is in " + path + "."
}

// FaultCount returns the number of faults that were injected.
func (r *Result) FaultCount() (sum int) {
	for _, n := range r.Faults {
		sum += n
	}
	return sum
}

// String summarizes the run in one line, followed by a line for each kind of anomaly and each minimum operation
// count that the run did not reach.
func (r *Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %d faults and %d messages in %v, checksum %08x (%s)",
		r.Verdict.Outcome, r.FaultCount(), r.Verdict.Figures.Messages, r.Duration.Round(time.Second), r.Checksum, r.Scenario)
	for _, f := range r.Verdict.Findings {
		fmt.Fprintf(&b, "\n  %s (%d): %s", f.Name, f.Count, strings.ReplaceAll(f.Examples[0].Text, "\n", "\n    "))
	}
	for _, missed := range r.Verdict.Missed {
		fmt.Fprintf(&b, "\n  too little happened: %s", missed)
	}
	return b.String()
}

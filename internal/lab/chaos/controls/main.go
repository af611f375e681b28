// Command controls builds bugs into roomlog on purpose and expects the tests to find them. Each bug
// is a patch in this folder. It is applied to copies of the files that it changes, and "go build
// -overlay" compiles these copies. The source tree does not change.
//
//	go run ./internal/lab/chaos/controls [-only NAME,NAME] STEP...
//
//	check     each patch still applies and compiles
//	tests     the tests listed for a bug fail with it, with the listed message
//	simulate  the simulator finds each bug with its ordinary seeds
//	chaos     chaos runs find each bug under its proper name, and nothing without a bug
//
// It must run in the root of the module.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

func main() {
	only := flag.String("only", "", "take only these controls: `NAMES` with commas between them")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *only, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "controls:", err)
		os.Exit(1)
	}
}

// steps are the things that can be done with a built-in bug.
var steps = map[string]func(*patched, context.Context) error{
	"check":    (*patched).check,
	"tests":    (*patched).tests,
	"simulate": (*patched).simulate,
	"chaos":    (*patched).chaos,
}

func run(ctx context.Context, only string, names []string) error {
	if len(names) == 0 {
		return errors.New("give at least one step: check, tests, simulate, chaos")
	}
	controls, err := chosen(only)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "roomlog-controls-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var failed []string
	for _, name := range names {
		step, ok := steps[name]
		if !ok {
			return fmt.Errorf("no step is called %q", name)
		}
		for _, c := range controls {
			p, err := apply(ctx, c, filepath.Join(dir, name, c.Name))
			if err == nil {
				err = step(p, ctx)
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err != nil { // printed at once: the remaining controls may take long or be interrupted
				fmt.Printf("%s: %s: failed: %v\n", name, c.Name, err)
				failed = append(failed, name+" "+c.Name)
				continue
			}
			fmt.Printf("%s: %s: ok\n", name, c.Name)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed: %s", strings.Join(failed, ", "))
	}
	return nil
}

// chosen returns the controls with these names, all if there are none.
func chosen(only string) ([]Control, error) {
	if only == "" {
		return all, nil
	}
	var controls []Control
	for name := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(all, func(c Control) bool { return c.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("no control is called %q", name)
		}
		controls = append(controls, all[i])
	}
	return controls, nil
}

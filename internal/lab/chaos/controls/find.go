package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/roomlog/roomlog/internal/lab/chaos"
	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/simulator"
)

// attempts is how many chaos runs with a bug may be needed to find it.
const attempts = 6

// tests runs each test that must find the bug, up to three times, because a cluster may avoid a bug
// by chance.
func (p *patched) tests(ctx context.Context) error {
	var missed []error
	for _, t := range p.Tests {
		out, err := p.command(ctx, "test", "-count=3", "-failfast", "-tags", "long", "-run", "^"+t.Name+"$", "./"+t.Package)
		if err == nil || !bytes.Contains(out, []byte(t.Says)) {
			missed = append(missed, fmt.Errorf("%s in %s did not fail with %q:\n%s", t.Name, t.Package, t.Says, out))
		}
	}
	return errors.Join(missed...)
}

// seeds is how many simulations with a bug may be needed to find it.
const seeds = 60

// simulate runs the simulator with the bug, with one seed after another, until it reports one of the bug's anomalies.
// The simulator is not told which faults the bug needs.
func (p *patched) simulate(ctx context.Context) error {
	binary, err := simulator.Build(ctx, p.dir, p.replace)
	if err != nil {
		return err
	}
	for seed := uint64(1); seed <= seeds && ctx.Err() == nil; seed++ {
		result, err := binary.Run(ctx, simulator.Options{Seed: seed, Dir: filepath.Join(p.dir, "run")})
		if err != nil { // A bug may also crash a node, but the checker is what has to find it.
			reason, _, _ := strings.Cut(strings.Replace(err.Error(), "\n", " ", 1), "\n")
			fmt.Printf("%s, seed %d: no verdict: %s\n", p.Name, seed, reason)
			continue
		}
		fmt.Printf("%s, seed %d: %v\n", p.Name, seed, result)
		if slices.ContainsFunc(p.Finds, func(name check.Name) bool { return result.Verdict.Anomalies[name] > 0 }) {
			return p.simulateWithoutBug(ctx, seed)
		}
	}
	return fmt.Errorf("none of %v was found with %d seeds", p.Finds, seeds)
}

// simulateWithoutBug checks that a seed passes without the bug, which confirms that the bug caused the anomalies.
func (p *patched) simulateWithoutBug(ctx context.Context, seed uint64) error {
	binary, err := simulator.Build(ctx, p.dir, nil)
	if err != nil {
		return err
	}
	result, err := binary.Run(ctx, simulator.Options{Seed: seed, Dir: filepath.Join(p.dir, "run")})
	if err == nil && result.Verdict.Outcome != check.Valid {
		err = fmt.Errorf("seed %d fails without the bug too: %v", seed, result)
	}
	return err
}

// chaos makes runs with the faults that show the bug: one without the bug, which must find nothing,
// and then some with it until it is found.
func (p *patched) chaos(ctx context.Context) error {
	sound, err := p.build(ctx, "sound")
	if err != nil {
		return err
	}
	result, err := p.judge(ctx, sound, 1)
	if err != nil {
		return err
	}
	if len(result.Findings) > 0 {
		return errors.New("the run without the bug found an anomaly")
	}
	buggy, err := p.build(ctx, "buggy", "-overlay", p.overlay, "-ldflags", "-X main.version=seeded-bug-"+p.Name)
	if err != nil {
		return err
	}
	for seed := range uint64(attempts) {
		result, err := p.judge(ctx, buggy, seed+1)
		if err != nil {
			return err
		}
		if result.Anomalies[p.Finds[0]] > 0 {
			return nil
		}
	}
	return fmt.Errorf("no %s was found in %d runs", p.Finds[0], attempts)
}

// build compiles a binary.
func (p *patched) build(ctx context.Context, name string, flags ...string) (string, error) {
	binary := filepath.Join(p.dir, name)
	args := append([]string{"build", "-o", binary}, flags...)
	if out, err := exec.CommandContext(ctx, "go", append(args, "./cmd/roomlog")...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return binary, nil
}

// judge makes a run with the control's recipe, and prints the findings.
func (p *patched) judge(ctx context.Context, binary string, seed uint64) (*check.Result, error) {
	history := filepath.Join(p.dir, "history.jsonl.gz")
	err := chaos.Run(ctx, chaos.Options{
		Binary: binary, History: history, Dir: p.dir, Seed: seed,
		Duration: p.Recipe.Duration, Nemeses: p.Recipe.Nemeses, Rate: p.Recipe.Rate,
		Settings: p.Recipe.Settings, Forget: p.Recipe.Forget,
	})
	if err != nil {
		return nil, err
	}
	result, err := check.File(ctx, history, check.Options{})
	if err != nil {
		return nil, err
	}
	fmt.Printf("%s, %s, seed %d: %s, %d ops, faults %v\n", p.Name, filepath.Base(binary), seed, result.Outcome, result.Ops, result.Faults)
	for _, f := range result.Findings {
		fmt.Printf("  %s, %d times: %s\n", f.Name, f.Count, f.Examples[0].Text)
	}
	return result, nil
}

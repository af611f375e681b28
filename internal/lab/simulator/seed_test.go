//go:build simruntime

package simulator

import (
	"context"
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/roomlog/roomlog/internal/lab/chaos/check"
	"github.com/roomlog/roomlog/internal/lab/simruntime"
)

var options Options

func init() {
	flag.Uint64Var(&options.Seed, "seed", 0, "the seed of the run")
	flag.StringVar(&options.Dir, "dir", "", "the directory for the files of the run")
	flag.BoolVar(&options.Trace, "trace", false, "write debug logs and a line for every packet")
}

// TestSeed is the program that Binary.Run starts. It is a test because synctest and cryptotest work only in tests.
func TestSeed(t *testing.T) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(4 << 30) // Only a run that has gone wrong reaches it.
	runtime.GOMAXPROCS(1)
	cryptotest.SetGlobalRandom(t, options.Seed)
	runtime.GC()
	simruntime.Seed(options.Seed)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(startTime))
		go collectGarbage()
		result, err := Simulate(t.Context(), options)
		if err != nil {
			t.Fatal(err)
		}
		// Hand the result over and exit, because hashicorp/raft can leave goroutines behind, and the bubble would not end.
		if result.Verdict, err = check.File(context.Background(), filepath.Join(options.Dir, HistoryFile), check.Options{}); err != nil {
			t.Fatal(err)
		}
		text, err := json.Marshal(result)
		if err == nil {
			err = os.WriteFile(filepath.Join(options.Dir, resultFile), text, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		os.Exit(0)
	})
}

// collectGarbage runs the collector only while all other goroutines are blocked, so that it cannot change their order.
func collectGarbage() {
	for {
		time.Sleep(20*time.Second + 7*time.Nanosecond)
		synctest.Wait()
		runtime.GC()
	}
}

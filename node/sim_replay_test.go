//go:build replay

package node

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/cryptotest"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/artifacts"
)

// internal/tools/replay builds this file with a patched runtime, and sets these flags.
var (
	replaySchedule  = flag.Uint64("schedule", 1, "decides everything that -seed does not")
	replayDir       = flag.String("replay-dir", "", "directory for the files of each simulation")
	plantRandomness = flag.Bool("plant-randomness", false, "let the process ID influence the run")
)

// wakeupsPerGC is how often goroutines become runnable between two garbage collections. Unlike the size of
// the heap, that count is the same in every run.
const wakeupsPerGC = 50_000

// replayed counts the simulations of this process, which run one at a time.
var replayed int

//go:linkname setSchedule runtime.setSchedule
func setSchedule(schedule uint64, wakeupsPerGC int)

func init() {
	replaying = true
	beginRun = beginReplay
}

func beginReplay(t *testing.T) (end func(*simulation)) {
	schedule := *singleSeed<<32 ^ *replaySchedule
	// SetGlobalRandom refuses a parallel test, although no other one is running.
	cryptotest.SetGlobalRandom(new(testing.T), schedule)
	setSchedule(schedule, wakeupsPerGC)
	if *plantRandomness {
		for range os.Getpid() {
			rand.Uint64()
		}
	}

	return func(s *simulation) {
		replayed++
		files := s.files()
		// The scheduler draws from the same generator, so this shows differences that nothing has logged.
		state := fmt.Sprintf("%s ended after %v; the next random number is %x\n", t.Name(), time.Since(s.began), rand.Uint64())
		files["state.txt"] = artifacts.Text(state)
		for name, write := range files {
			var content bytes.Buffer
			require.NoError(t, write(&content))
			path := filepath.Join(*replayDir, fmt.Sprintf("%d-%s", replayed, name))
			require.NoError(t, os.WriteFile(path, content.Bytes(), 0o644))
		}
	}
}

package shell

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// postponeFirstCollection lets the heap reach 32 MiB, instead of 4, before the garbage collector first runs.
// Most commands end before that, and collections would take a fifth of the time of one that reads a megabyte.
// Afterwards the collector has its usual setting.
var postponeFirstCollection = sync.OnceFunc(func() {
	var stats debug.GCStats
	debug.ReadGCStats(&stats)
	if stats.NumGC > 0 || os.Getenv("GOGC") != "" {
		return // the heap may be large already, or the user has chosen a setting
	}
	usual := debug.SetGCPercent(800)
	garbage := new(*int) // a small object without pointers could share its allocation with a live one
	runtime.AddCleanup(garbage, func(percent int) { debug.SetGCPercent(percent) }, usual)
})

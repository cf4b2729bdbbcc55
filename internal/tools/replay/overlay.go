package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// knownGo is the release of Go whose source the edits were written for.
const knownGo = "go1.27"

// An edit changes a file below GOROOT/src.
type edit struct {
	file   string
	anchor string // must occur exactly once, except for hasherCall and inlinedHash
	text   string // replaces the anchor, for which it may have a $
}

// The two ways in which a map hashes a key. The second is for keys of 4 or 8 bytes.
const (
	hasherCall  = "typ.Hasher("
	inlinedHash = "if memHashAESImplemented && UseAeshash {"
)

// The edits assume GOMAXPROCS=1, GOGC=off, and one synctest bubble at a time.
var edits = []edit{
	// Every process has the same hash keys.
	{"runtime/rand.go", "globalRand.state.Init(*seed)", "clear(seed[:]); $"},

	// The schedule decides math/rand, the order of maps, select, and timers that are due together.
	// Threads start at unpredictable times, so they must not draw from it.
	{"runtime/rand.go", "func rand() uint64 {", "$ return replayRand() }; func threadRand() uint64 {"},
	{"runtime/rand.go", "mp.cheaprand = uint32(rand())", "mp.cheaprand = uint32(seed[0])"},
	{"runtime/rand.go", "mp.cheaprand64 = rand()", "mp.cheaprand64 = seed[1]"},
	{"runtime/select.go", "cheaprandn(", "randn("},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(replayNext(&replay.inside))"},

	// The bubble has its own run queue, whose order the runtime's background work cannot disturb.
	{"runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "$ if gp.bubble != nil { replayPut(gp); return }; next = false"},
	{"runtime/proc.go", "if preempted && sched.gcwaiting.Load() {", "if gp.bubble != nil { replay.queue.pushBack(gp) } else $"},
	{"runtime/proc.go", "func runqempty(pp *p) bool {", "$ if !replay.queue.empty() { return false }"},
	{"runtime/proc.go", "// Poll network.\n", "if gp := replay.queue.pop(); gp != nil { return gp, false, false }\n"},

	// Real time neither preempts a goroutine, not even in a system call, nor changes who gets a mutex.
	{"runtime/proc.go", "if retake(now) != 0 {", "if false {"},
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {", "$ return 1"},

	// A garbage collection empties pools and weak pointers, so it must happen at the same points.
	{"runtime/synctest.go", "bubble.now = next", "replayCollect(bubble); $"},

	// See mapsSource. A table whose keys all have the same hash can grow, but would be split forever.
	{"internal/runtime/maps/table.go", "const maxTableCapacity = 1024", "const maxTableCapacity = 8192"},
	{"internal/runtime/maps/table.go", "t.split(typ, m)", `if t.localDepth > 16 { fatal("replay: too many pointers as keys of one map") }; $`},
	{"internal/runtime/maps/table.go", hasherCall, "replayHash(typ, "},
	{"internal/runtime/maps/map.go", hasherCall, "replayHash(typ, "},
	{"internal/runtime/maps/runtime.go", hasherCall, "replayHash(typ, "},
	{"internal/runtime/maps/runtime_fast32.go", inlinedHash, "if typ.Key.Pointers() { hash = m.seed } else $"},
	{"internal/runtime/maps/runtime_fast64.go", inlinedHash, "if typ.Key.Pointers() { hash = m.seed } else $"},
}

const runtimeSource = `package runtime

import (
	"math/bits"
	_ "unsafe"
)

var replay struct {
	inside, outside uint64 // random states of the bubble, and of all other goroutines
	queue           gQueue // the runnable goroutines of the bubble
	wakeups         int    // since the last garbage collection
	wakeupsPerGC    int
}

//go:linkname setSchedule
func setSchedule(schedule uint64, wakeupsPerGC int) {
	replay.inside = replayNext(&schedule)
	replay.outside = replayNext(&schedule)
	replay.wakeupsPerGC = wakeupsPerGC
}

//go:nosplit
func replayRand() uint64 {
	if getg().bubble != nil {
		return replayNext(&replay.inside)
	}
	return replayNext(&replay.outside)
}

// replayNext is wyrand, like cheaprandu64.
//
//go:nosplit
func replayNext(state *uint64) uint64 {
	*state += 0xa0761d6478bd642f
	hi, lo := bits.Mul64(*state, *state^0xe7037ed1a0b428db)
	return hi ^ lo
}

func replayPut(gp *g) {
	replay.wakeups++
	if replayNext(&replay.inside)&1 == 0 {
		replay.queue.push(gp)
	} else {
		replay.queue.pushBack(gp)
	}
}

// replayCollect is called by the root of an idle bubble, with its lock held.
func replayCollect(bubble *synctestBubble) {
	if replay.wakeups <= replay.wakeupsPerGC {
		return
	}
	replay.wakeups = 0
	unlock(&bubble.mu)
	getg().bubble = nil
	GC()
	getg().bubble = bubble
	lock(&bubble.mu)
}
`

// mapsSource gives all keys that may contain an address the same hash, because addresses differ between
// runs. The order of such a map, like that of a context's children, then depends only on its history.
const mapsSource = `package maps

import (
	"internal/abi"
	"unsafe"
)

func replayHash(typ *abi.MapType, key unsafe.Pointer, seed uintptr) uintptr {
	if hasAddress(typ.Key, key) {
		return seed
	}
	return typ.Hasher(key, seed)
}

func hasAddress(t *abi.Type, value unsafe.Pointer) bool {
	switch t.Kind() {
	case abi.Pointer, abi.UnsafePointer, abi.Chan:
		return true
	case abi.Interface:
		if t.NumMethod() > 0 {
			return true
		}
		dynamic := (*abi.EmptyInterface)(value).Type
		return dynamic != nil && dynamic.Pointers() && dynamic.Kind() != abi.String
	case abi.Array:
		for offset := uintptr(0); offset < t.PtrBytes; offset += t.Elem().Size() {
			if hasAddress(t.Elem(), unsafe.Add(value, offset)) {
				return true
			}
		}
	case abi.Struct:
		for _, field := range t.StructType().Fields {
			if hasAddress(field.Typ, unsafe.Add(value, field.Offset)) {
				return true
			}
		}
	}
	return false
}
`

// toolchain is a part of the output of "go env -json".
type toolchain struct {
	GOVERSION, GOROOT, GOMODCACHE string
}

// patch returns the changed and the new files, by their path below GOROOT/src.
func (t toolchain) patch() (map[string]string, error) {
	if !strings.HasPrefix(t.GOVERSION, knownGo+".") {
		return nil, fmt.Errorf("cannot patch the runtime of %s: use %s, or adapt internal/tools/replay/overlay.go", t.GOVERSION, knownGo)
	}
	if strings.HasPrefix(t.GOROOT, t.GOMODCACHE+string(filepath.Separator)) {
		return nil, fmt.Errorf("cannot patch a toolchain in the module cache: install %s from https://go.dev/dl, or copy %s to another directory DIR and run make with GO=DIR/bin/go", t.GOVERSION, t.GOROOT)
	}

	files := map[string]string{}
	for _, e := range edits {
		if files[e.file] == "" {
			source, err := os.ReadFile(filepath.Join(t.GOROOT, "src", e.file))
			if err != nil {
				return nil, err
			}
			files[e.file] = string(source)
		}
		count := strings.Count(files[e.file], e.anchor)
		mayRepeat := e.anchor == hasherCall || e.anchor == inlinedHash
		if count == 0 || count > 1 && !mayRepeat {
			return nil, fmt.Errorf("%s of %s has %d occurrences of %q: use an earlier patch release, or adapt internal/tools/replay/overlay.go", e.file, t.GOVERSION, count, e.anchor)
		}
		files[e.file] = strings.ReplaceAll(files[e.file], e.anchor, strings.ReplaceAll(e.text, "$", e.anchor))
	}
	files["runtime/replay.go"] = runtimeSource
	files["internal/runtime/maps/replay.go"] = mapsSource
	return files, nil
}

// writeOverlay writes the patched files to dir, and returns the argument for go's flag -overlay.
func (t toolchain) writeOverlay(dir string) (string, error) {
	files, err := t.patch()
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for name, source := range files {
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "_"))
		if err := os.WriteFile(path, []byte(source), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(t.GOROOT, "src", name)] = path
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o644)
}

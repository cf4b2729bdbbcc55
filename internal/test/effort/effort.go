// Package effort tells tests how much work to do. The environment variable RONDO_EFFORT selects the
// level, and docs/testing.md describes what each level runs.
//
// Prefer Pick, which scales a test down, to Require, which skips it: the race detector runs at the
// quick level, and does not see what that level skips.
package effort

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
)

// Level is an amount of work. Each level includes the ones below it.
type Level int

const (
	// Quick is the default. It runs a sample of the seeds, scripts and crash points.
	Quick Level = iota
	// Full runs all of them. CI runs it for every change.
	Full
	// Nightly adds the slowest seeds, the longest faults and the largest data sets.
	Nightly
)

const variable = "RONDO_EFFORT"

var names = [...]string{Quick: "quick", Full: "full", Nightly: "nightly"}

// String returns the value of RONDO_EFFORT that selects the level.
func (l Level) String() string {
	return names[l]
}

// Current returns the selected level. It panics if RONDO_EFFORT names no level, so that a typing
// error cannot pass for a full run. Use it only in messages: "make packages" does not repeat a test
// at a higher level for calling it.
//
// It reads the variable on every call, because the go command's test cache records only the
// variables that are read while tests are running.
func Current() Level {
	value := os.Getenv(variable)
	if value == "" {
		return Quick
	}
	for level, name := range names {
		if name == value {
			return Level(level)
		}
	}
	panic(fmt.Sprintf("%s=%s is not a level of effort: use quick, full or nightly", variable, value))
}

// AtLeast reports whether the selected level includes level.
func AtLeast(level Level) bool {
	return Current() >= level
}

// Pick returns quick at the quick level, and full at the higher ones.
func Pick[T any](quick, full T) T {
	if AtLeast(Full) {
		return full
	}
	return quick
}

// PickNightly returns nightly at the nightly level, and usual at the lower ones.
func PickNightly[T any](usual, nightly T) T {
	if AtLeast(Nightly) {
		return nightly
	}
	return usual
}

// Require skips the test unless the selected level includes level.
func Require(t testing.TB, level Level) {
	t.Helper()
	if !AtLeast(level) {
		t.Skipf("SKIPPED: runs with %s=%s", variable, level)
	}
}

// RapidChecks sets how many cases each property test of pgregory.net/rapid generates. Call it from
// TestMain before the flags are parsed, so that -rapid.checks still overrides it. It panics if the
// test binary does not include rapid. The test cache does not see what TestMain reads, so runs at
// another level need -count=1.
func RapidChecks(quick, full int) {
	if err := flag.Set("rapid.checks", strconv.Itoa(Pick(quick, full))); err != nil {
		panic(err)
	}
}

// Missing ends a system test that this machine cannot run, for the given reason. It skips the test,
// except where the variable CI is set: there the test fails, so that none is left out unnoticed.
func Missing(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("CI must run this test, but cannot: %s", reason)
	}
	t.Skipf("SKIPPED: %s", reason)
}

// RequireLinux skips the test on other systems. feature names what it needs from Linux.
func RequireLinux(t testing.TB, feature string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skipf("SKIPPED: needs Linux, for %s", feature)
	}
}

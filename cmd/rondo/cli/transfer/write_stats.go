package transfer

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// maxListedFailures is how many failed keys or lines a command prints.
const maxListedFailures = 20

// writeStats counts the keys of a restore or copy. Several keyWriters may share it.
type writeStats struct {
	written   atomic.Int64 // keys that were written, or would be in a dry run
	bytes     atomic.Int64 // size of their values
	unchanged atomic.Int64 // keys that already had the wanted versions
	skipped   atomic.Int64 // keys that had different values, without --overwrite
	expired   atomic.Int64 // keys whose versions have all expired, by this machine's clock

	attemptedWrite atomic.Bool // whether any write has been sent
	clockBehind    atomic.Bool // whether a restored revision was ahead of the cluster's clock

	mu       sync.Mutex // guards the following fields
	failed   int        // keys that could not be written
	failures []error    // the errors of the first maxListedFailures of them
}

// processedCount returns how many keys are finished, not counting expired ones.
func (st *writeStats) processedCount() int64 {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.written.Load() + st.unchanged.Load() + st.skipped.Load() + int64(st.failed)
}

// String summarizes the written and the unchanged keys.
func (st *writeStats) String() string {
	return fmt.Sprintf("%s (%s), %s already present", shell.Plural(st.written.Load(), "key"), shell.Bytes(st.bytes.Load()), shell.FormatCount(st.unchanged.Load()))
}

// abortError returns the error for a command that was interrupted or has failed with err, and tells
// the user how to continue a partial run. It returns nil if the command has run to its end.
func (st *writeStats) abortError(ctx context.Context, command string, err error) error {
	const next = "run the same command to continue: it writes only what is missing"
	switch {
	case ctx.Err() != nil:
		return shell.ErrorWithExitCode(shell.ExitFailure, shell.ErrInterrupted, next)
	case err != nil && st.attemptedWrite.Load():
		return shell.ErrorWithExitCode(shell.ExitCode(err), fmt.Errorf("%s: %w", command, err), next)
	}
	return err
}

// printFailures prints warnings and the failed keys, and returns an error if there are any of the
// latter. Call it after all writers have finished.
func (st *writeStats) printFailures(s *shell.Session) error {
	if st.clockBehind.Load() {
		s.Logf("warning: the clocks of this cluster are behind the revisions that were written. Correct them before you use locks: keys that were not written, such as released locks, get their revisions from the clock")
	}
	if expired := st.expired.Load(); expired > 0 {
		s.Logf("skipped %s: expired, by the clock of this machine", shell.Plural(expired, "key"))
	}
	if st.failed == 0 {
		return nil
	}

	for _, err := range st.failures {
		s.Logf("%v", err)
	}
	if more := st.failed - len(st.failures); more > 0 {
		s.Logf("… and %s more", shell.FormatCount(more))
	}
	return shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("%s could not be written", shell.Plural(st.failed, "key")), "")
}

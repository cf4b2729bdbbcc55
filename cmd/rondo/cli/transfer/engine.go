package transfer

import (
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// commandTerms make the advice of operations refer to commands and flags.
var commandTerms = bulk.Terms{
	Repeat:        "run the same command",
	Status:        "rondo status",
	ListBackups:   "rondo backup list",
	RestoreBackup: "rondo restore",
	DeleteBackup:  "rondo backup delete",
	ReleaseBackup: "rondo backup keep --release",
	ForceBackup:   "--force",
	Force:         "--force",
	AddUser:       "rondo user add",
	AddBackupUser: "rondo user add backup --read '*'",
	GrantAdmin:    "rondo user set NAME --admin",
	SalvageBucket: `"rondo export BUCKET FILE --salvage"`,
	ExcludeBucket: `"rondo buckets set BUCKET --backup=false"`,
	WeakerBackup:  "back up",
	EncryptTo:     "--encrypt-to",
	Identity:      "--identity",
	SelectBackup:  "--at",
	BackUpUsers:   "--users",
	Users:         "--users",
	SkipUsers:     "--skip-users",
	OldSecret:     `"rondo restore --old-secret-file FILE"`,
	Bucket:        "--bucket",
	As:            "--as",
	Prefix:        "--prefix",
	Key:           "--key",
	ChangedSince:  "--changed-since",
	ChangedUntil:  "--changed-until",
	Since:         "--since",
	Until:         "--until",
	Overwrite:     "--overwrite",
	NoExpiry:      "--no-expiry",
	KeepSettings:  "--keep-settings",
	LocalReads:    "--consistency local",
	Salvage:       "--salvage",
	NewestSibling: "--siblings newest",
	Duplicates:    "--duplicates ",
	MoreTempSpace: "set TMPDIR to a writable directory with more free space",
	Input:         input.Terms{Format: "--format", KeyField: "--key-field", NumberField: "--number-field", JSONField: "--json-field"},
}

// newEngine returns an engine that prints its messages to standard error. c may be nil if no node will
// be contacted.
func newEngine(s *shell.Session, c *client.Client) bulk.Engine {
	return bulk.Engine{
		Client: c,
		Terms:  commandTerms,
		Warn:   func(message string) { s.Logf("warning: %s", message) },
		Note:   func(message string) { s.Logf("note: %s", message) },
	}
}

// commandError gives the error of an operation, which may be nil, its exit code and its advice.
func commandError(err error) error {
	failure, ok := errors.AsType[*bulk.Error](err)
	if !ok {
		return err
	}
	switch failure.Kind {
	case bulk.Invalid:
		return shell.UsageError(err)
	case bulk.NotFound:
		return shell.ErrorWithExitCode(shell.ExitNotFound, err, failure.Advice)
	}
	return shell.ErrorWithExitCode(shell.ExitCode(err), err, failure.Advice)
}

// describeWrites summarizes the written and the unchanged keys of a restore or copy.
func describeWrites(keys bulk.WriteCounts) string {
	return fmt.Sprintf("%s (%s), %s already present", shell.Plural(keys.Written, "key"), shell.Bytes(keys.Bytes), shell.FormatCount(keys.Unchanged))
}

// printOmissions prints what a restore or copy has left out.
func printOmissions(s *shell.Session, keys bulk.WriteCounts, failures []error) {
	if keys.Expired > 0 {
		s.Logf("skipped %s: expired, by the clock of this machine", shell.Plural(keys.Expired, "key"))
	}
	for _, err := range failures {
		s.Logf("%v", err)
	}
	if more := keys.Failed - bulk.MaxListedFailures; more > 0 {
		s.Logf("… and %s more", shell.FormatCount(more))
	}
}

// rateText formats how many items per second have been processed since began.
func rateText(count int64, began time.Time) string {
	return shell.FormatCount(int64(shell.RatePerSecond(count, began)))
}

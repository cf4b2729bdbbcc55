package shell

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Exit codes of the client commands. Scripts depend on them; see "rondo --help".
const (
	ExitOK                 = 0
	ExitFailure            = 1 // any error without a more specific code
	ExitUsage              = 2 // invalid command line or arguments
	ExitNotFound           = 3 // the key, bucket or backup does not exist
	ExitUnavailable        = 4 // the cluster is unreachable or unavailable, or the request timed out
	ExitPreconditionFailed = 5 // the condition of a write was not met
)

// exitError ends a command with a specific exit code.
type exitError struct {
	code      int
	err       error  // nil if the command has already reported the failure
	next      string // suggestion for the user; may be empty
	showUsage bool   // suggest the command's usage instead of next
}

func (e exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e exitError) Unwrap() error { return e.err }

// UsageError marks err as caused by an invalid command line.
func UsageError(err error) error { return exitError{code: ExitUsage, err: err, showUsage: true} }

// ErrorWithExitCode returns an error that ends the command with the given exit code. next suggests
// what the user can do; if it is empty, the suggestion is derived from err.
func ErrorWithExitCode(code int, err error, next string) error {
	return exitError{code: code, err: err, next: next}
}

// IncompleteError ends a command that has printed a partial result because nodes did not respond. missing
// says what it lacks.
func IncompleteError(missing string) error {
	return ErrorWithExitCode(ExitUnavailable, errors.New("the result is incomplete: "+missing), "rondo status shows which nodes are down or recovering")
}

// SilentExitError returns an error that ends the command with the given exit code and prints
// nothing. Use it when the command's output already explains the failure.
func SilentExitError(code int) error { return exitError{code: code} }

// ExitCode returns the exit code for a non-nil error.
func ExitCode(err error) int {
	var exit exitError
	if errors.As(err, &exit) {
		return exit.code
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return ExitUnavailable
	}
	var problem *client.Error
	if !errors.As(err, &problem) {
		return ExitFailure
	}

	switch problem.Code {
	case api.CodeInvalidArgument:
		return ExitUsage
	case api.CodeKeyNotFound, api.CodeBackupNotFound, api.CodeJobNotFound:
		return ExitNotFound
	case api.CodePreconditionFailed, api.CodeOutOfBounds:
		return ExitPreconditionFailed
	}
	// Status 0 means that there was no response. 502 comes from a proxy.
	if problem.Status == 0 || problem.Status >= http.StatusBadGateway {
		return ExitUnavailable
	}
	return ExitFailure
}

// PrintError prints an error and a suggestion to standard error. With -o json, it also prints the
// node's problem document to standard output.
func (s *Session) PrintError(cmd *cobra.Command, err error) {
	var exit exitError
	if errors.As(err, &exit) && exit.err == nil {
		return
	}

	var problem *client.Error
	hasProblemDocument := errors.As(err, &problem) && problem.Code != "" && problem.Raw != nil
	if s.JSON && hasProblemDocument {
		_ = s.PrintResult(problem, "") // the exit code already reports a failure
	}
	s.Logf("error: %s", strings.ReplaceAll(err.Error(), "\n", "\n       "))
	if next := adviceForError(cmd, err); next != "" {
		s.Logf("next:  %s", next)
	}
}

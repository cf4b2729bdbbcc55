package shell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/rondodb/rondo/client"
)

// Session is the environment of one command: its streams, its variables and the global flags. Use a
// Session for only one command line.
type Session struct {
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer

	// Env looks up an environment variable, like os.LookupEnv.
	Env func(name string) (value string, isSet bool)

	// MisspelledVariables describes variables whose names are close to those of real ones. The
	// session warns about them when it first needs credentials.
	MisspelledVariables []string

	// The values of the shared flags. They are valid once the command runs.
	Credentials
	Nodes   []string      // --node; use NodeList, which applies the defaults
	Timeout time.Duration // --timeout; 0 = the node's default
	All     bool          // --all: query every member
	Output  string        // --output; "" = not set
	JSON    bool          // whether Output is "json"

	// Hooks for tests and simulations. Their zero values select the normal behavior.
	PollInterval     time.Duration         // replaces defaultPollInterval
	TerminalOverride func(stream any) bool // replaces IsTerminal
	DialContext      func(ctx context.Context, network, address string) (net.Conn, error)

	nodeResponded bool      // whether any call in Poll has succeeded yet
	liveText      *LiveText // the text that is currently redrawn in place, or nil

	credentialsOnce   sync.Once // sets the next two fields
	credentialsConfig client.Config
	credentialsErr    error
}

// StdinWithPrompt returns standard input. If that is a terminal, it first prompts for what is
// expected.
func (s *Session) StdinWithPrompt(what string) io.Reader {
	if s.isTerminal(s.Stdin) {
		s.Logf("reading %s from the terminal; press Ctrl-D to finish", what)
	}
	return s.Stdin
}

// IsInteractive reports whether standard output is a terminal, as opposed to a script or a file.
func (s *Session) IsInteractive() bool { return s.isTerminal(s.Stdout) }

// Print writes text to standard output: unchanged for a pipe or a file, and after Escape for a terminal.
func (s *Session) Print(text string) error {
	if s.IsInteractive() {
		text = Escape(text)
	}
	if _, err := io.WriteString(s.Stdout, text); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}

// PrintText writes text to standard output after formatting it with AlignAndWrap.
func (s *Session) PrintText(text string) error {
	return s.Print(AlignAndWrap(text, TerminalWidth(s.Stdout)))
}

// Logf writes one line to standard error, after Escape. It ignores write errors. While progress is shown,
// it is safe for concurrent use.
func (s *Session) Logf(format string, args ...any) {
	line := Escape(fmt.Sprintf(format+"\n", args...))
	if s.liveText != nil {
		s.liveText.printBelow(s.Stderr, line) // otherwise the next redraw would erase this line
		return
	}
	_, _ = io.WriteString(s.Stderr, line)
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// isTerminal is IsTerminal, unless a test overrides it.
func (s *Session) isTerminal(stream any) bool {
	if s.TerminalOverride != nil {
		return s.TerminalOverride(stream)
	}
	return IsTerminal(stream)
}

// TerminalWidth returns the width of a terminal in characters, or 0 if w is not a terminal.
func TerminalWidth(w io.Writer) int {
	file, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(file.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// ErrInterrupted is returned by long-running commands after Ctrl-C or SIGTERM.
var ErrInterrupted = errors.New("interrupted")

// CancelOnInterrupt returns a context that is cancelled by Ctrl-C or SIGTERM, so that a long-running
// command can clean up. A second signal terminates the process. A timeout of 0 means none. The
// caller must call the returned function.
func CancelOnInterrupt(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, stopSignals := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stopSignals)
	if timeout == 0 {
		return ctx, stopSignals
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	return ctx, func() {
		cancel()
		stopSignals()
	}
}

// RequireTerminal fails if there is no terminal on which to ask for confirmation.
func (s *Session) RequireTerminal(cmd *cobra.Command) error {
	if s.isTerminal(s.Stdin) && s.isTerminal(s.Stdout) {
		return nil
	}
	err := errors.New("nothing was changed: cannot ask for confirmation without a terminal")
	return ErrorWithExitCode(ExitUsage, err, "to skip the confirmation: "+cmd.CommandPath()+" --yes …")
}

// Confirm asks a yes-or-no question. It returns nil only if the user answers yes.
func (s *Session) Confirm(cmd *cobra.Command, question string) error {
	if err := s.RequireTerminal(cmd); err != nil {
		return err
	}

	_, _ = fmt.Fprintf(s.Stderr, "%s [y/N] ", Escape(question))
	answer, err := bufio.NewReader(s.Stdin).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read confirmation: %w", err)
	}
	answer = strings.ToLower(strings.TrimSpace(answer))
	if answer != "y" && answer != "yes" {
		return ErrorWithExitCode(ExitFailure, errors.New("nothing was changed: not confirmed"), "")
	}
	return nil
}

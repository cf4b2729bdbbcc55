package shell

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// How often progress is updated.
const (
	redrawInterval       = 250 * time.Millisecond // on a terminal
	ProgressLineInterval = 5 * time.Second        // on other streams, where each update is a new line
)

// LiveText displays changing text, such as progress. On a terminal, it redraws the text in place.
// On other streams, it appends a line for each change. It is safe for concurrent use.
type LiveText struct {
	w           io.Writer
	terminal    bool          // whether w is a terminal
	width       func() int    // returns the current width of the terminal; 0 = unknown
	minInterval time.Duration // minimum time between two lines if w is not a terminal

	mu         sync.Mutex // guards the following fields and writes to w
	drawnLines int        // terminal lines that the next redraw erases
	lastLine   string     // last line written if w is not a terminal
	lastLineAt time.Time
}

// NewLiveText returns a LiveText on w that never erases the messages of s.Logf.
func (s *Session) NewLiveText(w io.Writer) *LiveText {
	s.liveText = NewLiveText(w, s.isTerminal(w), 0)
	return s.liveText
}

// NewLiveText returns a LiveText that is independent of any session. If w is not a terminal, it
// writes at most one line per minInterval.
func NewLiveText(w io.Writer, terminal bool, minInterval time.Duration) *LiveText {
	return &LiveText{
		w:           w,
		terminal:    terminal,
		width:       func() int { return TerminalWidth(w) },
		minInterval: minInterval,
		lastLineAt:  time.Now(),
	}
}

// PrintAbove writes text that stays on the screen. The next Draw appears below it.
func (l *LiveText) PrintAbove(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text = Escape(text)
	if l.terminal {
		text = l.redrawSequence(text)
	}
	l.drawnLines = 0
	_, _ = io.WriteString(l.w, text) // progress output is best effort
}

// Draw replaces the previous text on a terminal. On other streams it writes line instead, unless
// that is unchanged or the previous line is too recent.
func (l *LiveText) Draw(text, line string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	output := Escape(line)
	switch {
	case l.terminal:
		output = l.redrawSequence(text)
	case line == l.lastLine || time.Since(l.lastLineAt) < l.minInterval:
		return nil
	default:
		l.lastLine = line
		l.lastLineAt = time.Now()
	}
	if _, err := io.WriteString(l.w, output); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}

// Clear erases the text from a terminal.
func (l *LiveText) Clear() {
	_ = l.Draw("", "") // progress output is best effort
}

// printBelow leaves the current text on the screen, and writes a message to w, which may be the same
// stream or terminal. The next Draw appears below both.
func (l *LiveText) printBelow(w io.Writer, message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drawnLines = 0
	_, _ = io.WriteString(w, message) // there is nowhere to report the error
}

// redrawSequence returns the terminal output that erases the previous text and prints the new one.
// It wraps prose and truncates table rows to the terminal's width, because a line that the terminal
// wraps itself would make drawnLines wrong. The caller must hold l.mu.
func (l *LiveText) redrawSequence(text string) string {
	var out strings.Builder
	if l.drawnLines > 0 {
		fmt.Fprintf(&out, "\x1b[%dA\x1b[J", l.drawnLines) // move the cursor up, and erase below it
	}

	l.drawnLines = 0
	width := l.width() - 1
	for line := range strings.Lines(AlignAndWrap(text, width)) {
		runes := []rune(strings.TrimSuffix(line, "\n"))
		if width > 0 && len(runes) > width {
			runes = append(runes[:width-1], '…')
		}
		out.WriteString(string(runes) + "\n")
		l.drawnLines++
	}
	return out.String()
}

// StartProgress periodically shows the result of status on standard error, until stop is called.
// status is called from another goroutine.
func (s *Session) StartProgress(status func() string) (stop func()) {
	live := NewLiveText(s.Stderr, s.isTerminal(s.Stderr), ProgressLineInterval)
	s.liveText = live

	ctx, cancel := context.WithCancel(context.Background())
	var drawer sync.WaitGroup
	drawer.Go(func() {
		ticker := time.NewTicker(redrawInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				line := status() + "\n"
				_ = live.Draw(line, line) // progress output is best effort
			}
		}
	})
	return func() {
		cancel()
		drawer.Wait()
		live.Clear()
	}
}

// RatePerSecond returns count divided by the seconds since start, or 0 during the first millisecond.
func RatePerSecond(count int64, start time.Time) float64 {
	elapsed := time.Since(start)
	if elapsed <= time.Millisecond {
		return 0
	}
	return float64(count) / elapsed.Seconds()
}

package logqueue

import (
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func textFormat(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) }

// stalledLog blocks all writes until resume is closed.
type stalledLog struct {
	resume chan struct{}
	text   strings.Builder
}

func (l *stalledLog) Write(line []byte) (int, error) {
	<-l.resume
	return l.text.Write(line)
}

func TestFullQueueDropsByPriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &stalledLog{resume: make(chan struct{})}
		q := New(out, textFormat)
		logger := q.Logger().With("padding", strings.Repeat("x", 1<<20))
		for range 5 {
			logger.InfoContext(WithPriority(t.Context(), Low), "low")
		}
		for range 5 {
			logger.Info("normal")
		}
		for range 5 {
			logger.InfoContext(WithPriority(t.Context(), High), "high")
		}
		if got := q.Dropped(); got != 11 {
			t.Errorf("got %d dropped lines, want 11", got)
		}

		close(out.resume)
		time.Sleep(3 * dropReportInterval)
		logger.Info("last")
		q.Close()
		for text, want := range map[string]int{"msg=low": 2, "msg=normal": 1, "msg=high": 1, "dropped=11": 1, "msg=last": 1} {
			if got := strings.Count(out.text.String(), text); got != want {
				t.Errorf("got %d lines with %s, want %d", got, text, want)
			}
		}
	})
}

func TestCloseGivesUpOnAStalledLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &stalledLog{resume: make(chan struct{})}
		defer close(out.resume)
		q := New(out, textFormat)
		q.Logger().Info("line")
		start := time.Now()
		q.Close()
		if got := time.Since(start); got != closeTimeout {
			t.Errorf("Close took %v, want %v", got, closeTimeout)
		}
	})
}

type brokenLog struct{}

func (brokenLog) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

func TestWriteErrorsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(brokenLog{}, textFormat)
		q.Logger().Info("line")
		q.Close()
		if got := q.WriteErrors(); got != 1 {
			t.Errorf("got %d write errors, want 1", got)
		}
	})
}

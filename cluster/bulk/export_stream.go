package bulk

import "io"

// lineEnd is the length of the end of a line, "}\n". Without it, the line is not valid JSON.
const lineEnd = 2

// ExportStream passes an export to a pipe or a connection, whose reader cannot tell a writer that has
// finished from one that was killed. No write but the last ends with a complete line, so a writer that
// dies between two writes leaves a broken line, which an import rejects.
type ExportStream struct {
	out      io.Writer
	maxWrite int
	pending  []byte // what has been held back
}

// NewExportStream returns a stream that writes at most maxWrite bytes at a time. The caller must call End.
func NewExportStream(out io.Writer, maxWrite int) *ExportStream {
	return &ExportStream{out: out, maxWrite: maxWrite}
}

// Write implements io.Writer. It holds back the last few bytes.
func (s *ExportStream) Write(data []byte) (int, error) {
	for done := 0; done < len(data); {
		n := min(len(data)-done, s.maxWrite-len(s.pending))
		s.pending = append(s.pending, data[done:done+n]...)
		if err := s.writeUnfinished(); err != nil {
			return done, err
		}
		done += n
	}
	return len(data), nil
}

// writeUnfinished writes the pending bytes, up to a place inside a line.
func (s *ExportStream) writeUnfinished() error {
	cut := len(s.pending) - lineEnd
	if cut > 0 && s.pending[cut-1] == '\n' {
		cut--
	}
	if cut > 0 && s.pending[cut] == '\n' {
		cut--
	}
	if cut <= 0 {
		return nil
	}
	_, err := s.out.Write(s.pending[:cut])
	s.pending = append(s.pending[:0], s.pending[cut:]...)
	return err
}

// End completes the last line. errorLine follows it in the same write, and is nil if the export is complete.
func (s *ExportStream) End(errorLine []byte) error {
	rest := append(s.pending, errorLine...)
	if len(rest) == 0 {
		return nil
	}
	_, err := s.out.Write(rest)
	return err
}

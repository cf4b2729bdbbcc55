package bulk

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
)

// Source is one file of an import. Reads should fail once the context of Import.Run has ended.
type Source struct {
	io.Reader
	Name    string // for messages; may be empty
	Format  input.Format
	Records int64 // how many it must have, according to a manifest; 0 = unknown
}

// Sources returns the next file of an import, or io.EOF after the last. The previous one is no longer read.
type Sources func() (Source, error)

// OneSource returns the sources of an import of one file.
func OneSource(source Source) Sources {
	var err error
	return func() (Source, error) {
		defer func() { err = io.EOF }()
		return source, err
	}
}

// position is the index of a source, followed by lineBits of a line number in it.
type position uint64

const lineBits = 40

func (p position) source() int { return int(p >> lineBits) }
func (p position) line() int64 { return int64(p & (1<<lineBits - 1)) }

// describeLine names a line of a file, whose name may be empty.
func describeLine(file string, line int64) string {
	if file == "" {
		return fmt.Sprintf("line %d", line)
	}
	return fmt.Sprintf("%s: line %d", file, line)
}

// sourceReader reads the records of all sources in turn. It must be used by one goroutine.
type sourceReader struct {
	sources       Sources
	options       input.Options
	names         []string      // of the sources so far
	reader        *input.Reader // of the last of them; nil if that has ended
	wanted, found int64         // its Source.Records, and its records so far

	endedLines, endedBlank int64 // of the sources that have ended
}

// counts returns how many lines have been read, and how many of them were blank.
func (r *sourceReader) counts() (lines, blank int64) {
	if r.reader == nil {
		return r.endedLines, r.endedBlank
	}
	return r.endedLines + r.reader.Line(), r.endedBlank + r.reader.Blank()
}

// next returns the next record, which may be invalid, or io.EOF. memory is as for input.Reader.Next.
func (r *sourceReader) next(ctx context.Context, memory *budget.Grant) (record, error) {
	for {
		if r.reader == nil {
			source, err := r.sources()
			if err != nil {
				return record{}, err
			}
			r.names = append(r.names, source.Name)
			r.options.Format = source.Format
			r.wanted = source.Records
			r.found = 0
			r.reader, err = input.NewReader(source.Reader, r.options)
			if err != nil {
				return record{}, r.explain(err)
			}
		}

		parsed, err := r.reader.Next(ctx, memory)
		if err == io.EOF && r.wanted > 0 && r.found != r.wanted {
			return record{}, fmt.Errorf("%s has %s, but its manifest says %s: download it again", r.names[len(r.names)-1], humanize.Plural(r.found, "record"), humanize.Count(r.wanted))
		}
		if err == io.EOF {
			r.endedLines, r.endedBlank = r.counts()
			r.reader = nil
			continue
		}
		rec := record{Record: parsed, file: r.names[len(r.names)-1], memory: memory}
		if failure, ok := errors.AsType[*input.RecordError](err); ok {
			rec.Line = failure.Line
			rec.fault = failure.Err
		} else if err != nil {
			return record{}, r.explain(err)
		}
		r.found++
		rec.at = position(len(r.names)-1)<<lineBits | position(rec.Line)
		return rec, nil
	}
}

// explain adds the name of the current source to an error that ends its reading.
func (r *sourceReader) explain(err error) error {
	isInvalid := errors.As(err, new(*input.InvalidError))
	switch {
	case isInvalid:
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the input is truncated: get the complete file, and import it again")
	case r.reader != nil:
		err = fmt.Errorf("read input after line %d: %w", r.reader.Line(), err)
	}
	if name := r.names[len(r.names)-1]; name != "" {
		err = fmt.Errorf("%s: %w", name, err)
	}
	if isInvalid {
		return invalid(err)
	}
	return err
}

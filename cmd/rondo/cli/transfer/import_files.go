package transfer

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// importFiles opens the files of an import in turn, and counts the bytes that are read from them.
type importFiles struct {
	format  input.Format // --format; "" = by the name
	waiting []importFile
	size    int64    // of all files in bytes; 0 = unknown
	exports []string // the directories of the exports of DynamoDB among them

	file    *os.File  // the current one; nil for standard input
	current io.Reader // reads it
	read    atomic.Int64
}

type importFile struct {
	path     string // "-" is standard input
	format   input.Format
	records  int64 // as in bulk.Source
	isStream bool  // a pipe or a terminal
}

// find checks that all files exist, so that a mistyped name stops the import before it writes.
func (f *importFiles) find(paths []string) error {
	if len(paths) == 0 {
		paths = []string{"-"}
	}
	for _, path := range paths {
		if err := f.add(path); err != nil {
			return err
		}
	}
	for _, file := range f.waiting {
		if file.isStream {
			f.size = 0
		}
	}
	return nil
}

func (f *importFiles) add(path string) error {
	file := importFile{path: path, format: cmp.Or(f.format, input.ChooseFormat(path, "")), isStream: true}
	if path != "-" {
		info, err := os.Stat(path)
		if err != nil {
			return fmt.Errorf("open input: %w", err)
		}
		if info.IsDir() {
			return f.addDynamoDBExport(path)
		}
		if isDynamoDBManifest(path) {
			return f.addDynamoDBExport(filepath.Dir(path))
		}
		file.isStream = !info.Mode().IsRegular()
		f.size += info.Size()
	}
	f.waiting = append(f.waiting, file)
	return nil
}

// next implements bulk.Sources.
func (f *importFiles) next(ctx context.Context, s *shell.Session) (bulk.Source, error) {
	f.close()
	if len(f.waiting) == 0 {
		return bulk.Source{}, io.EOF
	}
	next := f.waiting[0]
	f.waiting = f.waiting[1:]
	source := bulk.Source{Reader: f, Format: next.format, Records: next.records}
	if next.path == "-" {
		f.current = s.StdinWithPrompt("the lines")
	} else {
		file, err := os.Open(next.path)
		if err != nil {
			return bulk.Source{}, shell.UsageError(fmt.Errorf("open input: %w", err))
		}
		f.file = file
		f.current = file
		source.Name = next.path
	}
	if next.isStream {
		f.current = newCancelableReader(ctx, f.current)
	}
	return source, nil
}

// Read reads the current file.
func (f *importFiles) Read(buf []byte) (int, error) {
	n, err := f.current.Read(buf)
	f.read.Add(int64(n))
	return n, err
}

func (f *importFiles) close() {
	if f.file != nil {
		_ = f.file.Close() // it was only read
		f.file = nil
	}
}

// newCancelableReader wraps a stream so that reads fail when ctx ends. A read from a terminal or a
// pipe cannot be cancelled, so the goroutine that performs it may live until the process exits.
func newCancelableReader(ctx context.Context, stream io.Reader) io.Reader {
	reader, writer := io.Pipe()
	go func() {
		_, err := io.Copy(writer, stream)
		writer.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() { reader.CloseWithError(bulk.ErrInterrupted) })
	return reader
}

package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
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
	size    int64 // of all files in bytes; 0 = unknown

	file    *os.File  // the current one; nil for standard input
	current io.Reader // reads it
	read    atomic.Int64
}

type importFile struct {
	path     string // "-" is standard input
	format   input.Format
	isStream bool // a pipe or a terminal
}

// find checks that all files exist, so that a mistyped name stops the import before it writes.
func (f *importFiles) find(paths []string) error {
	if len(paths) == 0 {
		paths = []string{"-"}
	}
	for _, path := range paths {
		if err := f.add(path, input.ChooseFormat(path, "")); err != nil {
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

func (f *importFiles) add(path string, format input.Format) error {
	file := importFile{path: path, format: cmp.Or(f.format, format), isStream: true}
	if path != "-" {
		info, err := os.Stat(path)
		if err != nil {
			return fmt.Errorf("open input: %w", err)
		}
		if info.IsDir() {
			return f.addDynamoDBExport(path)
		}
		file.isStream = !info.Mode().IsRegular()
		f.size += info.Size()
	}
	f.waiting = append(f.waiting, file)
	return nil
}

// addDynamoDBExport adds the data files that the manifest of an export lists, so that none can be missing.
func (f *importFiles) addDynamoDBExport(dir string) error {
	manifest, err := os.Open(filepath.Join(dir, "manifest-files.json"))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s is a directory: name its files, or the directory of an export of DynamoDB that has manifest-files.json", dir)
	}
	if err != nil {
		return err
	}
	defer manifest.Close()
	decoder := json.NewDecoder(manifest)
	for files := 0; ; files++ {
		var entry struct {
			Key string `json:"dataFileS3Key"`
		}
		err := decoder.Decode(&entry)
		if err == io.EOF && files > 0 {
			return nil
		}
		if err != nil || entry.Key == "" {
			return fmt.Errorf("%s is not a list of data files: download it again, or name the files in %s", manifest.Name(), filepath.Join(dir, "data"))
		}
		// Rooting the name keeps ".." from leading back to this directory.
		if err := f.add(filepath.Join(dir, "data", path.Base(path.Clean("/"+entry.Key))), input.DynamoDB); err != nil {
			return err
		}
	}
}

// next implements bulk.Sources.
func (f *importFiles) next(ctx context.Context, s *shell.Session) (bulk.Source, error) {
	f.close()
	if len(f.waiting) == 0 {
		return bulk.Source{}, io.EOF
	}
	next := f.waiting[0]
	f.waiting = f.waiting[1:]
	source := bulk.Source{Reader: f, Format: next.format}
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

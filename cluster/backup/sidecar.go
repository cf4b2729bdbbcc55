package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// Sidecar refers to metadata that the next backup reads, and that a restore does not need.
type Sidecar struct {
	Base File `json:"base"`

	// Delta, unless it is nil, is the current content, compressed with that of Base as the dictionary.
	Delta *File `json:"delta,omitempty"`
}

// sidecarDeltaRatio is how many times smaller than its base a delta must be.
const sidecarDeltaRatio = 8

// files returns the files of a sidecar, which may be nil.
func (s *Sidecar) files() []File {
	switch {
	case s == nil:
		return nil
	case s.Delta == nil:
		return []File{s.Base}
	}
	return []File{s.Base, *s.Delta}
}

// readSidecar returns the content of a sidecar, and that of its base file. The error is a *FileError if
// a file is damaged, or was written for other recipients.
func (w *Writer) readSidecar(ctx context.Context, s *Sidecar) (content, base []byte, err error) {
	base, err = w.readSidecarFile(ctx, s.Base, w.codec.Decoder)
	if err != nil || s.Delta == nil {
		return base, base, err
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderDictRaw(1, base), zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		return nil, nil, fmt.Errorf("create decompressor: %w", err)
	}
	defer decoder.Close()
	content, err = w.readSidecarFile(ctx, *s.Delta, decoder)
	return content, base, err
}

func (w *Writer) readSidecarFile(ctx context.Context, file File, decoder *zstd.Decoder) ([]byte, error) {
	sealed, err := readVerified(ctx, w.store, file)
	if err != nil {
		return nil, err
	}
	compressed, err := w.recipients.unseal(sealed)
	if err != nil {
		return nil, &FileError{File: file.path(), Err: err}
	}
	return decompress(ctx, decoder, file, compressed)
}

// writeSidecar stores content, and reuses what it can of previous, which may be nil.
func (w *Writer) writeSidecar(ctx context.Context, previous *Sidecar, content []byte) (*Sidecar, error) {
	if previous != nil && w.hasFiles(previous.files()) && w.areYounger(previous.files(), maxBaseAge) {
		updated, err := w.tryUpdateSidecar(ctx, previous, content)
		if updated != nil || err != nil {
			return updated, err
		}
	}
	base, err := w.putSidecarFile(ctx, w.codec.EncodeAll(content, nil))
	return &Sidecar{Base: base}, err
}

// tryUpdateSidecar returns nil if the content needs a new base file.
func (w *Writer) tryUpdateSidecar(ctx context.Context, previous *Sidecar, content []byte) (*Sidecar, error) {
	old, base, err := w.readSidecar(ctx, previous)
	switch {
	case errors.As(err, new(*FileError)):
		return nil, nil
	case err != nil:
		return nil, err
	case bytes.Equal(old, content):
		return previous, nil
	}

	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(rangeWindow), zstd.WithEncoderDictRaw(1, base))
	if err != nil {
		return nil, fmt.Errorf("create compressor: %w", err)
	}
	compressed := encoder.EncodeAll(content, nil)
	if int64(len(compressed))*sidecarDeltaRatio > previous.Base.Size {
		return nil, nil
	}
	delta, err := w.putSidecarFile(ctx, compressed)
	return &Sidecar{Base: previous.Base, Delta: &delta}, err
}

func (w *Writer) putSidecarFile(ctx context.Context, compressed []byte) (File, error) {
	sealed := w.recipients.seal(w.appendNonce(compressed))
	return w.putFile(ctx, newFile(sealed), sealed)
}

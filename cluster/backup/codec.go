package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/budget"
)

// codec compresses and decompresses whole files. It is safe for concurrent use.
type codec struct {
	*zstd.Encoder
	*zstd.Decoder
	identities Identities // private keys for reading encrypted files
}

// rangeWindow is the size of the compression window, which covers an average range.
const rangeWindow = 1 << rangeBits

func newCodec(identities Identities) (codec, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(concurrency), zstd.WithWindowSize(rangeWindow))
	if err != nil {
		return codec{}, fmt.Errorf("create compressor: %w", err)
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(concurrency), zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		return codec{}, fmt.Errorf("create decompressor: %w", err)
	}
	return codec{Encoder: encoder, Decoder: decoder, identities: identities}, nil
}

// compress compresses text into a buffer that need not grow, even for appendNonce.
func (c codec) compress(text []byte) []byte {
	const trailer = 16
	return c.EncodeAll(text, make([]byte, 0, c.MaxEncodedSize(len(text))+trailer))
}

// decompress decompresses the content of a file. It first adds the size that the file declares to the
// reservation of ctx. The decoder must have zstd.WithDecodeAllCapLimit, to refuse more than that.
func decompress(ctx context.Context, decoder *zstd.Decoder, file File, compressed []byte) ([]byte, error) {
	const undeclaredSize = 1 << 10 // the encoder omits the size of a tiny text
	var header zstd.Header
	if err := header.Decode(compressed); err != nil {
		return nil, &FileError{File: file.path(), Err: err}
	}
	if header.FrameContentSize > maxFileText {
		return nil, &FileError{File: file.path(), Err: zstd.ErrDecoderSizeExceeded}
	}
	size := int64(header.FrameContentSize) + undeclaredSize
	if err := budget.GrantOf(ctx).Add(ctx, textCopies*size); err != nil {
		return nil, err
	}
	text, err := decoder.DecodeAll(compressed, make([]byte, 0, size))
	if err != nil {
		return nil, &FileError{File: file.path(), Err: err}
	}
	return text, nil
}

// decodeFile reads, verifies, decrypts and decompresses a data file. It adds the memory for each step to
// the grant of ctx beforehand.
func (c codec) decodeFile(ctx context.Context, s store.Store, file File) ([]byte, error) {
	const fileCopies = 2 // as read, and as decrypted
	if err := budget.GrantOf(ctx).Add(ctx, fileCopies*file.Size); err != nil {
		return nil, err
	}
	compressed, err := readVerified(ctx, s, file)
	if err != nil {
		return nil, err
	}
	if file.Encrypted {
		compressed, err = c.identities.decrypt(file, compressed)
		if err != nil {
			return nil, err
		}
	}
	return decompress(ctx, c.Decoder, file, compressed)
}

// readLines reads the lines of a base file or a delta.
func (c codec) readLines(ctx context.Context, s store.Store, file File) (lineSet, error) {
	text, err := c.decodeFile(ctx, s, file)
	if err != nil {
		return nil, err
	}
	count := int64(bytes.Count(text, []byte("\n")))
	if err := budget.GrantOf(ctx).Add(ctx, lineOverhead*count); err != nil {
		return nil, err
	}
	lines := lineSet{}
	for line := range bytes.Lines(text) {
		lines[lineKeyPrefix(line)] = line
	}
	return lines, nil
}

// readRange reads the base file of a range, applies its delta, and verifies the result.
func (c codec) readRange(ctx context.Context, s store.Store, r *Range) (lineSet, error) {
	lines, err := c.readLines(ctx, s, r.File)
	if err != nil {
		return nil, err
	}
	if r.File.Encrypted {
		// An encrypted range has no delta, and only the writer knows the salt of its checksum.
		return lines, nil
	}

	if r.Changes != nil {
		delta, err := c.readLines(ctx, s, *r.Changes)
		if err != nil {
			return nil, err
		}
		lines.applyDelta(delta)
	}
	if lines.checksum() != r.Checksum {
		return nil, &FileError{File: r.File.path(), Err: errors.New("after applying its changes, the keys do not match the checksum in the manifest")}
	}
	return lines, nil
}

// readRemoved reads the bitmap of the removed lines of a range.
func (c codec) readRemoved(ctx context.Context, s store.Store, r *Range) (bitmap, error) {
	if r.Removed == nil {
		return nil, nil
	}
	return c.decodeFile(ctx, s, *r.Removed)
}

// FileError reports a file that cannot be used. It is either damaged, meaning that it is missing or
// differs from what was written, or unreadable.
type FileError struct {
	File string // its name in the store
	Err  error
}

func (e *FileError) Error() string {
	if e.IsUnreadable() {
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s is damaged: %v", e.File, e.Err)
}

// Unwrap returns the cause.
func (e *FileError) Unwrap() error { return e.Err }

// IsUnreadable reports whether the file could not be read at all, and so may still be intact.
func (e *FileError) IsUnreadable() bool { return errors.Is(e.Err, store.ErrUnreadable) }

var errMissing = errors.New("it is missing")

var errChecksum = errors.New("SHA-256 checksum mismatch")

// readFile reads the bytes of a file. It returns a *FileError if the file is missing or unreadable.
func readFile(ctx context.Context, s store.Store, path string) ([]byte, error) {
	content, err := s.Get(ctx, path)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return nil, &FileError{path, errMissing}
	case errors.Is(err, store.ErrUnreadable):
		return nil, &FileError{path, err}
	}
	return content, err
}

// readVerified reads the stored bytes of a data file, and compares their checksum with its name.
func readVerified(ctx context.Context, s store.Store, file File) ([]byte, error) {
	content, err := readFile(ctx, s, file.path())
	if err != nil {
		return nil, err
	}
	if checksum(content) != file.Name {
		return nil, &FileError{File: file.path(), Err: errChecksum}
	}
	return content, nil
}

// checksum returns the SHA-256 of b in hex.
func checksum(b []byte) string {
	digest := sha256.Sum256(b)
	return hex.EncodeToString(digest[:])
}

// applyDelta modifies lines according to a delta.
func (lines lineSet) applyDelta(delta lineSet) {
	for key, line := range delta {
		if isDeletion(line) {
			delete(lines, key)
		} else {
			lines[key] = line
		}
	}
}

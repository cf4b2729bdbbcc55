package backup

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// concurrency is how many files are processed at the same time.
	concurrency = 4

	// rangeBits is the binary logarithm of the average size of a range, in uncompressed bytes.
	rangeBits = 22

	// maxRangeFactor bounds the ranges that are long by chance. A range of that many times the average
	// size ends regardless of its last key.
	maxRangeFactor = 16

	// orphanGracePeriod is how much older than the newest manifest an unreferenced file must be to be
	// removed. A younger one may belong to a backup that is still running.
	orphanGracePeriod = 24 * time.Hour
)

// Writer writes one backup, and reuses the unchanged files of the previous one. Its methods must be
// called from one goroutine, but the counters may be read at any time.
type Writer struct {
	Keys         atomic.Int64 // keys added so far
	Bytes        atomic.Int64 // uncompressed size of their lines
	WrittenFiles atomic.Int64 // new files in the store
	WrittenBytes atomic.Int64 // size of those files

	store      store.Store
	codec      codec
	recipients Recipients
	rangeBits  int    // the constant of that name, except in tests
	backup     Backup // the manifest; Close fills in its ranges

	digests   *Digests   // nil unless SetDigests was called
	increment *increment // nil unless Inherit has succeeded

	previous       *Backup               // the newest intact backup, or nil
	previousRanges map[string]*Range     // reusable ranges of the previous backup, by Range.Bounds
	previousEnded  time.Time             // completion time of the newest manifest
	storedFiles    map[string]store.File // data files in the store, by path

	// The range that is being filled.
	lines       lineSet
	entries     map[string]indexEntry // of the lines whose sectors are known
	size        int                   // total length of lines
	firstBucket string                // bucket of its first key
	bucket      string                // current bucket
	startHash   uint64                // hash of the last key of the previous range

	// The ranges that have ended. Each belongs to its goroutine in uploads until that returns.
	ranges     []*Range
	uploads    *errgroup.Group
	uploadsCtx context.Context // ends with the first error of uploads as its cause
}

// ErrNeedsRecipients is returned by NewWriter for an unencrypted backup that would follow an
// encrypted one. A forgotten flag must not expose the data.
var ErrNeedsRecipients = errors.New("the last backup in this location is encrypted, and this one would not be")

// ErrEncryptionUnknown is returned by NewWriter for an unencrypted backup that would follow one
// that may have been encrypted.
var ErrEncryptionUnknown = errors.New("the newest manifest in this location is damaged, and its backup may be encrypted, while this one would not be")

// NewWriter starts a backup of a cluster that follows those in catalog, which must be the current
// catalog of the store. It fails if a manifest is unreadable.
func NewWriter(ctx context.Context, s store.Store, cluster string, catalog Catalog, recipients Recipients) (*Writer, error) {
	if err := catalog.CheckReadable(); err != nil {
		return nil, err
	}
	codec, err := newCodec(nil)
	if err != nil {
		return nil, err
	}
	w := &Writer{
		store:      s,
		codec:      codec,
		recipients: recipients,
		rangeBits:  rangeBits,
		backup: Backup{
			Format:    manifestFormat,
			Cluster:   cluster,
			Number:    1,
			Began:     time.Now().UTC(),
			Buckets:   map[string]api.Bucket{},
			Encrypted: recipients.Encrypts(),
		},
		previousRanges: map[string]*Range{},
		lines:          lineSet{},
		entries:        map[string]indexEntry{},
	}
	w.uploads, w.uploadsCtx = errgroup.WithContext(context.Background())
	w.uploads.SetLimit(concurrency)

	if err := w.listStoredFiles(ctx); err != nil {
		return nil, err
	}
	if len(catalog) == 0 {
		return w, nil
	}
	if err := w.continueFrom(catalog); err != nil {
		return nil, err
	}
	return w, nil
}

// continueFrom makes this backup the successor of those in a catalog, which must not be empty.
func (w *Writer) continueFrom(catalog Catalog) error {
	if !w.recipients.Encrypts() {
		if err := w.checkUnencrypted(catalog); err != nil {
			return err
		}
	}
	newest := catalog[len(catalog)-1]
	w.backup.Number = max(newest.Number, newest.fence.number) + 1
	w.previousEnded = newest.Ended

	previous := catalog.LastIntact()
	if previous == nil || newest.isLate() { // a stalled Prune may yet remove the files of a late backup
		return nil
	}
	w.previous = previous
	for i := range previous.Ranges {
		r := &previous.Ranges[i]
		if r.Bounds != "" && w.hasFiles(r.files()) { // an operator may have removed damaged files
			w.previousRanges[r.Bounds] = r
		}
	}
	return nil
}

// MarkMayMissWrites records that the keys are read from too few replicas. Call it before Close.
func (w *Writer) MarkMayMissWrites() { w.backup.MayMissWrites = true }

// MarkConsistent records that writes were paused while the keys were read. Call it before Close.
func (w *Writer) MarkConsistent() { w.backup.Consistent = true }

// MarkMaySplitTransactions records that transactions may have run meanwhile. Call it before Close.
func (w *Writer) MarkMaySplitTransactions() { w.backup.MaySplitTransactions = true }

// listStoredFiles sets w.storedFiles.
func (w *Writer) listStoredFiles(ctx context.Context) error {
	files, err := w.store.List(ctx, dataDir)
	if err != nil {
		return err
	}
	w.storedFiles = map[string]store.File{}
	for _, file := range files {
		if dataName.MatchString(file.Name) {
			w.storedFiles[file.Name] = file
		}
	}
	return nil
}

// checkUnencrypted fails unless the newest backup of a non-empty catalog is known to be
// unencrypted.
func (w *Writer) checkUnencrypted(catalog Catalog) error {
	lastIntact := catalog.LastIntact()
	if lastIntact != nil && lastIntact.Encrypted {
		return ErrNeedsRecipients
	}
	if newest := catalog[len(catalog)-1]; newest.Backup != nil {
		return nil
	}

	// The newest manifest is damaged, and encryption may have begun with it. The names of the data
	// files are the only evidence.
	if lastIntact == nil && len(w.storedFiles) == 0 {
		return ErrEncryptionUnknown
	}
	for name := range w.storedFiles {
		if strings.HasSuffix(name, encryptedSuffix) {
			return ErrEncryptionUnknown
		}
	}
	return nil
}

// hasFiles reports whether all files are in the store, with their expected sizes.
func (w *Writer) hasFiles(files []File) bool {
	for _, file := range files {
		if stored, ok := w.storedFiles[file.path()]; !ok || stored.Size != file.Size {
			return false
		}
	}
	return true
}

// AddUsers adds the users of the cluster. It may be called once, before Close.
func (w *Writer) AddUsers(ctx context.Context, users []api.User) error {
	text, err := json.Marshal(users)
	if err != nil {
		return fmt.Errorf("encode users: %w", err)
	}
	f, err := w.encryptAndPutFile(ctx, w.codec.EncodeAll(text, nil))
	if err != nil {
		return err
	}
	w.backup.Users = &f
	return nil
}

// BeginBucket starts the next bucket. Buckets must be added in the order of their names.
func (w *Writer) BeginBucket(name string, settings api.Bucket) {
	w.bucket = name
	w.backup.Buckets[name] = settings
}

// Add adds a key of the current bucket. It blocks while too many ranges are being uploaded, and may
// return the error of an earlier upload.
func (w *Writer) Add(ctx context.Context, key string, versions []api.Value) error {
	return w.addLine(ctx, w.encodeAndCount(key, versions))
}

// AddInSector is Add for a key whose sector is known. Only this may be used after Inherit.
func (w *Writer) AddInSector(ctx context.Context, key string, versions []api.Value, sector int) error {
	line := w.encodeAndCount(key, versions)
	entry := w.newIndexEntry(sector, line)
	if w.increment != nil && w.increment.keepLine(entry) {
		return nil
	}
	w.entries[lineKeyPrefix(line)] = entry
	return w.addLine(ctx, line)
}

func (w *Writer) encodeAndCount(key string, versions []api.Value) (line []byte) {
	line = appendLine(nil, w.bucket, key, versions)
	w.Keys.Add(1)
	w.Bytes.Add(int64(len(line)))
	return line
}

func (w *Writer) addLine(ctx context.Context, line []byte) error {
	if len(w.lines) == 0 {
		w.firstBucket = w.bucket
	}
	lineKey := lineKeyPrefix(line)
	w.lines[lineKey] = line
	w.size += len(line)

	// A line ends the range with the probability len(line)/averageSize, decided by the hash of its
	// key. So ranges have the same average size for large and small values.
	averageSize := 1 << w.rangeBits
	keyHash := binary.BigEndian.Uint64(w.recipients.saltedHash([]byte(lineKey)))
	isBoundary := len(line) >= averageSize || keyHash < uint64(len(line))<<(64-w.rangeBits)
	if isBoundary || w.size >= maxRangeFactor*averageSize {
		return w.endAndUploadRange(ctx, keyHash)
	}
	return nil
}

// endAndUploadRange ends the current range and uploads it in the background. endHash is the hash of
// its last key, or 0 at the end of the backup.
func (w *Writer) endAndUploadRange(ctx context.Context, endHash uint64) error {
	if err := context.Cause(w.uploadsCtx); err != nil {
		return err
	}
	r := &Range{
		Bounds:      fmt.Sprintf("%016x-%016x", w.startHash, endHash),
		FirstBucket: w.firstBucket,
		LastBucket:  w.bucket,
		Keys:        int64(len(w.lines)),
		Bytes:       int64(w.size),
	}
	if w.increment != nil {
		r.Bounds = "" // its keys are not consecutive
	}
	lines := w.lines
	entries := w.entries
	w.ranges = append(w.ranges, r)
	w.uploads.Go(func() error {
		if err := context.Cause(w.uploadsCtx); err != nil {
			return err // another upload failed while this one waited for its turn
		}
		text := lines.sortedBytes()
		if err := w.writeRange(ctx, r, lines, text); err != nil {
			return err
		}
		if len(entries) < len(lines) {
			return nil
		}
		return w.writeIndex(ctx, r, encodeIndex(text, entries))
	})

	w.lines = lineSet{}
	w.entries = map[string]indexEntry{}
	w.size = 0
	w.startHash = endHash
	return nil
}

// writeRange stores the lines of a range as cheaply as it can, and sets the checksum and files of
// r. text is lines.sortedBytes().
func (w *Writer) writeRange(ctx context.Context, r *Range, lines lineSet, text []byte) error {
	r.Checksum = hex.EncodeToString(w.recipients.saltedHash(text))
	previous := w.previousRanges[r.Bounds]
	if previous != nil && previous.Checksum == r.Checksum {
		r.File = previous.File
		r.Changes = previous.Changes
		r.ChangeBytes = previous.ChangeBytes
		return nil
	}

	// Computing a delta means reading the base file, which a public key cannot decrypt.
	if previous != nil && !w.recipients.Encrypts() {
		stored, err := w.tryWriteDelta(ctx, r, previous, lines)
		if stored || err != nil {
			return err
		}
	}

	var err error
	r.File, err = w.encryptAndPutFile(ctx, w.codec.EncodeAll(text, nil))
	return err
}

func (w *Writer) writeIndex(ctx context.Context, r *Range, index []byte) (err error) {
	var previous *Sidecar
	if previousRange := w.previousRanges[r.Bounds]; previousRange != nil {
		previous = previousRange.Index
	}
	r.Index, err = w.writeSidecar(ctx, previous, index)
	return err
}

// tryWriteDelta tries to store a range as a delta against the base file of previous. It returns false
// if the range needs a new base file: when the old one is damaged, or when its deltas have together
// become larger than it is.
func (w *Writer) tryWriteDelta(ctx context.Context, r, previous *Range, lines lineSet) (stored bool, err error) {
	base, err := w.codec.readLines(ctx, w.store, previous.File)
	if errors.As(err, new(*FileError)) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	delta := base.deltaTo(lines)
	if len(delta) == 0 { // all earlier changes have been reverted
		r.File = previous.File
		r.ChangeBytes = previous.ChangeBytes
		return true, nil
	}
	compressed := w.codec.EncodeAll(delta.sortedBytes(), nil)
	changeBytes := previous.ChangeBytes + int64(len(compressed))
	if changeBytes > previous.File.Size {
		return false, nil
	}

	deltaFile, err := w.encryptAndPutFile(ctx, compressed)
	if err != nil {
		return false, err
	}
	r.File = previous.File
	r.Changes = &deltaFile
	r.ChangeBytes = changeBytes
	return true, nil
}

// encryptAndPutFile encrypts compressed data if there are recipients, and stores it.
func (w *Writer) encryptAndPutFile(ctx context.Context, content []byte) (File, error) {
	content = appendBackupNumber(content, w.backup.Number)
	if w.recipients.Encrypts() {
		var err error
		content, err = w.recipients.encrypt(content)
		if err != nil {
			return File{}, err
		}
	}
	file := newFile(content)
	file.Encrypted = w.recipients.Encrypts()
	return w.putFile(ctx, file, content)
}

// putFile stores a data file. It reuses an identical file that an interrupted run has left recently,
// unless Prune could remove that soon. Encrypted files are never identical, because encryption is
// randomized.
func (w *Writer) putFile(ctx context.Context, file File, content []byte) (File, error) {
	stored, exists := w.storedFiles[file.path()]
	if exists && stored.Size == file.Size && time.Since(stored.Modified) < orphanGracePeriod/2 {
		return file, nil
	}

	w.WrittenFiles.Add(1)
	w.WrittenBytes.Add(file.Size)
	return file, w.store.Put(ctx, file.path(), content)
}

// appendBackupNumber appends a frame that zstd decoders skip (RFC 8878, section 3.1.2). It keeps a later
// backup from writing a file under the name of one that a stalled Prune is about to remove.
func appendBackupNumber(compressed []byte, number int64) []byte {
	const skippableFrameMagic = 0x184D2A50
	compressed = binary.LittleEndian.AppendUint32(compressed, skippableFrameMagic)
	compressed = binary.LittleEndian.AppendUint32(compressed, 8) // the size of the number
	return binary.LittleEndian.AppendUint64(compressed, uint64(number))
}

// Close completes the backup: it waits for all uploads, and then writes the manifest.
func (w *Writer) Close(ctx context.Context) (*Backup, error) {
	if len(w.lines) > 0 {
		if err := w.endAndUploadRange(ctx, 0); err != nil {
			return nil, err
		}
	}
	if err := w.uploads.Wait(); err != nil {
		return nil, err
	}
	if w.increment != nil {
		if err := w.finishIncrement(ctx); err != nil {
			return nil, err
		}
	}
	if err := w.writeDigests(ctx); err != nil {
		return nil, err
	}
	b := &w.backup
	b.Keys = w.Keys.Load()
	b.Bytes = w.Bytes.Load()
	for _, r := range w.ranges {
		b.Ranges = append(b.Ranges, *r)
	}

	// A concurrent Prune may have removed a file that this backup reuses.
	if err := checkFilesExist(ctx, w.store, b); err != nil {
		return nil, err
	}

	// Users select backups by their times, so no two may end in the same second. If the wait would be
	// longer than that, the clock of the previous run was ahead, and there is no collision.
	if wait := time.Until(w.previousEnded); wait >= 0 && wait < time.Second {
		if err := pacing.Sleep(ctx, wait+time.Millisecond); err != nil {
			return nil, err
		}
	}
	b.Ended = time.Now().UTC().Add(time.Second - time.Nanosecond).Truncate(time.Second) // rounded up

	manifest, err := encodeManifest(b)
	if err != nil {
		return nil, err
	}
	w.WrittenFiles.Add(1)
	w.WrittenBytes.Add(int64(len(manifest)))
	return b, w.publish(ctx, manifest)
}

// publish stores the manifest. It checks the files once more, because this process may have stalled.
func (w *Writer) publish(ctx context.Context, manifest []byte) error {
	path := w.backup.path()
	if err := w.store.Put(ctx, path, manifest); err != nil {
		return err
	}
	err := checkFilesExist(ctx, w.store, &w.backup)
	if errors.Is(err, errFileRemoved) {
		return errors.Join(err, w.store.Remove(ctx, path))
	}
	return err
}

// Abort waits for the uploads in progress, without writing a manifest. It is harmless after Close,
// so it can be deferred.
func (w *Writer) Abort() { _ = w.uploads.Wait() }

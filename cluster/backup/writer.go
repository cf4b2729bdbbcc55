package backup

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

const (
	// concurrency is how many files are processed at the same time.
	concurrency = 4

	// rangeBits is the binary logarithm of the average size of a range, in uncompressed bytes.
	rangeBits = 22

	// maxRangeFactor bounds the ranges that are long by chance. A range of that many times the average
	// size ends regardless of its last key.
	maxRangeFactor = 8

	// maxReuseAge is the age beyond which no backup refers to an existing file. The deleted values in that
	// file then leave the location together with the older backups.
	maxReuseAge = 30 * 24 * time.Hour

	// maxBaseAge replaces it for a backup that reads all keys, so that the next ones can be incremental for
	// a while.
	maxBaseAge = maxReuseAge / 2

	// historiesStartHash begins the Range.Bounds of the first range with history entries.
	historiesStartHash = 1
)

// Writer writes one backup, and reuses the unchanged files of the previous one. Its methods must be
// called from one goroutine, but the counters may be read at any time.
type Writer struct {
	Keys         atomic.Int64 // keys added so far
	Bytes        atomic.Int64 // uncompressed size of their lines
	WrittenFiles atomic.Int64 // new files in the store
	WrittenBytes atomic.Int64 // size of those files

	location   *Location
	store      store.Store
	nonce      uint64    // makes the names of its files unique
	keepUntil  time.Time // zero unless KeepUntil was called
	codec      codec
	recipients Recipients
	rangeBits  int    // the constant of that name, except in tests
	backup     Backup // the manifest; Close fills in its ranges

	digests   *Digests    // nil unless SetDigests was called
	increment *increment  // nil unless Inherit has succeeded
	redo      *redoBuffer // nil if it is empty

	previous       *Backup               // the backup that this one builds on, or nil
	previousRanges map[string]*Range     // reusable ranges of the previous backup, by Range.Bounds
	storedFiles    map[string]store.File // data files in the store, by path

	// The range that is being filled.
	lines       lineSet
	entries     map[string]indexEntry // of the lines whose sectors are known
	size        int                   // total length of lines
	firstBucket string                // lowest name among the buckets of its keys
	lastBucket  string                // highest name
	bucket      string                // current bucket
	startHash   uint64                // hash of the last key of the previous range

	// The ranges that have ended. Each belongs to its goroutine in uploads until that returns.
	ranges     []*Range
	memory     *budget.Stage
	uploads    *errgroup.Group
	uploadsCtx context.Context // ends with the first error of uploads as its cause
}

// ErrNeedsRecipients is returned by NewWriter for an unencrypted backup that would follow an
// encrypted one. A forgotten flag must not expose the data.
var ErrNeedsRecipients = errors.New("the last backup in this location is encrypted, and this one would not be")

// ErrEncryptionUnknown is returned by NewWriter for an unencrypted backup that would follow one
// that may have been encrypted.
var ErrEncryptionUnknown = errors.New("the newest manifest in this location is damaged, and its backup may be encrypted, while this one would not be")

// NewWriter starts a backup. Claim must have succeeded. It fails if a manifest is unreadable. Unless the
// writer completes the backup, call its Abort method and then Discard.
func (l *Location) NewWriter(ctx context.Context, recipients Recipients) (*Writer, error) {
	if err := l.refreshReadable(ctx); err != nil {
		return nil, err
	}
	if err := l.loadFindings(ctx); err != nil {
		return nil, err
	}
	codec, err := newCodec(nil)
	if err != nil {
		return nil, err
	}
	w := &Writer{
		location:   l,
		store:      l.store,
		nonce:      rand.Uint64(),
		codec:      codec,
		recipients: recipients,
		rangeBits:  rangeBits,
		memory:     budget.NewStage("backup_memory", rangeMemory),
		backup: Backup{
			Format:    manifestFormat,
			Cluster:   l.lineage.Cluster,
			Epoch:     l.lineage.Epoch,
			Mark:      l.claimed,
			Number:    l.inventory.lastNumber(l.options.Now()) + 1,
			Began:     l.options.Now().UTC(),
			Buckets:   map[string]api.Bucket{},
			Encrypted: recipients.Encrypts(),
		},
		previousRanges: map[string]*Range{},
		lines:          lineSet{},
		entries:        map[string]indexEntry{},
	}
	w.uploads, w.uploadsCtx = errgroup.WithContext(context.Background())
	w.uploads.SetLimit(concurrency)

	w.storedFiles, err = listDataFiles(ctx, l.store)
	if err != nil {
		return nil, err
	}
	catalog := l.inventory.catalog
	if len(catalog) == 0 {
		return w, nil
	}
	if err := w.continueFrom(ctx, catalog); err != nil {
		return nil, err
	}
	return w, nil
}

// continueFrom makes this backup the successor of those in a catalog, which must not be empty.
func (w *Writer) continueFrom(ctx context.Context, catalog Catalog) error {
	if !w.recipients.Encrypts() {
		if err := w.checkUnencrypted(catalog); err != nil {
			return err
		}
	}
	newest := catalog[len(catalog)-1]
	last := catalog.LastIntact()
	// A stalled Prune may yet remove the files of a late backup.
	if last == nil || newest.isLate() || !last.BelongsTo(w.location.lineage) {
		return nil
	}
	previous, err := readManifest(ctx, w.store, last.path())
	if err != nil {
		return err
	}
	w.previous = previous
	for i := range previous.Ranges {
		r := &previous.Ranges[i]
		if r.Bounds != "" && w.hasFiles(r.files()) && w.areYounger(r.files(), maxBaseAge) {
			w.previousRanges[r.Bounds] = r
		}
	}
	return nil
}

// Previous returns the backup that this one builds on, or nil.
func (w *Writer) Previous() *Backup { return w.previous }

// KeepUntil protects the backup like Location.Keep. Call it before Close.
func (w *Writer) KeepUntil(until time.Time) { w.keepUntil = until }

// MarkMayMissWrites records that the keys are read from too few replicas. Call it before Close.
func (w *Writer) MarkMayMissWrites() { w.backup.MayMissWrites = true }

// MarkConsistent sets Backup.Consistent. Call it before Close.
func (w *Writer) MarkConsistent() { w.backup.Consistent = true }

// MarkMaySplitTransactions records that transactions may have run meanwhile. Call it before Close.
func (w *Writer) MarkMaySplitTransactions() { w.backup.MaySplitTransactions = true }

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

// hasFiles reports whether all files are in the store, with their expected sizes and no known damage.
func (w *Writer) hasFiles(files []File) bool {
	for _, file := range files {
		if w.storedFiles[file.path()].Size != file.Size || w.location.findings.Files[file.path()] {
			return false
		}
	}
	return true
}

// areYounger reports whether all files are younger than limit. The age of a file from the distant future is
// unknown, so that does not count as young.
func (w *Writer) areYounger(files []File, limit time.Duration) bool {
	now := w.location.now()
	return !slices.ContainsFunc(files, func(file File) bool {
		return now.Sub(w.storedFiles[file.path()].Modified).Abs() >= limit
	})
}

// SetGenerations records the generations of the buckets; see api.Buckets.
func (w *Writer) SetGenerations(generations map[string]uint64) {
	w.backup.Generations = map[string]uint64{}
	maps.Copy(w.backup.Generations, generations)
}

// BeginBucket starts the next bucket. Backups share the most files if they add buckets in the same order.
func (w *Writer) BeginBucket(name string, settings api.Bucket) {
	w.bucket = name
	w.backup.Buckets[name] = settings
}

// SetHistories sets Backup.Histories. Call it before the first key is added. Later calls must add no bucket.
func (w *Writer) SetHistories(histories map[string]History) { w.backup.Histories = histories }

// BeginHistory is BeginBucket for the bucket with the entries of a history. Those follow the keys of all others.
func (w *Writer) BeginHistory(ctx context.Context, bucket string) error {
	w.bucket = bucket
	if len(w.lines) == 0 || ring.IsHistoryBucket(w.firstBucket) {
		return nil
	}
	err := w.endAndUploadRange(ctx, 0) // as in a backup without histories, whose files it can then reuse
	w.startHash = historiesStartHash
	return err
}

// OmitBucket leaves out a bucket. keys and bytes are what it has added to Keys and Bytes. Its
// lines stay in their ranges, so the backup must use neither Inherit nor SetDigests.
func (w *Writer) OmitBucket(name string, keys, bytes int64) {
	delete(w.backup.Buckets, name)
	w.backup.Dropped = append(w.backup.Dropped, name)
	w.Keys.Add(-keys)
	w.Bytes.Add(-bytes)
}

// HasOmitted reports whether OmitBucket was called for a bucket.
func (w *Writer) HasOmitted(name string) bool { return slices.Contains(w.backup.Dropped, name) }

// Add adds a key of the current bucket. It blocks while too many ranges are being uploaded, and may
// return the error of an earlier upload.
func (w *Writer) Add(ctx context.Context, key string, versions []api.Value) error {
	return w.addLine(ctx, w.encodeAndCount(key, versions))
}

// AddInSubsector is Add for a key whose subsector is known. Only this may be used after Inherit. If only the sector is
// known, subsector may be any in it, with a digest of 0. A later backup then finds that the subsectors differ.
func (w *Writer) AddInSubsector(ctx context.Context, key string, versions []api.Value, subsector api.SubsectorDigest) error {
	line := w.encodeAndCount(key, versions)
	entry := w.newIndexEntry(subsector, line)
	if w.increment != nil && w.increment.keepLine(entry) {
		return nil
	}
	w.entries[lineKeyPrefix(line)] = entry
	return w.addLine(ctx, line)
}

func (w *Writer) encodeAndCount(key string, versions []api.Value) (line []byte) {
	line = w.backup.appendLine(nil, w.bucket, key, versions)
	if !ring.IsHistoryBucket(w.bucket) {
		w.Keys.Add(1)
	}
	w.Bytes.Add(int64(len(line)))
	return line
}

func (w *Writer) addLine(ctx context.Context, line []byte) error {
	if len(w.lines) == 0 {
		w.firstBucket = w.bucket
		w.lastBucket = w.bucket
	}
	w.firstBucket = min(w.firstBucket, w.bucket)
	w.lastBucket = max(w.lastBucket, w.bucket)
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
	if w.size > maxFileText {
		return errors.New("a key has too many large siblings to be restored: resolve them, or exclude its bucket")
	}
	r := &Range{
		Bounds:      fmt.Sprintf("%016x-%016x", w.startHash, endHash),
		FirstBucket: w.firstBucket,
		LastBucket:  w.lastBucket,
		Keys:        int64(len(w.lines)),
		Bytes:       int64(w.size),
	}
	if w.increment != nil {
		r.Bounds = "" // its keys are not consecutive
	}
	lines := w.lines
	entries := w.entries
	w.ranges = append(w.ranges, r)

	memory := w.memory.NewGrant("")
	ctx = budget.WithGrant(ctx, &memory) // for reading the previous version of the range
	reserved := make(chan struct{})
	uploaded := make(chan struct{})
	w.uploads.Go(func() error {
		defer close(uploaded)
		defer memory.Release()
		// Reserving before Go would deadlock: that waits for other uploads, which may need more memory.
		err := memory.Add(ctx, textCopies*r.Bytes+lineOverhead*r.Keys)
		close(reserved)
		if err != nil {
			return err
		}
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
	<-reserved
	if w.size > rangeMemory/2 {
		<-uploaded // the next key may be just as large
	}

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
	r.File, err = w.encryptAndPutFile(ctx, w.codec.compress(text))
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
	compressed := w.codec.compress(delta.sortedBytes())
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
	content = w.appendNonce(content)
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

// putFile stores a data file.
func (w *Writer) putFile(ctx context.Context, file File, content []byte) (File, error) {
	w.WrittenFiles.Add(1)
	w.WrittenBytes.Add(file.Size)
	return file, w.location.putUnpublished(ctx, file.path(), content)
}

// appendNonce appends a frame that zstd decoders skip (RFC 8878, section 3.1.2). It keeps a backup from
// writing a file under the name of one that a stalled Prune or a failed run is about to remove.
func (w *Writer) appendNonce(compressed []byte) []byte {
	const skippableFrameMagic = 0x184D2A50
	compressed = binary.LittleEndian.AppendUint32(compressed, skippableFrameMagic)
	compressed = binary.LittleEndian.AppendUint32(compressed, 8) // the size of the nonce
	return binary.LittleEndian.AppendUint64(compressed, w.nonce)
}

// Close completes the backup: it waits for all uploads, and then writes the manifest.
func (w *Writer) Close(ctx context.Context) (*Backup, error) {
	if err := w.flushRedo(ctx); err != nil {
		return nil, err
	}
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

	if err := w.checkPublishable(ctx); err != nil {
		return nil, err
	}
	reservation, err := w.chooseEndTime(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = reservation.Release(ctx) }() // otherwise it expires
	if !w.keepUntil.IsZero() {
		if err := w.location.putUnpublished(ctx, keepHoldPath(b.Ended, w.keepUntil), holdContent); err != nil {
			return nil, err
		}
	}

	manifest, err := encodeManifest(b)
	if err != nil {
		return nil, err
	}
	w.WrittenFiles.Add(1)
	w.WrittenBytes.Add(int64(len(manifest)))
	return b, w.publish(ctx, manifest)
}

// checkPublishable fails if the cluster has lost the location, or a file of this backup may have been pruned.
func (w *Writer) checkPublishable(ctx context.Context) error {
	if err := w.location.checkStillOwner(ctx); err != nil {
		return err
	}
	if err := checkFilesExist(ctx, w.store, &w.backup); err != nil {
		return err
	}
	return w.location.lease.check(ctx)
}

// chooseEndTime sets Ended. Users select backups by that time, so it waits for a second in which no other
// has ended.
func (w *Writer) chooseEndTime(ctx context.Context) (*Lease, error) {
	const maxJitter = 200 * time.Millisecond // separates two writers that have both yielded
	now := w.location.options.Now
	for {
		w.backup.Ended = now().UTC().Add(time.Second - time.Nanosecond).Truncate(time.Second) // rounded up
		reservation, err := w.location.reserveEndTime(ctx, w.backup.Ended)
		if reservation != nil || err != nil {
			return reservation, err
		}
		if err := pacing.Sleep(ctx, max(0, w.backup.Ended.Sub(now()))+time.Millisecond+rand.N(maxJitter)); err != nil {
			return nil, err
		}
	}
}

// publish stores the manifest. It repeats the checks afterward, because this process may have stalled.
func (w *Writer) publish(ctx context.Context, manifest []byte) error {
	// Even a failed request may store the manifest, so from now on only Prune may remove its files.
	l := w.location
	hadLeftovers := l.hasLeftovers
	l.hasLeftovers = true
	l.unpublished = nil

	path := w.backup.path()
	if err := w.store.Put(ctx, path, manifest); err != nil {
		return err
	}
	err := w.checkPublishable(ctx)
	if err == nil {
		err = w.store.Put(ctx, markerPath(path), markerContent)
	}
	if err != nil {
		return errors.Join(err, removeManifest(ctx, w.store, path))
	}
	l.hasLeftovers = hadLeftovers
	return nil
}

// Abort waits for the uploads in progress, without writing a manifest. It is harmless after Close,
// so it can be deferred.
func (w *Writer) Abort() { _ = w.uploads.Wait() }

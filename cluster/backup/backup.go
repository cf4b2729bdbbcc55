package backup

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// The layout of a store.
const (
	manifestDir     = "backups"
	dataDir         = "data"
	holdDir         = "holds"
	markerDir       = "published"
	stateDir        = "state"
	manifestSuffix  = ".json"
	dataSuffix      = ".zst"
	encryptedSuffix = ".age" // follows dataSuffix

	// A manifest is named after its completion time in this format, followed by its number.
	manifestTimeFormat = "2006-01-02T15-04-05Z"

	// manifestFormat is the current version of the manifest. Later versions are treated as unreadable.
	manifestFormat = 5

	// bareManifestFormat has no envelope, and so no checksum. Format 2 has no sidecars and no removed lines,
	// format 3 no redo ranges, and format 4 no histories.
	bareManifestFormat = 1
)

// Backup is the manifest of a backup. It is never encrypted.
type Backup struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"` // ID of the cluster, as in api.Lineage

	// Epoch and Mark distinguish the cluster from others with the same ID; see api.Lineage.
	Epoch uint64          `json:"epoch,omitempty"`
	Mark  api.LineageMark `json:"mark,omitzero"`

	// Number is higher than that of any earlier manifest, even a damaged one. It orders backups
	// independently of clocks.
	Number int64 `json:"number"`

	// The backup has each key as it was at some time between Began and Ended.
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`

	Keys    int64                 `json:"keys"`
	Bytes   int64                 `json:"bytes"`   // uncompressed size of the lines of all keys and history entries
	Buckets map[string]api.Bucket `json:"buckets"` // settings, by name
	Ranges  []Range               `json:"ranges"`

	// Generations is as in api.Buckets. It is nil before format 4.
	Generations map[string]uint64 `json:"generations,omitzero"`

	// Histories has the buckets whose history was saved. Its entries are the keys of another bucket, whose name has
	// ring.HistoryBucketPrefix. They have ranges of their own, and Keys does not count them.
	Histories map[string]History `json:"histories,omitempty"`

	// Dropped names the buckets that were dropped before all their keys were read. Ranges may hold and
	// count some of those keys, which readers skip.
	Dropped []string `json:"dropped,omitempty"`

	Encrypted bool  `json:"encrypted,omitempty"` // whether the data files are encrypted
	Users     *File `json:"users,omitempty"`     // a JSON array of api.User with unsealed hashes, or nil

	SealedUsers  *File `json:"sealed_users,omitempty"`   // an api.SealedUsers, or nil
	NoUsersExist bool  `json:"no_users_exist,omitempty"` // the cluster had none
	UsersOmitted bool  `json:"users_omitted,omitempty"`  // it had some, but no secret to seal them

	// Digests holds the encoded Digests. If it is nil, the next backup reads all keys.
	Digests *Sidecar `json:"digests,omitempty"`

	// FullReason says why the backup read all keys. It is "" if the backup was incremental.
	FullReason string `json:"full_reason,omitempty"`

	// These are 0 if the backup read all keys.
	InheritedKeys int64 `json:"inherited_keys,omitempty"` // keys that it did not read
	Increments    int   `json:"increments,omitempty"`     // backups since the last one that read all keys
	RemovedBytes  int64 `json:"removed_bytes,omitempty"`  // size of the lines that those have removed

	// MayMissWrites is set if the keys were read from too few replicas to include every acknowledged
	// write.
	MayMissWrites bool `json:"may_miss_writes,omitempty"`

	// Consistent is set if the backup has all or nothing of each transaction.
	Consistent bool `json:"consistent,omitempty"`

	// MaySplitTransactions is set if Consistent is not, and the cluster uses transactions.
	MaySplitTransactions bool `json:"may_split_transactions,omitempty"`
}

// History describes the saved history of a bucket, as api.BucketHistory did once all entries had been read.
type History struct {
	Since      time.Time `json:"since"`
	Generation uint64    `json:"generation"`
}

// Range is a run of consecutive keys, which may span several buckets.
type Range struct {
	// Bounds identifies the range across backups. It consists of the hashes of the last key of the
	// previous range and of this one. It is "" if the range holds the new lines of an incremental backup.
	Bounds string `json:"cut"`

	// FirstBucket and LastBucket are the lowest and the highest name among the buckets of its keys.
	FirstBucket string `json:"first_bucket"`
	LastBucket  string `json:"last_bucket"`
	Keys        int64  `json:"keys"`
	Bytes       int64  `json:"bytes"` // uncompressed size of its lines

	// Checksum is the SHA-256 of its sorted lines. If File is encrypted, it is salted.
	Checksum string `json:"sum"`

	File    File  `json:"file"`              // the base file, possibly from an earlier backup
	Changes *File `json:"changes,omitempty"` // the delta against File; nil = none

	// ChangeBytes is the total size of all deltas that have been written against File. It decides when
	// the range gets a new base file.
	ChangeBytes int64 `json:"spent,omitempty"`

	// Removed is a bitmap of the sorted lines that incremental backups have found to be obsolete; nil =
	// none. Keys and Bytes exclude those lines. Checksum and Index include them.
	Removed *File `json:"removed,omitempty"`

	Index *Sidecar `json:"index,omitempty"` // see indexEntry; nil if the sectors of the keys are unknown

	// Redo is set if the range holds what transactions have written during the backup. Its lines, which may be
	// deletions, replace those of the same keys in all other ranges. Backup.Keys does not count them.
	Redo bool `json:"redo,omitempty"`
}

// File refers to a data file, which contains the lines of a range, a delta, the users, or metadata.
type File struct {
	Name      string `json:"name"` // SHA-256 of the stored bytes, in hex
	Size      int64  `json:"size"` // stored bytes
	Encrypted bool   `json:"encrypted,omitempty"`
}

func newFile(content []byte) File { return File{Name: checksum(content), Size: int64(len(content))} }

// path returns the name of the file in a store.
func (f File) path() string {
	if f.Encrypted {
		return dataDir + "/" + f.Name + dataSuffix + encryptedSuffix
	}
	return dataDir + "/" + f.Name + dataSuffix
}

// spansBucket reports whether the range may contain keys of a bucket.
func (r *Range) spansBucket(name string) bool { return r.FirstBucket <= name && name <= r.LastBucket }

// HoldsHistory reports whether the lines of the range are history entries.
func (r *Range) HoldsHistory() bool { return ring.IsHistoryBucket(r.FirstBucket) }

// files returns the base file of a range, and its delta if it has one.
func (r *Range) files() []File {
	if r.Changes == nil {
		return []File{r.File}
	}
	return []File{r.File, *r.Changes}
}

// Name returns the completion time, by which users identify the backup.
func (b *Backup) Name() string { return b.Ended.UTC().Format(time.RFC3339) }

// Warnings says what an operator should know before restoring the backup.
func (b *Backup) Warnings() (warnings []string) {
	if b.MayMissWrites {
		warnings = append(warnings, fmt.Sprintf("the backup of %s may miss acknowledged writes: it was made with a weaker --consistency, or with --salvage", b.Name()))
	}
	if b.MaySplitTransactions {
		warnings = append(warnings, fmt.Sprintf("the backup of %s may hold part of a transaction: it was made by an earlier version, during an upgrade, or at a weaker level", b.Name()))
	}
	for _, name := range b.Dropped {
		warnings = append(warnings, fmt.Sprintf("the backup of %s lacks bucket %s, which was dropped or recreated meanwhile", b.Name(), name))
	}
	return warnings
}

// WarningsFor returns those of Warnings that concern one bucket, or all if bucket is empty.
func (b *Backup) WarningsFor(bucket string) []string {
	narrowed := *b
	if bucket != "" {
		narrowed.Dropped = nil
		narrowed.MaySplitTransactions = b.MaySplitTransactions && b.Buckets[bucket].Consistency == api.Linearizable
	}
	return narrowed.Warnings()
}

// ExcludedBuckets returns the sorted names of the buckets of which the backup has only the settings.
func (b *Backup) ExcludedBuckets() []string {
	names := slices.Sorted(maps.Keys(b.Buckets))
	return slices.DeleteFunc(names, func(name string) bool { return b.Buckets[name].IsBackedUp() })
}

// summary returns what the manifest contributes to Overview.Describe.
func (b *Backup) summary() api.Backup {
	summary := api.Backup{
		ID:            b.Name(),
		Began:         b.Began,
		Ended:         b.Ended,
		Keys:          b.Keys,
		InheritedKeys: b.InheritedKeys,
		FullReason:    b.FullReason,
		Bytes:         b.Bytes,
		Buckets:       slices.AppendSeq([]string{}, maps.Keys(b.Buckets)),
		Encrypted:     b.Encrypted,
		Users:         len(b.userFiles()) > 0,
		Consistent:    b.Consistent,
		MayMissWrites: b.MayMissWrites,
		Warnings:      b.Warnings(),
	}
	slices.Sort(summary.Buckets)
	summary.ExcludedBuckets = b.ExcludedBuckets()
	for file := range b.Files() {
		summary.StoredBytes += file.Size
	}
	return summary
}

// Files returns the set of data files that a backup needs. Other backups may share them.
func (b *Backup) Files() map[File]bool {
	all := map[File]bool{}
	for _, f := range b.userFiles() {
		all[f] = true
	}
	for i := range b.Ranges {
		r := &b.Ranges[i]
		for _, f := range append(r.files(), r.Index.files()...) {
			all[f] = true
		}
		if r.Removed != nil {
			all[*r.Removed] = true
		}
	}
	for _, f := range b.Digests.files() {
		all[f] = true
	}
	return all
}

// hasUnencryptedData reports whether any keys or users are in an unencrypted file.
func (b *Backup) hasUnencryptedData() bool {
	if slices.ContainsFunc(b.userFiles(), func(f File) bool { return !f.Encrypted }) {
		return true
	}
	return slices.ContainsFunc(b.Ranges, func(r Range) bool { return !r.File.Encrypted || r.Changes != nil })
}

// NeedsFile reports whether one of Files has this name in the store, as in FileError.File.
func (b *Backup) NeedsFile(name string) bool {
	for file := range b.Files() {
		if file.path() == name {
			return true
		}
	}
	return false
}

// path returns the name of the manifest in a store.
func (b *Backup) path() string {
	return fmt.Sprintf("%s/%s-%d%s", manifestDir, formatFileTime(b.Ended), b.Number, manifestSuffix)
}

func formatFileTime(t time.Time) string { return t.UTC().Format(manifestTimeFormat) }

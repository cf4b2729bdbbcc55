package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// MaxScanBytes bounds the objects in one ScanResponse. In a salvage, the first object alone may be larger.
const MaxScanBytes = 4 << 20

// maxQueryNameBytes bounds the names in the response for a key group or a search, of which hundreds may
// be in memory at once.
const maxQueryNameBytes = 128 << 10

// A scan checks its context once per this many entries.
const (
	listCheckInterval   = 1024
	groupCheckInterval  = 32 // each entry may need a disk read
	searchCheckInterval = 256
)

// Scan returns index entries for a listing, a key group or a search. This node must hold all
// requested partitions from before the scan until after it. It abstains from those that it is
// recovering. The scan stops early at the limits of the request, or when ctx ends.
func (r *Replica) Scan(ctx context.Context, ringVersion uint64, req *ScanRequest) (ScanResponse, error) {
	if err := r.CheckReadable(); err != nil {
		return ScanResponse{}, err
	}
	own, err := r.CompatibleLayout(ringVersion)
	if err != nil {
		return ScanResponse{}, err
	}
	settings, err := r.servedBucket(own, req.Bucket)
	if err != nil {
		return ScanResponse{}, err
	}
	s := scanner{
		replica:  r,
		layout:   own,
		bucket:   settings,
		req:      req,
		limit:    newReadLimit(min(cmp.Or(req.MaxBytes, MaxScanBytes), MaxScanBytes)),
		response: ScanResponse{Done: true, Page: req.Page},
	}
	isSearch := req.Page != nil && req.Page.Search != nil
	if !req.listsWholePartitions() && !isSearch && !s.isPartitionOfGroup() {
		return ScanResponse{}, NotOwnerError(own, ringVersion, "the group is in another partition according to the bucket settings on this node: they may still be propagating")
	}

	serving := make([]int, 0, len(req.Partitions))
	for _, partition := range req.Partitions {
		switch {
		case partition >= own.Partitions() || !own.OwnsOrWillOwn(r.config.Membership.Self(), partition, s.bucket.N):
			return ScanResponse{}, notPartitionOwnerError(own, ringVersion, partition, s.bucket.N)
		case r.store.CheckRecovered(ring.ReplicaGroup{Partition: partition, N: s.bucket.N}) == nil:
			serving = append(serving, partition)
			s.reportFreshness(partition)
		default:
			s.response.Abstained = append(s.response.Abstained, partition)
		}
	}

	switch {
	case isSearch:
		err = s.scanFieldIndex(ctx)
	case req.isSummary() && req.Page.BySubsector:
		err = s.summarizeSubsectors(ctx, serving)
	case req.isSummary():
		s.summarize(serving)
	case req.isForBuckets():
		s.response.SettingsVersion, _ = own.Settings()
		s.response.Buckets, err = r.store.BucketsWithValues(ctx)
	case req.isBySector():
		err = s.scanKeys(ctx, slices.DeleteFunc(serving, s.skipsPartition))
	case req.isFiltered():
		err = s.scanWithFilter(ctx, serving)
	case req.isSalvage():
		err = s.scanKeys(ctx, req.Partitions)
	default:
		err = s.scanKeys(ctx, serving)
	}
	if err != nil {
		return ScanResponse{}, err
	}
	if r.ringChanged(own, ringVersion) {
		return ScanResponse{}, r.belowFloorError()
	}
	if r.generationEnded(own, req.Bucket) {
		return ScanResponse{}, ErrOtherGeneration
	}
	return s.response, nil
}

// scanner holds the state of one Scan.
type scanner struct {
	replica  *Replica
	layout   *ring.Layout
	bucket   request.Bucket
	req      *ScanRequest
	limit    *readLimit
	filter   *scanFilter // set with PageQuery.Filter
	response ScanResponse

	scanned     int // index entries examined
	objectBytes int // bytes of the objects that a salvage has read
	nameBytes   int // of the entries found
	totalSize   int // sum of ScanEntry.Size
}

// reportFreshness adds a partition to the response if this replica is catching up in it.
func (s *scanner) reportFreshness(partition int) {
	freshness := s.replica.config.Freshness(ring.ReplicaGroup{Partition: partition, N: s.bucket.N})
	if freshness != message.CaughtUp {
		s.response.CatchingUp = append(s.response.CatchingUp, PartitionFreshness{Partition: partition, Freshness: freshness})
	}
}

// isPartitionOfGroup reports whether the request names one key group and exactly its partition.
func (s *scanner) isPartitionOfGroup() bool {
	if !s.bucket.IsPrefixInOneGroup(s.req.Prefix) || len(s.req.Partitions) != 1 {
		return false
	}
	key := s.bucket.PlaceKey(s.layout, s.req.Bucket, s.req.Prefix)
	return s.layout.Partition(key.Token) == s.req.Partitions[0]
}

// recordExamined records that an entry was examined, and reports whether the scan may continue.
func (s *scanner) recordExamined(ctx context.Context, position Position, checkInterval int) bool {
	s.scanned++
	s.response.Reached = position
	withinLimits := s.scanned < s.req.MaxScanned && len(s.response.Entries) < s.req.Limit
	canceled := s.scanned%checkInterval == 0 && ctx.Err() != nil
	hasLongNames := s.nameBytes >= maxQueryNameBytes && !s.req.listsWholePartitions()
	s.response.Done = withinLimits && !hasLongNames && !s.fillsPage() && !canceled
	return s.response.Done
}

func (s *scanner) fillsPage() bool { return s.req.MaxBytes > 0 && s.totalSize >= s.req.MaxBytes }

// summarize sets the summary of the response.
func (s *scanner) summarize(partitions []int) {
	sectors, runID, ready := s.replica.store.SectorDigests(partitions, s.bucket.N)
	s.response.Summary = Summary{
		Ready:   ready,
		Epoch:   s.epoch(),
		Source:  ring.Digest(fmt.Append(nil, runID, partitions)),
		Sectors: sectors,
	}
}

func (s *scanner) epoch() uint64 {
	return s.replica.config.Buckets.Epoch(s.layout) + uint64(s.bucket.N)
}

// skipsPartition reports whether a listing by sector has no sector in a partition.
func (s *scanner) skipsPartition(partition int) bool {
	sectors := s.req.Page.Sectors
	if len(sectors) == 0 {
		return false
	}
	perPartition := api.Sectors / s.layout.Partitions()
	i, _ := slices.BinarySearch(sectors, partition*perPartition)
	return i == len(sectors) || sectors[i]/perPartition != partition
}

// skipsKey reports whether the request selects sectors or subsectors, and a key is in none of them.
func (s *scanner) skipsKey(position Position) bool {
	if !s.req.isBySector() || len(s.req.Page.Sectors) == 0 {
		return false
	}
	token := s.keyAt(position).Token
	if s.req.Page.BySubsector {
		_, found := slices.BinarySearch(s.req.Page.Subsectors, ring.Subsector(token))
		return !found
	}
	_, found := slices.BinarySearch(s.req.Page.Sectors, ring.Sector(token))
	return !found
}

// typicalPageKeys bounds the room for entries that a scan allocates at once.
const typicalPageKeys = 128

// scanKeys scans the listing index of whole partitions, or of one key group.
func (s *scanner) scanKeys(ctx context.Context, partitions []int) error {
	req := s.req
	checkInterval := listCheckInterval
	if req.Page != nil || req.MaxBytes > 0 {
		checkInterval = groupCheckInterval
	}

	readsAfterScan := req.Page != nil && req.Page.WithDigests && !req.isSalvage()
	var readErr error
	visit := func(partition int, name string, state vclock.State) bool {
		if state == vclock.Deleted && s.bucket.Linearizable {
			state = vclock.Mixed // it has expired by this node's clock, but only the leader's counts
		}
		if state == vclock.Deleted && req.isBySector() {
			state = vclock.Mixed // the coordinator must learn that a clock has hidden a key
		}
		entry := ScanEntry{Position: Position{Partition: partition, Name: name}, State: state}
		if s.skipsKey(entry.Position) {
			return s.recordExamined(ctx, entry.Position, checkInterval)
		}
		if state != vclock.Live && state != vclock.Mixed {
			return s.recordExamined(ctx, entry.Position, checkInterval)
		}
		if req.Page != nil && !readsAfterScan {
			var fits bool
			fits, readErr = s.completeEntry(ctx, &entry)
			if !fits {
				s.response.Done = false
				return false
			}
		}
		if req.MaxBytes > 0 && req.listsWholePartitions() && !readsAfterScan {
			entry.Size = s.replica.store.ReadSize(s.keyAt(entry.Position))
			s.totalSize += entry.Size
		}
		if s.response.Entries == nil {
			s.response.Entries = make([]ScanEntry, 0, min(max(req.Limit, 1), typicalPageKeys))
		}
		s.response.Entries = append(s.response.Entries, entry)
		s.nameBytes += len(name)
		return s.recordExamined(ctx, entry.Position, checkInterval)
	}

	var err error
	switch {
	case req.listsWholePartitions():
		err = s.replica.store.List(req.Bucket, req.Prefix, partitions, req.After.Partition, req.After.Name, visit)
	case len(partitions) == 1: // otherwise this node abstains
		span := req.Page.RemainderAfter(req.After.Name)
		err = s.replica.store.Range(req.Bucket, partitions[0], span.From, span.To, span.Reverse, visit)
	}
	if readsAfterScan && err == nil {
		readErr = s.completeEntries(ctx)
	}
	if err := cmp.Or(readErr, err); err != nil {
		return fmt.Errorf("list keys: %w", err)
	}
	return nil
}

// completeEntries calls completeEntry for the entries found. The response ends early if ctx does, or
// the objects of a filter fill the page.
func (s *scanner) completeEntries(ctx context.Context) error {
	entries := s.response.Entries
	tokenAt := func(i int) uint64 { return s.keyAt(entries[i].Position).Token }
	for i := range s.replica.prefetched(len(entries), tokenAt) {
		canceled := i > 0 && i%groupCheckInterval == 0 && ctx.Err() != nil
		if canceled || s.fillsPage() {
			s.response.Entries = entries[:i]
			s.response.Reached = entries[i-1].Position
			s.response.Done = false
			return nil
		}
		if _, err := s.completeEntry(ctx, &entries[i]); err != nil {
			return err
		}
	}
	return nil
}

func (s *scanner) keyAt(position Position) ring.Key {
	return position.Key(s.req.Bucket, s.layout)
}

// completeEntry fills in the fields that an entry of a key group or a filter has beyond the index. It
// returns false if the entry does not fit into the response, or after an error.
func (s *scanner) completeEntry(ctx context.Context, entry *ScanEntry) (fits bool, err error) {
	key := s.keyAt(entry.Position)
	fits = true
	switch {
	case s.filter != nil:
		s.filter.complete(key, entry)
		s.totalSize += entry.Size
	case s.req.isSalvage():
		fits, err = s.salvageObject(ctx, key, entry)
	case s.req.Page.WithDigests:
		err = s.readObject(ctx, key, entry)
	}
	// As with a read, the response must not depend on data that a power loss could undo.
	entry.Dirty = s.replica.config.Dirty.isDirty(key)
	return fits && err == nil, err
}

// salvageObject sets the object and the digest of an entry, and reports whether they fit. It cannot leave an
// object to a quorum read.
func (s *scanner) salvageObject(ctx context.Context, key ring.Key, entry *ScanEntry) (fits bool, err error) {
	total := s.objectBytes + s.replica.store.ReadSize(key)
	if s.objectBytes > 0 && total > MaxScanBytes {
		return false, nil
	}
	if budget.GrantOf(ctx).Grow(ctx, responseCopies*int64(max(total, MaxScanBytes))) != nil {
		return false, errNoMemory
	}
	entry.Object, entry.Digest, err = s.replica.store.Get(key)
	isFirst := s.objectBytes == 0
	s.objectBytes += len(entry.Object)
	return isFirst || s.objectBytes <= MaxScanBytes, err
}

// readObject sets the digest of an entry, and its object if that was requested. Of an object that does not
// fit, it sets only the size, which leaves the key to a quorum read.
func (s *scanner) readObject(ctx context.Context, key ring.Key, entry *ScanEntry) (err error) {
	r := s.replica
	withObject := s.req.Page.WithObjects
	entry.Size = s.limit.sizeIfReached(withObject)
	if entry.Size > 0 {
		return nil
	}

	expected := 0
	object, digest, cached := r.store.TryGet(key, !withObject)
	if !withObject && r.mustCheckBallot(key) {
		object, digest, cached = r.store.TryGet(key, false)
	}
	if !cached {
		var fits bool
		expected, fits = r.admitFromDisk(ctx, s.limit, BatchKey{Key: key, WithObject: withObject})
		if !fits {
			entry.Size = expected
			return nil
		}
		object, digest, err = r.store.Get(key)
		if err != nil {
			return err
		}
	}

	switch {
	case !s.limit.admit(ctx, withObject, len(object), expected):
		entry.Size = len(object)
	case r.checkStoredBallot(key, object) != nil:
		entry.State = vclock.Mixed // this replica does not count for the key, so a quorum read must decide
	case withObject:
		entry.Object = object
		entry.Digest = digest
	default:
		entry.Digest = digest
	}
	return nil
}

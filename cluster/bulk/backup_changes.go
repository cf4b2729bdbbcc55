package bulk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/ring"
)

const (
	// optionalAttempts is for requests that a backup can do without.
	optionalAttempts = 3

	// keysPerListing is roughly how many keys can be read for the cost of one more listing.
	keysPerListing = 20
)

var errNoDigests = errors.New("a replica is rebuilding its Merkle trees, or has outdated bucket settings")

// errInheritedOutdated makes a backup start again, once, as a full one; see startOver.
var errInheritedOutdated = errors.New("buckets were created, dropped or reconfigured while they were being read")

// bucketsChangedReason is a reason to start over. The backup would otherwise save a dropped bucket without
// its changed keys, or mixed with the keys of a new bucket of that name.
const bucketsChangedReason = "buckets may have been created, dropped or reconfigured during the backup"

// clusterDigests combines the api.Digests of all replica counts.
type clusterDigests struct {
	backup.Digests
	replicas string
	changes  [api.Sectors]uint32
}

func (d *clusterDigests) add(part *api.Digests) {
	d.Epoch += part.Epoch
	d.replicas += part.Replicas
	for _, sector := range part.Sectors {
		d.changes[sector.Sector] += sector.Changes
		combined := &d.Sectors[sector.Sector]
		if sector.Digest == api.UnknownDigest || *combined == api.UnknownDigest {
			*combined = api.UnknownDigest
		} else {
			*combined ^= sector.Digest
		}
	}
}

// readPlan says which keys a backup reads. docs/design/backup.md explains why it may skip the others.
type readPlan struct {
	listing *api.Buckets
	listed  map[string]api.Bucket // without the excluded ones
	before  *clusterDigests       // from before the first key was read; nil if there are none

	histories map[string]backup.History // those to be saved

	// Of the inherited buckets, only the changes are read. It is empty if all keys are read.
	inherited map[string]api.Bucket
	changes   backup.Changes

	hasPartialBucket bool // the next backup must not inherit its keys; see includeRedoBucket

	sizes map[string]bucketSize // of the buckets that have been read
}

// bucketSize is what a bucket has added to the counters of the writer.
type bucketSize struct{ keys, bytes int64 }

// planReads compares the cluster with the previous backup, and has the writer inherit what is unchanged.
// Excluded buckets are added at once.
func (b *Backup) planReads(ctx context.Context, listing *api.Buckets) (*readPlan, error) {
	for name, settings := range listing.Buckets {
		if !settings.IsBackedUp() {
			b.writer.BeginBucket(name, settings)
		}
	}
	plan := &readPlan{listing: listing, listed: includedBuckets(listing.All()), sizes: map[string]bucketSize{}}
	if b.options.MayMissWrites() {
		if len(historiesToSave(listing)) > 0 {
			b.engine.warnf("the history of buckets is left out, because it could be incomplete")
		}
		b.writer.SetFullReason("changes cannot be tracked with salvage or a weaker consistency level")
		return plan, nil
	}
	if len(plan.listed) == 0 {
		b.writer.SetFullReason("the cluster has no buckets to read")
		return plan, nil
	}
	plan.histories = historiesToSave(listing)
	b.writer.SetHistories(plan.histories)
	plan.before = b.readDigests(ctx, plan.listed)
	switch {
	case plan.before == nil:
		b.writer.SetFullReason("the replicas could not report what has changed")
		return plan, nil
	case b.fullReason != "":
		b.writer.SetFullReason(b.fullReason)
		return plan, nil
	case b.previous == nil:
		b.writer.SetFullReason("there is no previous backup of this cluster to build on")
		return plan, nil
	case !plan.hasAllBuckets(includedBuckets(b.previous.Buckets)):
		b.writer.SetFullReason("a bucket of the previous backup is gone, or was recreated or excluded")
		return plan, nil
	case !maps.EqualFunc(plan.histories, b.previous.Histories, isSameHistory):
		b.writer.SetFullReason("the history of a bucket has started or ended")
		return plan, nil
	}

	changes, err := b.writer.Inherit(ctx, &plan.before.Digests, b.subsectorReader(ctx, plan.listed))
	if changes != nil {
		plan.inherited = includedBuckets(b.previous.Buckets)
		for name := range plan.histories {
			plan.inherited[ring.HistoryBucketPrefix+name] = api.Bucket{}
		}
		plan.changes = *changes
	}
	return plan, err
}

// startOver returns the error that makes Run begin again, and read all keys.
func (b *Backup) startOver(reason string) error {
	b.fullReason = reason
	return errInheritedOutdated
}

// hasAllBuckets reports whether the saved buckets still exist, with the same immutable settings.
func (p *readPlan) hasAllBuckets(saved map[string]api.Bucket) bool {
	for name, settings := range saved {
		current, isListed := p.listed[name]
		if !isListed || wasRecreated(current, settings) {
			return false
		}
	}
	return true
}

// onePerReplicaCount returns the names of buckets whose digests cover all the given ones.
func onePerReplicaCount(buckets map[string]api.Bucket) (names []string) {
	nameByN := map[int]string{}
	for name, settings := range buckets {
		nameByN[settings.N] = max(nameByN[settings.N], name)
	}
	for _, n := range slices.Sorted(maps.Keys(nameByN)) {
		names = append(names, nameByN[n])
	}
	return names
}

// readDigests returns the digests that cover the buckets. If it cannot, it warns and returns nil.
func (b *Backup) readDigests(ctx context.Context, buckets map[string]api.Bucket) *clusterDigests {
	digests := &clusterDigests{}
	for _, name := range onePerReplicaCount(buckets) {
		var part *api.Digests
		err := retry(ctx, optionalAttempts, func() (err error) {
			part, err = admin.Digests(ctx, b.engine.Client, name, b.options.Level)
			return err
		})
		if ctx.Err() != nil {
			return nil
		}
		if err == nil && part.Epoch == "" {
			err = errNoDigests
		}
		if err != nil {
			b.engine.warnf("cannot track changes, so the next backup will read all keys: %v", err)
			return nil
		}
		digests.add(part)
	}
	return digests
}

// subsectorReader returns a function that gets the digests of subsectors for the buckets. After an error, it warns and
// asks no more, because each further request might take as long to fail.
func (b *Backup) subsectorReader(ctx context.Context, buckets map[string]api.Bucket) backup.SubsectorReader {
	names := onePerReplicaCount(buckets)
	var failure error
	return func(sectors []int) (subsectors api.SubsectorDigests, ok bool) {
		if failure != nil {
			return nil, false
		}
		for _, name := range names {
			var part *api.Digests
			failure = retry(ctx, optionalAttempts, func() (err error) {
				part, err = admin.SubsectorDigests(ctx, b.engine.Client, name, b.options.Level, joinNumbers(sectors))
				return err
			})
			if failure != nil && ctx.Err() == nil {
				b.engine.warnf("cannot tell which keys have changed, so this backup reads their neighbors too: %v", failure)
			}
			if failure != nil || part.Epoch == "" {
				return nil, false
			}
			subsectors = append(subsectors, part.Subsectors...)
		}
		return subsectors, true
	}
}

func joinNumbers[T int | api.Subsector](numbers []T) string {
	texts := make([]string, len(numbers))
	for i, number := range numbers {
		texts[i] = strconv.FormatUint(uint64(number), 10)
	}
	return strings.Join(texts, ",")
}

// listings returns the parameters that select the keys, for each listing that a bucket needs.
func (p *readPlan) listings(bucket string) (listings []url.Values) {
	if p.before == nil {
		return []url.Values{nil}
	}
	_, isInherited := p.inherited[bucket]
	fullListings := (len(p.changes.Sectors) + len(p.changes.Subsectors)) / api.MaxListedSectors
	isSmall := !ring.IsHistoryBucket(bucket) && p.listing.Estimates[bucket].Keys < int64(fullListings*keysPerListing)
	if !isInherited || isSmall {
		return []url.Values{{"sectors": {"all"}}}
	}
	for sectors := range slices.Chunk(p.changes.Sectors, api.MaxListedSectors) {
		listings = append(listings, url.Values{"sectors": {joinNumbers(sectors)}})
	}
	for subsectors := range slices.Chunk(p.changes.Subsectors, api.MaxListedSectors) {
		listings = append(listings, url.Values{"subsectors": {joinNumbers(subsectors)}})
	}
	return listings
}

// inherits reports whether the keys of a bucket in a subsector come from the previous backup.
func (p *readPlan) inherits(bucket string, subsector api.Subsector) bool {
	_, isInherited := p.inherited[bucket]
	return isInherited && !p.changes.Contains(subsector)
}

// addKeys adds the keys of a page to the writer, except for those that it has inherited.
func (b *Backup) addKeys(ctx context.Context, plan *readPlan, bucket string, page *api.Page[api.Object]) error {
	if len(page.MissingPartitions) > 0 {
		return fmt.Errorf("%w: %s", errMissingPartitions, describeMissingPartitions(page.MissingPartitions))
	}
	if plan.before != nil {
		if page.Subsectors == nil && len(plan.changes.Subsectors) == 0 { // nodes of protocol 12 report only sectors
			for _, sector := range page.Sectors {
				page.Subsectors = append(page.Subsectors, api.SubsectorDigest{Subsector: api.FirstSubsector(int(sector))})
			}
		}
		if len(page.Subsectors) != len(page.Keys) {
			return errors.New("the node did not report the subsectors of the keys")
		}
		for _, sector := range page.ExpiringSectors {
			plan.before.Sectors[sector] = api.UnknownDigest
		}
	}
	for i, object := range page.Keys {
		var err error
		switch {
		case len(object.Values) == 0: // deleted while the page was being read
		case plan.before == nil:
			err = b.writer.Add(ctx, string(object.Key), object.Values)
		case !plan.inherits(bucket, page.Subsectors[i].Subsector):
			err = b.writer.AddInSubsector(ctx, string(object.Key), object.Values, page.Subsectors[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// recordDigests saves the digests of the sectors that no replica has changed while the keys were read.
// Equal digests would not prove that: a key may have been written, saved, deleted and garbage collected.
func (b *Backup) recordDigests(ctx context.Context, plan *readPlan) error {
	before := plan.before
	if before == nil {
		return nil
	}
	after := b.readDigests(ctx, plan.listed)
	isSameEpoch := after != nil && after.Epoch == before.Epoch
	if !isSameEpoch && len(plan.inherited) > 0 {
		return b.startOver(bucketsChangedReason)
	}
	if !isSameEpoch || after.replicas != before.replicas || plan.hasPartialBucket {
		return nil
	}
	for sector := range api.Sectors {
		if after.changes[sector] != before.changes[sector] {
			before.Sectors[sector] = api.UnknownDigest
		}
	}
	b.writer.SetDigests(&before.Digests)
	return nil
}

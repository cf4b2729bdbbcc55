package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// Overview is what can be learned about a location without reading its manifests.
type Overview struct {
	manifests []CatalogEntry // unread
	lost      []CatalogEntry
	owner     *owner // nil unless its record is usable
	holds     []hold
	findings  *scrubRecord

	isOwnerUnreadable bool
}

// ReadOverview lists the manifests and holds of a store, and reads the damage that is known.
func ReadOverview(ctx context.Context, s store.Store) (*Overview, error) {
	manifests, _, err := listManifests(ctx, s)
	if err != nil {
		return nil, err
	}
	holds, err := listHolds(ctx, s)
	if err != nil {
		return nil, err
	}
	findings, err := readScrubRecord(ctx, s)
	if err != nil {
		return nil, err
	}
	lost, err := listLost(ctx, s)
	if err != nil {
		return nil, err
	}
	recorded, err := readRecord[owner](ctx, s, ownerPath)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, err
	}
	return &Overview{
		manifests:         manifests,
		lost:              lost,
		owner:             recorded,
		holds:             holds,
		findings:          findings,
		isOwnerUnreadable: err != nil,
	}, nil
}

// Describe describes a backup for a listing.
func (o *Overview) Describe(b *Backup) api.Backup {
	summary := b.summary()
	summary.KeepUntil = keptUntil(o.holds, b.Ended)
	summary.Damaged = o.findings.Backups[b.path()]
	if summary.Damaged {
		summary.Warnings = append(summary.Warnings, fmt.Sprintf("the backup of %s has a damaged or unreadable file, and cannot be restored completely", b.Name()))
	}
	return summary
}

// Damaged returns the IDs of the backups that are known to be damaged, oldest first.
func (o *Overview) Damaged() (ids []string) {
	for _, entry := range o.manifests {
		if o.findings.Backups[entry.path] {
			ids = append(ids, entry.ID())
		}
	}
	return ids
}

// Has reports whether there is a manifest for the backup with an ID.
func (o *Overview) Has(id string) bool {
	return slices.ContainsFunc(o.manifests, func(entry CatalogEntry) bool { return entry.ID() == id })
}

// KeptUntil returns the date until which the backup with an ID is kept, or the zero time.
func (o *Overview) KeptUntil(id string) time.Time {
	for _, entry := range o.manifests {
		if entry.ID() == id {
			return keptUntil(o.holds, entry.Ended)
		}
	}
	return time.Time{}
}

// IsEmpty reports whether there are no manifests.
func (o *Overview) IsEmpty() bool { return len(o.manifests) == 0 }

// HasLost reports whether the manifest of the backup with an ID has vanished.
func (o *Overview) HasLost(id string) bool {
	return slices.ContainsFunc(o.lost, func(entry CatalogEntry) bool { return entry.ID() == id })
}

// NewestLost returns the ID of the newest backup whose manifest has vanished, or "" if there is none.
func (o *Overview) NewestLost() string {
	if len(o.lost) == 0 {
		return ""
	}
	return o.lost[len(o.lost)-1].ID()
}

// Predates reports whether the location looks as it did before a cluster claimed it with the mark of this
// number. It has then been emptied, replaced or rolled back as a whole, which leaves no trace in itself.
func (o *Overview) Predates(cluster string, mark int64) bool {
	if o.owner == nil {
		return !o.isOwnerUnreadable // a record that cannot be read just now may be intact
	}
	return o.owner.Cluster == cluster && o.owner.Mark.Number < mark
}

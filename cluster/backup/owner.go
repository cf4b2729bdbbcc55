package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// ownerPath is the record that names the one cluster which may write to a location.
const ownerPath = stateDir + "/rondo-owner.json"

// ErrNotOwner means that another cluster writes to the location.
var ErrNotOwner = errors.New("the backup location belongs to another cluster")

// owner identifies a cluster at one point of its history; see api.Lineage.
type owner struct {
	Cluster   string          `json:"cluster"`
	Epoch     uint64          `json:"epoch,omitempty"`
	Mark      api.LineageMark `json:"mark,omitzero"`
	Processes []string        `json:"processes,omitempty"`
}

// isSameAs reports whether two records, which may be nil, are from the same claim.
func (o *owner) isSameAs(other *owner) bool {
	return o != nil && other != nil && o.Cluster == other.Cluster && o.Mark == other.Mark
}

// nextOwner returns the record that replaces previous, which may be nil. Its epoch never decreases, or the
// cluster that has lost a location to a forced backup could take it back.
func nextOwner(previous *owner, lineage *api.Lineage) owner {
	next := owner{Cluster: lineage.Cluster, Epoch: lineage.Epoch, Mark: lineage.Newest(), Processes: lineage.Processes}
	if previous != nil && previous.Cluster == next.Cluster {
		next.Epoch = max(next.Epoch, previous.Epoch)
	}
	return next
}

// checkSuccessor fails with ErrNotOwner unless the cluster with a lineage is the one that o has become.
func (o owner) checkSuccessor(lineage *api.Lineage) error {
	wasCopied := lineage.CopiedAfter > 0
	// A clone has only processes that were started for it, even if it rehearses a failover.
	sharesProcess := slices.ContainsFunc(lineage.Running, func(process string) bool { return slices.Contains(o.Processes, process) })
	switch {
	case o.Cluster != lineage.Cluster:
		return fmt.Errorf("%w, or to this one before it was recreated", ErrNotOwner)
	case wasCopied && o.Mark.Number <= lineage.CopiedAfter:
		return fmt.Errorf("%w: this one was started from copies of its data directories", ErrNotOwner)
	case lineage.Includes(o.Mark):
		return nil
	case o.Epoch < lineage.Epoch && sharesProcess:
		return nil // the former primary may have issued further marks while it was cut off
	case o.Epoch > lineage.Epoch:
		return fmt.Errorf("%w, which has replaced this one in a forced failover", ErrNotOwner)
	}
	return fmt.Errorf("%w with the same ID: one of the two is a clone, or this one was rolled back", ErrNotOwner)
}

// BelongsTo reports whether the backup is from the past of the cluster with a lineage.
func (b *Backup) BelongsTo(lineage *api.Lineage) bool {
	return b.Cluster == lineage.Cluster && (lineage.Includes(b.Mark) || b.Mark.Number <= lineage.Forgotten)
}

// readOwner returns the owner of a location, or nil if it has none.
func readOwner(ctx context.Context, s store.Store) (*owner, error) {
	// A listing tells a location that is out of reach from one file that cannot be read.
	files, err := s.List(ctx, stateDir)
	if err != nil {
		return nil, err
	}
	recorded, err := readRecord[owner](ctx, s, ownerPath)
	isListed := slices.ContainsFunc(files, func(file store.File) bool { return file.Name == ownerPath })
	if errors.Is(err, store.ErrUnreadable) && !isListed {
		err = nil // some S3 servers report a missing object as forbidden, if a policy limits listings to a prefix
	}
	if err != nil || recorded != nil {
		return recorded, err
	}

	// The location is new, the record is damaged, or an earlier version of Rondo wrote the backups.
	catalog, err := ReadCatalogFor(ctx, s, "", nil)
	if err != nil {
		return nil, err
	}
	if err := catalog.CheckReadable(); err != nil {
		return nil, err
	}
	newest := catalog.LastIntact()
	if newest == nil {
		return nil, nil
	}
	return &owner{Cluster: newest.Cluster, Epoch: newest.Epoch, Mark: newest.Mark}, nil
}

// LineageFunc returns the lineage of a cluster, if possible with a new mark.
type LineageFunc func(ctx context.Context) (*api.Lineage, error)

// checkOwner returns the lineage of a cluster, and ErrNotOwner unless it may write to a location whose
// owner has just been read. In that order, the lineage includes any mark that this cluster has put there.
func checkOwner(ctx context.Context, current *owner, getLineage LineageFunc) (*api.Lineage, error) {
	lineage, err := getLineage(ctx)
	if err != nil || current == nil {
		return lineage, err
	}
	return lineage, current.checkSuccessor(lineage)
}

// RenewOwnership puts a new mark on a location, which shuts out the clones that were made until now. It
// fails with ErrNotOwner if the location is not the cluster's, and does nothing if it has no backups.
func RenewOwnership(ctx context.Context, s store.Store, getLineage LineageFunc) error {
	// Without backups, the record is left to age, so that it does not outlast whatever has removed them.
	manifests, _, err := listManifests(ctx, s)
	if err != nil || len(manifests) == 0 {
		return err
	}
	before, err := readOwner(ctx, s)
	if err != nil || before == nil {
		return err
	}
	lineage, err := checkOwner(ctx, before, getLineage)
	if err != nil {
		return err
	}
	// Issuing a mark takes a while, and a takeover during that time must not be undone.
	current, err := readOwner(ctx, s)
	if err != nil || !before.isSameAs(current) {
		return err
	}
	return writeRecord(ctx, s, ownerPath, nextOwner(current, lineage))
}

package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// Catalog lists all manifests in a store, oldest first. It includes unusable ones, so that an older
// backup is never mistaken for the newest.
type Catalog []CatalogEntry

// CatalogEntry is one manifest. Exactly one of Backup and Err is set.
type CatalogEntry struct {
	// Number and Ended come from the file name, so they are known even if the content is damaged.
	Number int64
	Ended  time.Time

	Backup *Backup
	Err    *FileError

	path     string
	modified time.Time // by the store's clock
	fence    fence     // the newest one in the store
	isHidden bool      // it is late and lacks files, so catalogs omit it
}

// ID returns the Name of the backup.
func (e *CatalogEntry) ID() string { return e.Ended.Format(time.RFC3339) }

// isForeign reports whether the backup is known not to be of the cluster with a lineage, which may be nil.
func (e *CatalogEntry) isForeign(lineage *api.Lineage) bool {
	return lineage != nil && e.Backup != nil && !e.Backup.BelongsTo(lineage)
}

// parseManifestName returns the entry for a file name, or false if that is not the name of a
// manifest.
func parseManifestName(name string) (CatalogEntry, bool) {
	match := manifestName.FindStringSubmatch(name)
	if match == nil {
		return CatalogEntry{}, false
	}
	ended, err := time.Parse(manifestTimeFormat, match[1])
	if err != nil {
		return CatalogEntry{}, false
	}
	number, err := strconv.ParseInt(match[2], 10, 64)
	if err != nil {
		return CatalogEntry{}, false
	}
	return CatalogEntry{Number: number, Ended: ended, path: name}, true
}

// ReadCatalog reads all manifests in a store. A damaged, lost or unreadable one does not make it fail,
// but gets a CatalogEntry with Err set. It omits a manifest that was published after its files were pruned.
func ReadCatalog(ctx context.Context, s store.Store) (Catalog, error) {
	return ReadPartialCatalog(ctx, s, func(*Backup) bool { return true })
}

// ReadPartialCatalog is like ReadCatalog for callers that cannot hold thousands of manifests in memory.
// It calls isWanted for each intact backup, oldest first. It omits those that are not wanted, except for
// the newest one and the predecessors of unusable manifests.
func ReadPartialCatalog(ctx context.Context, s store.Store, isWanted func(*Backup) bool) (Catalog, error) {
	listed, err := listWithLost(ctx, s)
	if err != nil {
		return nil, err
	}
	var catalog Catalog
	lastIsUnwanted := false
	for i, entry := range listed {
		exists, err := readEntry(ctx, s, &entry, i == len(listed)-1)
		if err != nil {
			return nil, err
		}
		if !exists {
			continue
		}
		if lastIsUnwanted && entry.Backup != nil {
			catalog = catalog[:len(catalog)-1]
		}
		catalog = append(catalog, entry)
		lastIsUnwanted = entry.Backup != nil && !isWanted(entry.Backup)
	}
	return catalog, nil
}

// ReadCatalogFor is like ReadCatalog, but reads only the manifests that a restore needs: that of the
// backup with the given Name, the newest one, and the predecessors of those that are unusable.
// Unless lineage is nil, it also reads the newest backup of that cluster.
func ReadCatalogFor(ctx context.Context, s store.Store, name string, lineage *api.Lineage) (Catalog, error) {
	listed, err := listWithLost(ctx, s)
	if err != nil {
		return nil, err
	}
	var catalog Catalog
	needsIntact := true
	needsOwn := true
	for i, entry := range slices.Backward(listed) {
		isNeeded := needsIntact || entry.ID() == name
		if !isNeeded && !needsOwn {
			continue
		}
		exists, err := readEntry(ctx, s, &entry, i == len(listed)-1)
		if err != nil {
			return nil, err
		}
		if !exists || !isNeeded && entry.isForeign(lineage) {
			continue
		}
		catalog = append(catalog, entry)
		needsIntact = entry.Backup == nil
		if entry.Backup != nil && !entry.isForeign(lineage) {
			needsOwn = false
		}
	}
	slices.Reverse(catalog)
	return catalog, nil
}

// readEntry sets the Backup or the Err of a listed entry. exists is false if the backup was pruned.
func readEntry(ctx context.Context, s store.Store, entry *CatalogEntry, isNewest bool) (exists bool, err error) {
	if entry.Err != nil { // it is lost
		return true, nil
	}
	entry.Backup, err = readManifest(ctx, s, entry.path)
	if errors.Is(err, errMissing) && !isNewest {
		return false, nil // another process has just pruned it; retention never removes the newest
	}
	if err == nil && entry.isLate() {
		err = checkFilesExist(ctx, s, entry.Backup)
	}
	if errors.Is(err, errFileRemoved) {
		entry.isHidden = true
		return false, nil
	}
	if err != nil && !errors.As(err, &entry.Err) {
		return false, err
	}
	return true, nil
}

// listManifests returns the entries of all manifests, oldest first, without reading them. It also returns
// the newest fence.
func listManifests(ctx context.Context, s store.Store) ([]CatalogEntry, fence, error) {
	files, err := s.List(ctx, manifestDir)
	if err != nil {
		return nil, fence{}, err
	}
	newestFence, err := readFence(ctx, s, files)
	if err != nil {
		return nil, fence{}, err
	}
	var listed []CatalogEntry
	for _, f := range files {
		if entry, ok := parseManifestName(f.Name); ok {
			entry.modified = f.Modified
			entry.fence = newestFence
			listed = append(listed, entry)
		}
	}
	slices.SortFunc(listed, compareEntries)
	return listed, newestFence, nil
}

func compareEntries(a, b CatalogEntry) int {
	return cmp.Or(cmp.Compare(a.Number, b.Number), a.Ended.Compare(b.Ended))
}

// readManifest reads and decodes a manifest. Errors that concern only this file are a *FileError.
func readManifest(ctx context.Context, s store.Store, path string) (*Backup, error) {
	text, err := readFile(ctx, s, path)
	if err != nil {
		return nil, err
	}
	b, err := decodeManifest(path, text)
	if err != nil {
		return nil, &FileError{path, err}
	}
	return b, nil
}

// IntactBackups returns the backups whose manifests can be used, oldest first.
func (c Catalog) IntactBackups() []*Backup {
	var intact []*Backup
	for _, entry := range c {
		if entry.Backup != nil {
			intact = append(intact, entry.Backup)
		}
	}
	return intact
}

// LastIntact returns the newest of IntactBackups, or nil if there is none.
func (c Catalog) LastIntact() *Backup {
	intact := c.IntactBackups()
	if len(intact) == 0 {
		return nil
	}
	return intact[len(intact)-1]
}

// ManifestErrors returns the errors of the manifests that are damaged or unreadable.
func (c Catalog) ManifestErrors() []*FileError {
	var unusable []*FileError
	for _, entry := range c {
		if entry.Err != nil {
			unusable = append(unusable, entry.Err)
		}
	}
	return unusable
}

// CheckReadable returns a *FileError if a manifest is unreadable. Unlike a damaged one, it may
// describe a good backup, whose cluster, encryption and files are then unknown.
func (c Catalog) CheckReadable() error {
	for _, err := range c.ManifestErrors() {
		if err.IsUnreadable() {
			return err
		}
	}
	return nil
}

// Until returns the catalog up to and including the backup that a time selects, which is the newest
// one that was complete by then. The exact time of an intact backup always selects that backup,
// even if the clock was set back afterwards. The zero time selects the newest. The result is empty
// if there is no such backup.
func (c Catalog) Until(at time.Time) Catalog {
	if at.IsZero() {
		return c
	}
	for i, entry := range slices.Backward(c) {
		if entry.Backup != nil && entry.Ended.Equal(at) {
			return c[:i+1]
		}
	}
	for i, entry := range slices.Backward(c) {
		if !entry.Ended.After(at) {
			return c[:i+1]
		}
	}
	return nil
}

// PreferOwn returns the catalog without the backups of other clusters, unless the cluster with a lineage has
// none. It keeps the backup that ended exactly at a time, and the unusable manifests, which may be its own.
func (c Catalog) PreferOwn(lineage *api.Lineage, at time.Time) Catalog {
	own := slices.DeleteFunc(slices.Clone(c), func(entry CatalogEntry) bool {
		return entry.isForeign(lineage) && !entry.Ended.Equal(at)
	})
	if own.LastIntact() == nil {
		return c
	}
	return own
}

// BestToRevert returns the backup that can revert the most changes since a time: the newest before it, or else the
// oldest. Like PreferOwn, it prefers those of the cluster with a lineage. The catalog must not be empty.
func (c Catalog) BestToRevert(lineage *api.Lineage, since time.Time) CatalogEntry {
	own := c.PreferOwn(lineage, time.Time{})
	return own[max(0, len(own.Until(since))-1)]
}

package backup

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// inventory knows which backups need which files. Backups share most of their files, so it takes a small
// part of the memory of all manifests, and it reads each manifest only once. The zero value is empty.
type inventory struct {
	catalog Catalog // its backups have no ranges and no buckets
	fence   fence
	listed  map[string]bool // paths of the manifests that were found, including hidden ones
	lost    []CatalogEntry  // see listLost

	files   []File
	numbers map[string]int    // positions in files, by path
	needs   map[string]bitmap // positions of the files of each intact backup, by the path of its manifest

	sidecars bitmap // positions of the files that no restore needs
}

// refresh brings the inventory up to date.
func (inv *inventory) refresh(ctx context.Context, s store.Store) error {
	listed, newestFence, err := listManifests(ctx, s)
	if err != nil {
		return err
	}
	known := map[string]CatalogEntry{}
	for _, entry := range inv.catalog {
		known[entry.path] = entry
	}

	var catalog Catalog
	paths := map[string]bool{}
	for i, entry := range listed {
		paths[entry.path] = true
		if cached := known[entry.path]; cached.Backup != nil && cached.modified.Equal(entry.modified) {
			entry.Backup = cached.Backup
			catalog = append(catalog, entry)
			continue
		}
		exists, err := readEntry(ctx, s, &entry, i == len(listed)-1)
		if err != nil {
			return err
		}
		if !exists {
			paths[entry.path] = entry.isHidden
			continue
		}
		if entry.Backup != nil {
			inv.addFiles(entry.Backup)
			entry.Backup.Ranges = nil
			entry.Backup.Buckets = nil
		}
		catalog = append(catalog, entry)
	}
	inv.catalog = catalog
	inv.fence = newestFence
	inv.listed = paths
	inv.lost, err = listLost(ctx, s)
	return err
}

func (inv *inventory) addFiles(b *Backup) {
	if inv.numbers == nil {
		inv.numbers = map[string]int{}
		inv.needs = map[string]bitmap{}
	}
	var needs bitmap
	for file := range b.Files() {
		number, isKnown := inv.numbers[file.path()]
		if !isKnown {
			number = len(inv.files)
			inv.numbers[file.path()] = number
			inv.files = append(inv.files, file)
		}
		needs.add(number)
	}
	inv.needs[b.path()] = needs

	sidecars := b.Digests.files()
	for i := range b.Ranges {
		sidecars = append(sidecars, b.Ranges[i].Index.files()...)
	}
	for _, file := range sidecars {
		inv.sidecars.add(inv.numbers[file.path()])
	}
}

// restoreNeeds reports whether a restore of a backup reads the file with a path.
func (inv *inventory) restoreNeeds(entry CatalogEntry, path string) bool {
	number, isKnown := inv.numbers[path]
	needs := inv.needs[entry.path]
	return isKnown && needs.has(number) && !inv.sidecars.has(number)
}

// neededFiles returns the files that the manifests in the catalog refer to, by path.
func (inv *inventory) neededFiles() map[string]File {
	union := make(bitmap, len(inv.files)/8+1)
	for _, entry := range inv.catalog {
		for i, bits := range inv.needs[entry.path] {
			union[i] |= bits
		}
	}
	needed := map[string]File{}
	for path, number := range inv.numbers {
		if union.has(number) {
			needed[path] = inv.files[number]
		}
	}
	return needed
}

// lastNumber returns the highest number that a manifest may have had. It is at least the current time in
// seconds, so that the next backups also follow lost ones that are put back later.
func (inv *inventory) lastNumber(now time.Time) int64 {
	last := max(inv.fence.number, now.Unix())
	for _, entry := range slices.Concat(inv.catalog, inv.lost) {
		last = max(last, entry.Number)
	}
	return last
}

// previousBackupTime returns when the second newest manifest was written, by the store's clock. It returns
// the zero time if there is none.
func (inv *inventory) previousBackupTime() time.Time {
	if len(inv.catalog) < 2 {
		return time.Time{}
	}
	return inv.catalog[len(inv.catalog)-2].modified
}

// nextFence returns a fence that knows the manifests in the catalog, and the lost ones.
func (inv *inventory) nextFence(now time.Time) fence {
	next := fence{number: inv.lastNumber(now), known: map[string]bool{}}
	for _, entry := range slices.Concat(inv.catalog, inv.lost) {
		next.known[entry.path] = !entry.isLate()
	}
	return next
}

// hasMissedManifest reports whether a manifest has appeared since the last refresh.
func (inv *inventory) hasMissedManifest(ctx context.Context, s store.Store) (bool, error) {
	listed, _, err := listManifests(ctx, s)
	return slices.ContainsFunc(listed, func(entry CatalogEntry) bool { return !inv.listed[entry.path] }), err
}

// listDataFiles returns the data files in a store, by path.
func listDataFiles(ctx context.Context, s store.Store) (map[string]store.File, error) {
	files, err := s.List(ctx, dataDir)
	if err != nil {
		return nil, err
	}
	byPath := map[string]store.File{}
	for _, file := range files {
		if dataName.MatchString(file.Name) {
			byPath[file.Name] = file
		}
	}
	return byPath, nil
}

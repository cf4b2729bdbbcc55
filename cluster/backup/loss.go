package backup

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// A marker is a file that is written after a manifest, and removed before it. One without a manifest
// therefore proves that something other than Rondo has removed that. Unlike a list of the expected backups,
// markers stay correct in a full location and with concurrent runs.
const markerPrefix = markerDir + "/rondo-"

var markerContent = []byte("Rondo reports a lost backup if the manifest of this name is missing.\n")

func markerPath(manifestPath string) string {
	return markerPrefix + strings.TrimPrefix(manifestPath, manifestDir+"/")
}

// listLost returns an entry with an error for each manifest that has vanished, oldest first.
func listLost(ctx context.Context, s store.Store) ([]CatalogEntry, error) {
	lost, err := listMarkers(ctx, s)
	if err != nil {
		return nil, err
	}
	manifests, _, err := listManifests(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, entry := range manifests {
		delete(lost, entry.path)
	}
	if len(lost) == 0 {
		return nil, nil
	}

	// Another process may have pruned them between the two listings.
	remaining, err := listMarkers(ctx, s)
	if err != nil {
		return nil, err
	}
	var confirmed []CatalogEntry
	for path := range lost {
		if entry, exists := remaining[path]; exists {
			entry.Err = &FileError{File: path, Err: errMissing}
			confirmed = append(confirmed, entry)
		}
	}
	slices.SortFunc(confirmed, compareEntries)
	return confirmed, nil
}

// listWithLost is like listManifests, but includes the lost ones, so that an older backup is not mistaken for
// the newest.
func listWithLost(ctx context.Context, s store.Store) ([]CatalogEntry, error) {
	listed, _, err := listManifests(ctx, s)
	if err != nil {
		return nil, err
	}
	lost, err := listLost(ctx, s)
	listed = append(listed, lost...)
	slices.SortFunc(listed, compareEntries)
	return listed, err
}

// listMarkers returns an entry for each marker, by the path of its manifest.
func listMarkers(ctx context.Context, s store.Store) (map[string]CatalogEntry, error) {
	files, err := s.List(ctx, markerDir)
	if err != nil {
		return nil, err
	}
	entries := map[string]CatalogEntry{}
	for _, file := range files {
		if entry, ok := parseManifestName(manifestDir + "/" + strings.TrimPrefix(file.Name, markerPrefix)); ok {
			entry.modified = file.Modified
			entries[entry.path] = entry
		}
	}
	return entries, nil
}

// addMissingMarkers marks the manifests of earlier versions of Rondo, and those whose writers were killed.
func (l *Location) addMissingMarkers(ctx context.Context) error {
	markers, err := listMarkers(ctx, l.store)
	if err != nil {
		return err
	}
	for _, entry := range l.inventory.catalog {
		if _, exists := markers[entry.path]; exists {
			continue
		}
		if err := l.store.Put(ctx, markerPath(entry.path), markerContent); err != nil {
			return err
		}
		_, err := l.store.Get(ctx, entry.path)
		if errors.Is(err, store.ErrNotFound) { // it has just been pruned
			err = l.store.Remove(ctx, markerPath(entry.path))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ErrOnlyDataFiles means that a location has data files, but neither manifests nor an owner. A backup would
// prune those files.
var ErrOnlyDataFiles = errors.New("the location has data files, but no backups")

// checkNotOnlyDataFiles returns ErrOnlyDataFiles if that applies to a location without an owner.
func checkNotOnlyDataFiles(ctx context.Context, s store.Store) error {
	manifests, _, err := listManifests(ctx, s)
	if err != nil || len(manifests) > 0 {
		return err
	}
	files, err := listDataFiles(ctx, s)
	if len(files) > 0 {
		return ErrOnlyDataFiles
	}
	return err
}

// ForgetLost gives up the backups whose manifests have vanished, so that their files can be pruned.
func (l *Location) ForgetLost(ctx context.Context) error {
	lost, err := listLost(ctx, l.store)
	if err != nil {
		return err
	}
	for _, entry := range lost {
		l.hasLeftovers = true
		if err := l.store.Remove(ctx, markerPath(entry.path)); err != nil {
			return err
		}
	}
	return nil
}

// putManifest stores a manifest and its marker.
func putManifest(ctx context.Context, s store.Store, path string, content []byte) error {
	if err := s.Put(ctx, path, content); err != nil {
		return err
	}
	return s.Put(ctx, markerPath(path), markerContent)
}

// removeManifest removes a manifest and its marker.
func removeManifest(ctx context.Context, s store.Store, path string) error {
	if err := s.Remove(ctx, markerPath(path)); err != nil {
		return err
	}
	if err := s.Remove(ctx, path); err != nil {
		return err
	}
	return s.Remove(ctx, markerPath(path)) // addMissingMarkers may have written it meanwhile
}

package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// Retention is a retention policy such as "24h,7d,12w". It keeps the newest backup of each of the
// last 24 hours, 7 days and 12 weeks that have a backup. *Retention implements pflag.Value.
type Retention []retentionRule

// retentionRule keeps one backup in each of the last count periods.
type retentionRule struct {
	count int
	unit  byte // a key of retentionUnits
}

// retentionUnits are the periods of a Retention. Days begin at midnight UTC, and weeks on Monday.
var retentionUnits = map[byte]time.Duration{'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour}

// String formats the rules in the syntax of Set.
func (r *Retention) String() string {
	var parts []string
	for _, rule := range *r {
		parts = append(parts, strconv.Itoa(rule.count)+string(rule.unit))
	}
	return strings.Join(parts, ",")
}

// Type returns the placeholder for help texts.
func (r *Retention) Type() string { return "RULES" }

// Set parses comma-separated rules.
func (r *Retention) Set(text string) error {
	*r = nil
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		digits := part[:max(len(part)-1, 0)]
		count, err := strconv.Atoi(digits)
		if err != nil || count < 1 || retentionUnits[part[len(digits)]] == 0 {
			return fmt.Errorf("%q: use numbers of hours, days and weeks, as in 24h,7d,12w", part)
		}
		*r = append(*r, retentionRule{count: count, unit: part[len(digits)]})
	}
	return nil
}

// selectKept returns the set of backups to keep. backups must be ordered oldest first.
//
// The newest two are always kept, because a concurrent run may be based on the second newest. In
// each period, the newest backup is kept, except that it never displaces a more complete one.
func (r *Retention) selectKept(backups []*Backup) map[*Backup]bool {
	kept := map[*Backup]bool{}
	for _, b := range backups[max(0, len(backups)-2):] {
		kept[b] = true
	}

	for _, rule := range *r {
		var periods []time.Time // their start times, oldest first
		best := map[time.Time]*Backup{}
		for _, b := range backups {
			period := b.Ended.Truncate(retentionUnits[rule.unit])
			previous := best[period]
			if previous == nil {
				periods = append(periods, period)
			}
			if previous == nil || b.completeness() >= previous.completeness() {
				best[period] = b
			}
		}
		for _, period := range periods[max(0, len(periods)-rule.count):] {
			kept[best[period]] = true
		}
	}
	return kept
}

// completeness ranks backups by what they may lack. Higher is better.
func (b *Backup) completeness() int {
	switch {
	case b.MayMissWrites:
		return 0
	case b.MaySplitTransactions:
		return 1
	}
	return 2
}

// PruneResult is the result of Prune.
type PruneResult struct {
	Backups int   // number of removed backups
	Bytes   int64 // size of the removed data files

	// HeldBytes is the size of the data files that were kept only because a damaged manifest may need
	// them.
	HeldBytes int64
}

// Prune removes the backups of a cluster that the rules do not keep, and then the data files that
// no remaining backup needs. It errs on the side of keeping data:
//
//   - Backups of other clusters are kept.
//   - Files are kept unless they are orphanGracePeriod older than the newest manifest, because a backup
//     that is running, or has finished since Prune began, may need them. Both times come from the
//     store, so neither a wrong clock nor a long stall of this process makes a new file look old.
//   - While a manifest is damaged, all data files are kept, because its references are unknown.
//   - While a manifest is unreadable, Prune fails and removes nothing.
func (r *Retention) Prune(ctx context.Context, s store.Store, cluster string) (PruneResult, error) {
	var pruned PruneResult
	catalog, err := ReadCatalog(ctx, s)
	if err != nil {
		return pruned, err
	}
	if err := catalog.CheckReadable(); err != nil {
		return pruned, err
	}

	if len(catalog) == 0 {
		return pruned, nil
	}
	cutoff := catalog[len(catalog)-1].modified.Add(-orphanGracePeriod)

	isForeign := func(b *Backup) bool { return b.Cluster != cluster }
	kept := r.selectKept(slices.DeleteFunc(catalog.IntactBackups(), isForeign))
	next := fence{number: catalog[len(catalog)-1].Number, known: map[string]bool{}}
	for _, entry := range catalog {
		next.known[entry.path] = !entry.isLate()
	}
	referenced := map[string]bool{}
	for _, b := range catalog.IntactBackups() {
		if kept[b] || isForeign(b) {
			for file := range b.Files() {
				referenced[file.path()] = true
			}
			continue
		}
		if err := s.Remove(ctx, b.path()); err != nil {
			return pruned, err
		}
		delete(next.known, b.path())
		pruned.Backups++
	}

	files, err := s.List(ctx, dataDir)
	if err != nil {
		return pruned, err
	}
	writeFence := sync.OnceValue(func() error { return next.write(ctx, s) })
	hasDamagedManifest := len(catalog.ManifestErrors()) > 0
	for _, file := range files {
		if !dataName.MatchString(file.Name) || referenced[file.Name] || file.Modified.After(cutoff) {
			continue
		}
		if hasDamagedManifest {
			pruned.HeldBytes += file.Size
			continue
		}
		if err := writeFence(); err != nil {
			return pruned, err
		}
		if err := s.Remove(ctx, file.Name); err != nil {
			return pruned, err
		}
		pruned.Bytes += file.Size
	}
	return pruned, nil
}

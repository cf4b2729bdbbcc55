package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/cli/backup/store"
)

// Keep says which backups stay: the newest of each of the last so many hours, days and weeks that
// have one. It is a flag, as in "24h,7d,12w".
type Keep []keepRule

type keepRule struct {
	count int
	unit  byte
}

// units are what a Keep can count. They begin at midnight, UTC, and on Mondays.
var units = map[byte]time.Duration{'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour}

// String returns what Set has read.
func (k *Keep) String() string {
	var parts []string
	for _, rule := range *k {
		parts = append(parts, strconv.Itoa(rule.count)+string(rule.unit))
	}
	return strings.Join(parts, ",")
}

// Type names the form of the flag.
func (k *Keep) Type() string { return "RULES" }

// Set reads the rules.
func (k *Keep) Set(text string) error {
	*k = nil
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		digits := part[:max(len(part)-1, 0)]
		count, err := strconv.Atoi(digits)
		if err != nil || count < 1 || units[part[len(digits)]] == 0 {
			return fmt.Errorf("%q: use numbers of hours, days and weeks, as in 24h,7d,12w", part)
		}
		*k = append(*k, keepRule{count, part[len(digits)]})
	}
	return nil
}

// selectOf returns the backups that stay, of all, which are sorted from the oldest to the newest.
// The newest two always do: another run may rest on the last one but one. Of each hour, day or week,
// the newest backup stays, but one that may miss writes never displaces one that does not.
func (k *Keep) selectOf(all []*Backup) map[*Backup]bool {
	stay := map[*Backup]bool{}
	for _, b := range all[max(0, len(all)-2):] {
		stay[b] = true
	}
	for _, rule := range *k {
		var slots []time.Time // oldest first
		best := map[time.Time]*Backup{}
		for _, b := range all {
			slot := b.Ended.Truncate(units[rule.unit])
			if best[slot] == nil {
				slots = append(slots, slot)
			}
			if best[slot] == nil || best[slot].MayMissWrites || !b.MayMissWrites {
				best[slot] = b
			}
		}
		for _, slot := range slots[max(0, len(slots)-rule.count):] {
			stay[best[slot]] = true
		}
	}
	return stay
}

// Pruned is what Prune has done.
type Pruned struct {
	Backups int   // that were removed
	Bytes   int64 // of the data files that were removed
	// HeldBytes is the size of the data files that stay only because a damaged manifest may need
	// them.
	HeldBytes int64
}

// Prune removes the backups of a cluster that the rules do not keep, and the data files that no
// backup needs. Backups of other clusters stay: two first runs at once can leave them in one place.
// Files that are younger than a day may belong to a backup that still runs, and are left for the
// next time. While a manifest is damaged, nobody knows which files it needs, so all of them stay.
// While one is unreadable, Prune fails and removes nothing.
func (k *Keep) Prune(ctx context.Context, s store.Store, cluster string) (Pruned, error) {
	var pruned Pruned
	catalog, err := ReadCatalog(ctx, s)
	if err != nil {
		return pruned, err
	}
	if err := catalog.CheckReadable(); err != nil {
		return pruned, err
	}
	all := catalog.Intact()
	damaged := catalog.Unusable()
	isForeign := func(b *Backup) bool { return b.Cluster != cluster }
	stay := k.selectOf(slices.DeleteFunc(slices.Clone(all), isForeign))
	needed := map[string]bool{}
	for _, b := range all {
		if !stay[b] && !isForeign(b) {
			if err := s.Remove(ctx, b.path()); err != nil {
				return pruned, err
			}
			pruned.Backups++
			continue
		}
		for f := range b.Files() {
			needed[f.path()] = true
		}
	}
	files, err := s.List(ctx, data)
	if err != nil {
		return pruned, err
	}
	for _, f := range files {
		if !dataName.MatchString(f.Name) || needed[f.Name] || time.Since(f.Modified) < youngFor {
			continue
		}
		if len(damaged) > 0 {
			pruned.HeldBytes += f.Size
			continue
		}
		if err := s.Remove(ctx, f.Name); err != nil {
			return pruned, err
		}
		pruned.Bytes += f.Size
	}
	return pruned, nil
}

package backup

import (
	"fmt"
	"strconv"
	"strings"
	"time"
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
// The newest two are always kept, however long ago they were made. In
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
	case len(b.Dropped) > 0:
		return 2
	}
	return 3
}

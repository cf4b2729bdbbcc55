package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// This file measures the histories of buckets with keep_history, and warns before they fill the volume.

const (
	historySampleInterval = 10 * time.Second
	historyGrowthSpan     = time.Hour      // over which growth is averaged, unless a tenth of keep_history is shorter
	historyForecast       = 24 * time.Hour // how far growth is extrapolated
)

// historySizes returns how much this node holds of each history, by the name of its bucket. It reads nothing from disk.
func historySizes(buckets *bucket.Registry, store *storage.Store) map[string]api.HistorySize {
	sizes := map[string]api.HistorySize{}
	for _, history := range buckets.Histories() {
		versions, bytes := store.Listing().HistorySize(history.Bucket)
		sizes[ring.BucketName(history.Source)] = api.HistorySize{Versions: versions, Bytes: bytes}
	}
	return sizes
}

// historyTrend holds the recent sizes of one history.
type historyTrend struct {
	keep    time.Duration
	samples []int64 // in bytes, historySampleInterval apart, oldest first
}

// withSample returns the trend with its next size.
func (t historyTrend) withSample(bytes int64, keep time.Duration) historyTrend {
	intervals := int(historySpan(keep) / historySampleInterval)
	return historyTrend{keep: keep, samples: append(t.samples[max(0, len(t.samples)-intervals):], bytes)}
}

func historySpan(keep time.Duration) time.Duration {
	return max(historySampleInterval, min(historyGrowthSpan, keep/10))
}

// forecast returns the size in bytes now, and after historyForecast. Growth ends once the history holds what is written
// within keep_history. Time without samples counts as idle, so that a short burst is never taken for the usual rate.
func (t historyTrend) forecast() (now, later float64) {
	now = float64(t.samples[len(t.samples)-1])
	perSecond := (now - float64(t.samples[0])) / historySpan(t.keep).Seconds()
	return now, max(now, min(perSecond*t.keep.Seconds(), now+perSecond*historyForecast.Seconds()))
}

// trackHistories updates in.historyWarning until ctx ends.
func (in *instance) trackHistories(ctx context.Context) {
	var trends map[string]historyTrend // by bucket name
	for pacing.Sleep(ctx, historySampleInterval) == nil {
		previous := trends
		if len(previous) > 0 && in.isReceivingOldHistory() {
			previous = nil
		}
		trends = map[string]historyTrend{}
		for name, size := range historySizes(in.buckets, in.store) {
			_, settings := in.buckets.Resolve(name)
			trends[name] = previous[name].withSample(size.Bytes, settings.KeepHistory)
		}
		in.historyWarning.Store(new(describeHistoryRisk(trends, in.store.Stats())))
	}
}

// isReceivingOldHistory reports whether the sizes of histories may grow without any write.
func (in *instance) isReceivingOldHistory() bool {
	layout := in.Layout()
	if layout == nil || layout.Phase() != ring.Stable || !in.store.Stats().LiveKeysKnown {
		return true
	}
	repair := in.repairer.Status().Repair
	return repair.Recovering > 0 || repair.CatchingUp > 0
}

// describeHistoryRisk returns the message of api.WarningHistorySize, or "" if the histories fit. It has no figures, so that
// the messages of several nodes merge.
func describeHistoryRisk(trends map[string]historyTrend, stats storage.Stats) string {
	var size, growth, largestSize float64
	largest := ""
	for _, name := range slices.Sorted(maps.Keys(trends)) {
		now, later := trends[name].forecast()
		size += now
		growth += later - now
		if later > largestSize {
			largest = name
			largestSize = later
		}
	}
	if size == 0 || stats.TotalBytes == 0 {
		return ""
	}

	// The sizes are counted before compression, but a history cannot be larger than the whole store.
	compression := min(1, float64(stats.DiskBytes)/size)
	size *= compression
	growth *= compression
	room := float64(max(0, stats.FreeBytes-stats.ReserveBytes))
	var problem string
	switch {
	case size > room && size > float64(stats.TotalBytes)/4:
		problem = "takes over a quarter of the volume, and more than is left"
	case growth > room && size > room/10: // a small history leaves time to see whether the growth lasts
		problem = "will fill the volume within a day if it keeps growing like this"
	default:
		return ""
	}
	return fmt.Sprintf("history %s, above all that of bucket %[2]s; enlarge the volume, shorten keep_history with PATCH /v1/buckets/%[2]s (that frees space only while all members are up), or delete a busy key and its history with DELETE /v1/kv/%[2]s/KEY?erase=true.", problem, largest)
}

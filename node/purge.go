package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// purgeProgressInterval is the time between two log lines about a long purge.
const purgeProgressInterval = 30 * time.Second

// purgeBuckets deletes this node's replicas of dropped and superseded buckets, until ctx ends. It runs
// once after each start, because an earlier purge may be unfinished, and whenever the settings change.
// Comparing them would not do, because a table can come and go without leaving a trace in them.
func (in *instance) purgeBuckets(ctx context.Context) {
	backoff := pacing.Backoff{Initial: time.Second, Max: time.Minute}
	var purged ring.SettingsID // of the settings before the last complete purge
	for ctx.Err() == nil {
		layout := in.members.Layout()
		if layout == nil || layout.SettingsID() == purged || !hasHadBucketChanges(layout) {
			in.layoutRevised.Wait(ctx, time.Hour)
			continue
		}

		err := in.purgeOnce(ctx)
		if err == nil {
			purged = layout.SettingsID()
			backoff.Reset()
			continue
		}
		isExpected := ctx.Err() != nil || errors.Is(err, storage.ErrTreeNotReady)
		if !isExpected {
			in.log.Warn("cannot save or delete the keys of a dropped or re-created bucket; retrying", "error", err)
		}
		in.layoutRevised.Wait(ctx, backoff.Next())
	}
}

// hasHadBucketChanges reports whether any bucket was ever configured or dropped.
func hasHadBucketChanges(layout *ring.Layout) bool {
	_, encoded := layout.Settings()
	return len(encoded) > 0
}

func (in *instance) purgeOnce(ctx context.Context) error {
	load := pacing.Load{Pressure: in.coordinator.LatencyPressure}
	slicer := load.NewTimeSlicer(false)
	lastProgress := time.Now()
	return in.store.PurgeEndedGenerations(ctx, storage.PurgeOptions{
		Save: func(key ring.Key, object vclock.Object) error {
			values, err := in.valuesToSave(ctx, key, object)
			if err != nil {
				return err
			}
			// The values may not be valid under the bucket's new settings.
			return in.saveRecovered(ctx, key, values, "the bucket was created while this node was unreachable")
		},
		Pace: func() {
			slicer.Yield()
			if time.Since(lastProgress) >= purgeProgressInterval {
				lastProgress = time.Now()
				in.log.Info("deleting the keys of dropped buckets", "remaining", in.store.KeysToPurge())
			}
		},
		Done: func(bucket string, objects int) {
			level := slog.LevelInfo
			if objects == 0 {
				level = slog.LevelDebug
			}
			in.log.Log(ctx, level, "deleted the keys of a dropped or re-created bucket", "bucket", ring.BucketName(bucket), "keys", objects)
		},
	})
}

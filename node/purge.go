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
// once after each start, because an earlier purge may be unfinished, and whenever a generation ends.
func (in *instance) purgeBuckets(ctx context.Context) {
	backoff := pacing.Backoff{Initial: time.Second, Max: time.Minute}
	purged := uint64(0) // the result of EndedGenerations before the last complete purge
	for ctx.Err() == nil {
		ended := in.buckets.EndedGenerations()
		if ended == purged || in.members.Layout() == nil {
			in.layoutRevised.Wait(ctx, time.Hour)
			continue
		}

		err := in.purgeOnce(ctx)
		if err == nil {
			purged = ended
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

package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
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
	reported := map[string]bool{} // by bucket ID
	return in.store.PurgeEndedGenerations(ctx, storage.PurgeOptions{
		Save: func(key ring.Key, object vclock.Object) error {
			visible := in.coordinator.VisibleObject(object)
			if visible.CountValues() == 0 {
				return nil
			}
			if err := in.recoverValues(ctx, key, visible); err != nil {
				return err
			}
			in.recoveredKeys.Add(1)
			if !reported[key.Bucket] {
				reported[key.Bucket] = true
				name := ring.BucketName(key.Bucket)
				in.log.Warn("a bucket was created while this node was unreachable and had writes to it; moving them to a separate bucket for review", "bucket", name, "moved_to", name+api.RecoveredSuffix)
				in.history.RecordRecoveredWrites(name)
			}
			return nil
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

// recoverValues writes the values of a key in a superseded generation to the bucket's recovered bucket.
// They were acknowledged by nodes that could not be asked when the bucket was created, and they may not
// be valid under its new settings. Each value becomes a sibling, unless an equal one exists, so that
// retries and other replicas add nothing.
func (in *instance) recoverValues(ctx context.Context, key ring.Key, visible vclock.Object) error {
	if reason := kv.ReadOnlyReason(in.Layout()); reason != "" {
		return errors.New(reason)
	}

	recoveredName := ring.BucketName(key.Bucket) + api.RecoveredSuffix
	recoveredID, _ := in.buckets.Resolve(recoveredName)
	recoveredKey := ring.NewKey(recoveredID, key.Name)
	existing, err := in.coordinator.Get(ctx, recoveredKey, quorum.ReadOptions{})
	if err != nil {
		return fmt.Errorf("read from %s: %w", recoveredName, err)
	}

	for _, value := range visible.Siblings {
		isEqual := func(other vclock.Sibling) bool {
			return !other.Tombstone && other.ContentType == value.ContentType && other.Expiry == value.Expiry && bytes.Equal(other.Value, value.Value)
		}
		if value.Tombstone || slices.ContainsFunc(existing.Object.Siblings, isEqual) {
			continue
		}
		value.Value = bytes.Clone(value.Value) // a write that fails may still be using its bytes
		_, err := in.coordinator.Put(ctx, recoveredKey, request.RestoreValue([]vclock.Sibling{value}, 0), quorum.WriteOptions{EmptyContext: true})
		if err != nil {
			return fmt.Errorf("write to %s: %w", recoveredName, err)
		}
	}
	return nil
}

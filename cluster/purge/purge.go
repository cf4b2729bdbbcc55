// Package purge deletes the keys of dropped and superseded buckets, and saves acknowledged writes that
// cannot stay in their bucket.
//
// A node that is cut off may acknowledge writes that cannot be merged later: the bucket was created
// with other settings in the meantime, or the node was removed from the ring. Before the local copy is
// deleted, such writes are added as siblings to a bucket whose name ends in api.RecoveredSuffix, where
// an operator can review them.
package purge

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/cluster/clock"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// progressInterval is the time between two log lines about a long purge.
const progressInterval = 30 * time.Second

// Membership is this node's view of the cluster.
type Membership interface {
	Layout() *ring.Layout // nil until one is known
}

// Config configures a Purger. All fields are required.
type Config struct {
	Store       *storage.Store
	Coordinator *quorum.Coordinator
	Buckets     *bucket.Registry
	Membership  Membership
	Throttle    pacing.Throttle
	Logger      *slog.Logger
	Clock       *clock.Clock // decides whether a value has expired

	// ReadOnlyReason returns "" if writes are allowed.
	ReadOnlyReason func() string

	// OnRecovered is called when writes of a bucket have been saved, at most once a minute per bucket.
	OnRecovered func(bucket string)
}

// Purger purges buckets and saves recovered writes on one node. It is safe for concurrent use.
type Purger struct {
	config        Config
	layoutRevised pacing.Signal // wakes Run
	recoveredKeys atomic.Int64

	// saving is a mutex that is held during a save, and guards lastSaved. All owners decline an object at
	// about the same time, and each concurrent save would add a sibling.
	saving    chan struct{}
	lastSaved map[string]time.Time // by bucket name
}

// New returns a Purger. It starts no goroutines.
func New(config Config) *Purger {
	return &Purger{
		config:        config,
		layoutRevised: pacing.NewSignal(),
		saving:        make(chan struct{}, 1),
		lastSaved:     map[string]time.Time{},
	}
}

// LayoutChanged tells Run that the bucket settings may have changed. It does not block.
func (p *Purger) LayoutChanged() { p.layoutRevised.Notify() }

// Run deletes this node's replicas of dropped and superseded buckets, until ctx ends. It purges
// once after each start, because an earlier purge may be unfinished, and whenever the settings change.
// It compares their ID, because a table can come and go without leaving a trace in their content.
func (p *Purger) Run(ctx context.Context) {
	backoff := pacing.Backoff{Initial: time.Second, Max: time.Minute}
	var purged *ring.Layout // the newest layout under which nothing is left to purge
	for ctx.Err() == nil {
		layout := p.config.Membership.Layout()
		if !needsPurge(layout, purged) {
			purged = layout
			p.layoutRevised.Wait(ctx, time.Hour)
			continue
		}

		err := p.purgeOnce(ctx)
		if err == nil {
			purged = layout
			backoff.Reset()
			continue
		}
		isExpected := ctx.Err() != nil || errors.Is(err, storage.ErrTreeNotReady)
		if !isExpected {
			p.config.Logger.Warn("cannot save or delete the keys of a dropped or re-created bucket; retrying", "error", err)
		}
		p.layoutRevised.Wait(ctx, backoff.Next())
	}
}

// needsPurge reports whether a bucket may have ended between two layouts, either of which may be nil.
func needsPurge(layout, purged *ring.Layout) bool {
	if layout == nil || !hasHadBucketChanges(layout) || layout.OnlyJobsChangedSince(purged) {
		return false
	}
	return purged == nil || layout.SettingsID() != purged.SettingsID()
}

// hasHadBucketChanges reports whether any bucket was ever configured or dropped.
func hasHadBucketChanges(layout *ring.Layout) bool {
	_, encoded := layout.Settings()
	return len(encoded) > 0
}

func (p *Purger) purgeOnce(ctx context.Context) error {
	task := p.config.Throttle.Begin(pacing.Maintenance)
	lastProgress := time.Now()
	return p.config.Store.PurgeEndedGenerations(ctx, storage.PurgeOptions{
		Save: func(key ring.Key, object vclock.Object) error {
			values, err := p.valuesToSave(ctx, object)
			if err != nil {
				return err
			}
			// The values may not be valid under the bucket's new settings.
			return p.saveRecovered(ctx, key, values, "the bucket was created while this node was unreachable")
		},
		Pace: func() {
			_ = task.YieldForWrite(ctx, 1, 0) // the store checks ctx
			if time.Since(lastProgress) >= progressInterval {
				lastProgress = time.Now()
				p.config.Logger.Info("deleting the keys of dropped buckets", "remaining", p.config.Store.KeysToPurge())
			}
		},
		Done: func(bucket string, objects int) {
			level := slog.LevelInfo
			if objects == 0 {
				level = slog.LevelDebug
			}
			p.config.Logger.Log(ctx, level, "deleted the keys of a dropped or re-created bucket", "bucket", ring.BucketName(bucket), "keys", objects)
		},
	})
}

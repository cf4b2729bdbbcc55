package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const (
	// maxCopies is how many tables a node fills at once.
	maxCopies = 4

	// copySegments is the number of parts in which a table is copied. It cannot change, because the stored progress
	// counts them. A cursor would be more exact, but would show a key to all who can see the settings.
	copySegments = 64

	// checkpointInterval is the shortest time between two updates of the progress, which all members agree on.
	checkpointInterval = 10 * time.Second

	// copyPageSize is how many items are copied at once, and copyTimeout how long that may take.
	copyPageSize = 500
	copyTimeout  = 30 * time.Second
)

// errRestoreEnded means that the table was deleted, or that another member has completed it.
var errRestoreEnded = errors.New("the restore has ended")

// restoreSource returns the ID of the bucket from which a table is restored, or why it can never be completed.
func restoreSource(buckets Buckets, restore *schema.Restore, now time.Time) (string, error) {
	history, isKept := buckets.KeptHistory(restore.History)
	if !isKept || uint64(restore.At.UnixNano()) < history.WindowStart(now) {
		return "", fmt.Errorf("it has lost access to the history of table %s at %s: delete the new table, and restore again", restore.Source, restore.At.Format(time.RFC3339))
	}
	return history.Source, nil
}

// whyIncomplete returns the message for a request that is refused while a table is being restored.
func (x *operationCall) whyIncomplete(t *table) string {
	if _, err := restoreSource(x.config.Buckets, &t.Restore, x.config.Now()); err != nil {
		return fmt.Sprintf("the restore of table %s cannot finish, because %v", t.name, err)
	}
	return fmt.Sprintf("table %s is being restored: wait until it is ACTIVE", t.name)
}

// startCopy fills a table that is being restored, in the background, unless this node does so already or is busy.
func (e *Expirer) startCopy(ctx context.Context, t *expiringTable) {
	if _, isRunning := e.copying.LoadOrStore(t.bucketID, true); isRunning {
		return
	}
	started := e.copies.TryGo(func() error {
		defer e.copying.Delete(t.bucketID)
		(&tableCopy{expirer: e, target: t, segment: t.Restore.Copied, savedAt: time.Now()}).run(ctx)
		return nil
	})
	if !started {
		e.copying.Delete(t.bucketID)
	}
}

// tableCopy copies the past of a table into a new one. Every step can be repeated, also by two members at once.
type tableCopy struct {
	expirer *Expirer
	target  *expiringTable

	segment int       // the first that is incomplete
	cursor  string    // within that segment
	savedAt time.Time // of the last checkpoint
}

// run returns when the table is complete, or can no longer be completed by this node.
func (c *tableCopy) run(ctx context.Context) {
	const warning = "cannot complete the restore of a table"
	e := c.expirer
	for ctx.Err() == nil && e.isResponsible(e.config.Membership.Layout(), c.target) && e.config.ReadOnlyReason() == "" {
		source, err := restoreSource(e.config.Buckets, &c.target.Restore, e.config.Clock.Now())
		if err != nil {
			e.warn(warning, c.target.name, err)
			return
		}
		err = c.step(ctx, source)
		if errors.Is(err, errRestoreEnded) {
			return
		}
		if err != nil && pacing.Sleep(ctx, sweepInterval) == nil {
			e.warn(warning, c.target.name, err)
		}
	}
}

// step copies a page, or saves the progress.
func (c *tableCopy) step(ctx context.Context, source string) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	buckets := c.expirer.config.Buckets
	_, settings := buckets.Resolve(c.target.name)
	if _, err := c.schemaIn(settings); err != nil {
		return err
	}
	isCheckpointDue := c.cursor == "" && time.Since(c.savedAt) >= checkpointInterval
	if c.segment < copySegments && !isCheckpointDue {
		return c.copyPage(ctx, source)
	}

	err := buckets.Update(ctx, c.target.name, func(current request.Bucket) (request.Bucket, error) {
		definition, err := c.schemaIn(current)
		if err != nil {
			return current, err
		}
		definition.Restore.Copied = max(definition.Restore.Copied, c.segment)
		if c.segment == copySegments {
			definition.Restore = schema.Restore{Source: definition.Restore.Source, At: definition.Restore.At}
		}
		return definition.ApplyTo(current, nil)
	})
	c.savedAt = time.Now()
	return err
}

// schemaIn returns the schema in the target's settings, or errRestoreEnded.
func (c *tableCopy) schemaIn(settings request.Bucket) (*schema.Table, error) {
	definition, err := schema.Decode(settings.Table)
	if err != nil || definition.ID != c.target.ID || definition.Restore.History == "" {
		return nil, errRestoreEnded
	}
	return definition, nil
}

// copyPage writes only keys that the target has never had. So a member that is late neither replaces nor revives an
// item that a client has changed in the complete table.
func (c *tableCopy) copyPage(ctx context.Context, source string) error {
	coordinator := c.expirer.config.Coordinator
	listed, err := coordinator.List(ctx, source, quorum.ListOptions{
		At:       uint64(c.target.Restore.At.UnixNano()),
		Segment:  c.segment,
		Segments: copySegments,
		Cursor:   c.cursor,
		Limit:    copyPageSize,
		Values:   true,
		MaxBytes: maxPageBytes,
	})
	if err != nil {
		return fmt.Errorf("read the source: %w", err)
	}

	writes := make([]quorum.Write, len(listed.Keys))
	for i, key := range listed.Keys {
		value := request.RestoreValue(listed.Objects[i].Siblings, 0)
		value.Restore.IfMissing = true
		writes[i] = quorum.Write{Key: ring.NewKey(c.target.bucketID, key), Value: value, Options: quorum.WriteOptions{EmptyContext: true}}
	}
	if err := coordinator.Batch(ctx, nil, writes, nil); err != nil {
		return fmt.Errorf("write items: %w", err)
	}
	for i := range writes {
		if err := writes[i].Err; err != nil && !hasCode(err, api.CodePreconditionFailed) {
			return fmt.Errorf("write an item: %w", err)
		}
	}

	c.cursor = listed.Cursor
	if c.cursor == "" {
		c.segment++
	}
	return nil
}

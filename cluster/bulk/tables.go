package bulk

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/storage/fields"
)

// tableOf returns the schema of the DynamoDB table that a bucket stores, or nil if it is not a table.
func tableOf(settings api.Bucket) (*schema.Table, error) {
	if settings.Table == nil {
		return nil, nil
	}
	table, err := schema.Decode(string(settings.Table))
	if err != nil {
		return nil, fmt.Errorf("read the schema of a table, which may need a newer version of rondo: %w", err)
	}
	return table, nil
}

// settingsForCopy returns the settings for a copy of a bucket. The copy of a table is another table,
// and has TTL disabled, which would otherwise delete the very items that it was made to recover.
func settingsForCopy(settings api.Bucket) (api.Bucket, error) {
	table, err := tableOf(settings)
	if table == nil {
		return settings, err
	}
	indexesWithTTL := table.FieldIndexes()
	table.TTLAttribute = ""
	table.AssignIdentity()

	settings.Table = json.RawMessage(table.Encode())
	settings.Index = slices.DeleteFunc(slices.Clone(settings.Index), func(index string) bool {
		index = fields.Unquote(index)
		return slices.Contains(indexesWithTTL, index) && !slices.Contains(table.FieldIndexes(), index)
	})
	return settings, nil
}

// reportTableTTL tells the user if a table will delete expired items that it receives, or will keep
// items that their source would have deleted.
func (e Engine) reportTableTTL(name string, sourceSettings, targetSettings api.Bucket) error {
	target, err := tableOf(targetSettings)
	if target == nil {
		return err
	}
	if target.TTLAttribute != "" {
		e.warnf("table %s has TTL enabled, and deletes the items whose attribute %q is in the past; to keep them, disable TTL or use a new table name, and try again", name, target.TTLAttribute)
		return nil
	}
	source, err := tableOf(sourceSettings)
	if source != nil && source.TTLAttribute != "" {
		e.notef("TTL is disabled in table %s, so that no item expires; to enable it, use UpdateTimeToLive with the attribute %q", name, source.TTLAttribute)
	}
	return err
}

// readSettings returns the settings of the bucket. Like a write, it tries each node in turn for
// RetryFor.
func (im *Import) readSettings(ctx context.Context) (api.Bucket, error) {
	deadline := time.Now().Add(im.options.RetryFor)
	for attempt := 0; ; attempt++ {
		settings, err := admin.Bucket(ctx, im.engine.Client.Prefer(attempt), im.options.Bucket)
		switch {
		case err == nil:
			return settings.Bucket, nil
		case ctx.Err() != nil:
			return api.Bucket{}, ErrInterrupted
		case !client.IsTemporary(err):
			return api.Bucket{}, err
		}
		delay := nodeRetry.Delay(attempt, err)
		if time.Now().Add(delay).After(deadline) {
			return api.Bucket{}, RetryTimeoutError{line: "line 1", retryFor: im.options.RetryFor, lastErr: err}
		}
		_ = pacing.Sleep(ctx, delay) // if ctx ends, the next attempt fails
	}
}

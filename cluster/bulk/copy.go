package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
)

// CopyOptions are the options of a copy.
type CopyOptions struct {
	Source       string
	Target       string
	Prefix       string
	Overwrite    bool // replace keys that have different values in Target
	KeepSettings bool // leave the settings of a Target that exists as they are
}

// CopyResult describes what a copy has done, even if it has failed.
type CopyResult struct {
	Keys     WriteCounts
	Failures []error // of the first MaxListedFailures failed keys
	Finished bool    // every key was tried
}

// Copy copies the keys of one bucket to another.
type Copy struct {
	engine  Engine
	options CopyOptions
	stats   writeStats
}

// NewCopy prepares a copy.
func (e Engine) NewCopy(options CopyOptions) *Copy { return &Copy{engine: e, options: options} }

// Progress counts the keys so far.
func (c *Copy) Progress() WriteCounts { return c.stats.counts() }

// Run copies the keys. It also returns an error if it has finished, but some keys could not be written.
func (c *Copy) Run(ctx context.Context) (CopyResult, error) {
	err := c.copyKeys(ctx)
	err = c.engine.finishWrites(ctx, "copy", &c.stats, err)
	result := CopyResult{Keys: c.Progress(), Failures: c.stats.failures, Finished: err == nil}
	return result, cmp.Or(err, c.stats.failedKeysError())
}

func (c *Copy) copyKeys(ctx context.Context) error {
	e := c.engine
	source, err := admin.Bucket(ctx, e.Client, c.options.Source)
	if err != nil {
		return err
	}
	existing, err := e.listBucketsBeforeCreating(ctx, map[string]api.Bucket{c.options.Target: source.Bucket})
	if err != nil {
		return err
	}
	targetSettings, err := c.prepareTarget(ctx, existing, source.Bucket)
	if err != nil {
		return err
	}
	if err := e.reportTableTTL(c.options.Target, source.Bucket, targetSettings); err != nil {
		return err
	}

	writer := e.newKeyWriter(c.options.Target, targetSettings, &c.stats)
	writer.overwrite = c.options.Overwrite
	retries := e.newLoggingRetrier(maxAttempts, e.Terms.nodesDownAdvice())
	query := listQuery(c.options.Prefix, weakestLevelSeeingAllWrites(source.Bucket))
	return e.forEachPage(ctx, retries, c.options.Source, query, func(page *api.Page[api.Object]) error {
		return writer.writeMissing(ctx, page.Keys)
	})
}

// prepareTarget gives the target the settings of the source that it lacks, and returns the effective ones.
func (c *Copy) prepareTarget(ctx context.Context, existing *api.Buckets, source api.Bucket) (api.Bucket, error) {
	e := c.engine
	target := c.options.Target
	wanted, err := settingsForCopy(source)
	if err != nil {
		return api.Bucket{}, err
	}
	current, exists := existing.All()[target]
	if !exists {
		return e.initBucketSettings(ctx, admin.SetBucket, target, wanted, c.options.Source)
	}
	if !c.options.KeepSettings {
		current, err = e.adoptSettings(ctx, existing, adoption{bucket: target, source: wanted, origin: c.options.Source, set: admin.SetBucket})
	}
	if errors.Is(err, errLacksSettings) {
		err = withAdvice(fmt.Errorf("nothing was copied to %s: %w", target, err), "give it those settings, or accept the current ones with "+e.Terms.KeepSettings)
	}
	if differences, _ := describeSettingsDiff(current, wanted); err == nil && differences != "" {
		e.notef("bucket %s keeps its settings: it has %s", target, differences)
	}
	return current, err
}

package bulk

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/humanize"
)

// maxSamples is the number of stored keys by which a checkpoint recognizes its target.
const maxSamples = 64

// Checkpoint records the progress of an import. Each of the first Records records has been stored or
// skipped, or has failed permanently.
type Checkpoint struct {
	Options string `json:"options"` // the bucket, and the options that decide keys and values
	Records int64  `json:"records"` // including the invalid ones
	Digest  string `json:"digest"`  // of those records as they were parsed, so it covers the formats too
	Line    int64  `json:"line"`    // lines of all sources that are done

	Failed   int64          `json:"failed"`             // number of failed records
	Failures []failedRecord `json:"failures,omitempty"` // the first maxRecordedFailures of them

	Stored  int64       `json:"stored"`            // number of stored keys
	Samples []sampleKey `json:"samples,omitempty"` // a uniform sample of them
}

type failedRecord struct {
	api.FailedLine
	At position `json:"at"`
}

// sampleKey is a write that the import has made.
type sampleKey struct {
	Key     api.Key   `json:"key"`
	Context string    `json:"context"` // another cluster, or another generation of the bucket, rejects it
	Version string    `json:"version"`
	Expires time.Time `json:"expires,omitzero"`
}

// addSample offers a stored record to the samples, by reservoir sampling.
func (c *Checkpoint) addSample(rec *record, result *api.Result) {
	sample := sampleKey{Key: api.Key(rec.Key), Context: result.Context, Version: result.Version, Expires: cmp.Or(result.Expires, rec.Values[0].Expires)}
	var slot int64
	if rec.isRepeat {
		slot = int64(slices.IndexFunc(c.Samples, func(s sampleKey) bool { return s.Key == sample.Key }))
	} else {
		c.Stored++
		if len(c.Samples) < maxSamples {
			c.Samples = append(c.Samples, sample)
			return
		}
		slot = rand.Int64N(c.Stored)
	}
	if slot >= 0 && slot < maxSamples {
		c.Samples[slot] = sample
	}
}

// describe returns the value for Checkpoint.Options.
func (o *ImportOptions) describe() string {
	return fmt.Sprintf("bucket %q, key fields %q, number fields %q, JSON fields %q, duplicates %q", o.Bucket, o.KeyFields, o.NumberFields, o.JSONFields, o.Duplicates)
}

// countRecord adds a record to those that the next checkpoint covers.
func (im *Import) countRecord(rec *record) {
	im.records++
	if im.digest == nil {
		return
	}
	fmt.Fprintf(im.digest, "%d %q %t %q %d\n", rec.at, rec.Key, rec.IsNew, rec.TTL, len(rec.Values))
	for _, value := range rec.Values {
		fmt.Fprintf(im.digest, "%q %q %d %d\n", value.ContentType, value.Version, value.Expires.UnixNano(), len(value.Data))
		im.digest.Write(value.Data)
	}
}

func (im *Import) currentDigest() string { return hex.EncodeToString(im.digest.Sum(nil)) }

// resume skips the records that the checkpoint covers. It fails unless they are the same, and the bucket
// still has them.
func (im *Import) resume(ctx context.Context) error {
	saved := im.options.Resume
	if saved.Options != im.options.describe() {
		return mismatch("the checkpoint belongs to an import with %s", saved.Options)
	}
	if err := im.checkSamples(ctx, saved.Samples); err != nil {
		return err
	}
	for im.records < saved.Records {
		rec, err := im.readRecord(ctx)
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		rec.memory.Release()
	}
	if im.currentDigest() != saved.Digest {
		return mismatch("the checkpoint belongs to another input, or the input has changed in its first %s", humanize.Plural(saved.Line, "line"))
	}
	_, im.skippedBlank = im.input.counts()
	return nil
}

// checkSamples fails unless every sample exists or has expired, and most are as the import has left them.
func (im *Import) checkSamples(ctx context.Context, samples []sampleKey) error {
	var unchanged, changed int
	for _, sample := range samples {
		var found *api.Object
		err := retry(ctx, maxAttempts, func() (err error) {
			found, err = im.engine.Client.With(client.Options{Context: sample.Context}).Get(ctx, im.options.Bucket, string(sample.Key))
			return err
		})
		switch {
		case hasCode(err, api.CodeInvalidArgument):
			return mismatch("the checkpoint belongs to an import into another cluster, or into this one before it was recreated or the bucket was dropped")
		case err != nil:
			return fmt.Errorf("check that the checkpoint belongs to this cluster: %w", err)
		case slices.ContainsFunc(found.Values, func(v api.Value) bool { return v.Version == sample.Version }):
			unchanged++
		case !sample.Expires.IsZero() && !im.engine.now().Before(sample.Expires):
		case len(found.Values) > 0:
			changed++
		default:
			return mismatch("the checkpoint belongs to an import that has stored the key %s, which this bucket does not have", humanize.Quote(string(sample.Key)))
		}
	}
	if len(samples) > 0 && unchanged <= changed {
		return mismatch("the checkpoint belongs to an import whose values this bucket no longer has")
	}
	return nil
}

func mismatch(format string, args ...any) error {
	return invalid(fmt.Errorf("%s: use another checkpoint, or remove it to start over", fmt.Sprintf(format, args...)))
}

package sums

import (
	"context"
	"fmt"
	"sync"

	"github.com/rondodb/rondo/api"
)

// comparers is how many ranges are compared at the same time.
const comparers = 8

// listAbove is how many of the 256 smallest ranges in a part may differ before all its keys are
// listed at once, as when one cluster has nothing yet.
const listAbove = 8

// Comparison finds the keys for which two clusters show different values.
type Comparison struct {
	// There and Here return the sums of a range, as Cluster.Range does.
	There, Here func(ctx context.Context, name string) (*api.Sums, error)
	// Found gets keys that may differ: reading them decides. It is called from several goroutines,
	// and an error ends the comparison.
	Found func(ctx context.Context, keys []api.KeySum) error
	// Progress is told which share of all keys was compared.
	Progress func(share float64)
}

// Run compares all keys. With quick, it begins with the sums of everything together. They are cheap
// once the nodes remember them, which is when they were asked part by part before.
func (c *Comparison) Run(ctx context.Context, quick bool) error {
	same := make([]bool, parts)
	if quick {
		there, here, err := c.both(ctx, "")
		if err != nil {
			return err
		}
		for i := range same {
			same[i] = equal(there.Parts[i], here.Parts[i])
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	places := make(chan struct{}, comparers)
	for i := range same {
		if same[i] || ctx.Err() != nil {
			continue
		}
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			if err := c.part(ctx, fmt.Sprintf("%02x", i)); err != nil {
				cancel(err)
			}
		})
		c.Progress(float64(i) / parts)
	}
	running.Wait()
	return context.Cause(ctx)
}

// part compares one of the 256 parts of all keys.
func (c *Comparison) part(ctx context.Context, name string) error {
	there, here, err := c.both(ctx, name)
	if err != nil {
		return err
	}
	var differ []string
	for i := range there.Parts {
		if !equal(there.Parts[i], here.Parts[i]) {
			differ = append(differ, fmt.Sprintf("%s%02x", name, i))
		}
	}
	if len(differ) > listAbove {
		if there, here, err := c.both(ctx, name+"*"); err == nil {
			return c.found(ctx, there, here)
		} // there may be too many for one answer
	}
	for _, smallest := range differ {
		there, here, err := c.both(ctx, smallest)
		if err == nil {
			err = c.found(ctx, there, here)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// found passes on the keys that differ.
func (c *Comparison) found(ctx context.Context, there, here *api.Sums) error {
	if keys := different(there.Keys, here.Keys); len(keys) > 0 {
		return c.Found(ctx, keys)
	}
	return nil
}

// equal reports whether two sums prove that both clusters show the same.
func equal(there, here string) bool { return there == here && there != api.Unsettled }

// different returns the keys whose sums differ, or that only one cluster has.
func different(there, here []api.KeySum) (keys []api.KeySum) {
	type name struct {
		bucket string
		key    api.Key
	}
	sums := map[name]string{}
	for _, k := range here {
		sums[name{k.Bucket, k.Key}] = k.Sum
	}
	for _, k := range there {
		n := name{k.Bucket, k.Key}
		sum, known := sums[n]
		if delete(sums, n); !known || !equal(k.Sum, sum) {
			keys = append(keys, k)
		}
	}
	for n, sum := range sums {
		keys = append(keys, api.KeySum{Bucket: n.bucket, Key: n.key, Sum: sum})
	}
	return keys
}

// both returns the sums of a range there and here.
func (c *Comparison) both(ctx context.Context, name string) (there, here *api.Sums, err error) {
	var failed error
	var other sync.WaitGroup
	other.Go(func() { there, failed = c.There(ctx, name) })
	here, err = c.Here(ctx, name)
	other.Wait()
	switch {
	case failed != nil:
		err = failed
	case err == nil && len(there.Parts) != len(here.Parts):
		err = fmt.Errorf("the clusters have %d and %d sums of the same range", len(there.Parts),
			len(here.Parts))
	}
	return there, here, err
}

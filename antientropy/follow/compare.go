package follow

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/rondodb/rondo/antientropy/sums"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// compareAll finds the keys that differ between both clusters, whenever changes may have been
// missed, and now and then.
func (j *job) compareAll(ctx context.Context) error {
	for pause := compareEvery; ctx.Err() == nil; {
		j.compare.Wait(ctx, pause)
		j.mu.Lock()
		resets, quick := j.resets, j.complete >= 0
		j.mu.Unlock()
		if resets == 0 || ctx.Err() != nil {
			continue // nothing is heard of changes yet
		}
		began := time.Now()
		err := j.adoptAll(ctx)
		if err == nil {
			err = j.compareOnce(ctx, quick)
		}
		if err != nil {
			j.compare.Ring()
			return err
		}
		// where much is read each time, it is read less often
		pause = min(max(compareEvery, 10*time.Since(began)), 10*time.Minute)
		j.problem("compare", nil)
		m := mark{at: began, resets: resets, compared: true}
		if j.copies.Load() {
			m.at = time.Time{} // only the stream knows how old the copy there is
		}
		j.mu.Lock()
		j.marks = append(j.marks, m)
		j.mu.Unlock()
		j.found.Ring()
	}
	return nil
}

// compareOnce adds all keys that differ to those to copy.
func (j *job) compareOnce(ctx context.Context, quick bool) error {
	c := sums.Comparison{
		There: func(ctx context.Context, part string) (*api.Sums, error) {
			there, err := sumsOf(ctx, j.source, part, j.link.Cluster)
			if err != nil {
				return nil, fmt.Errorf("compare with %s: %w", j.link.Name, explain(err))
			}
			j.copies.Store(there.Follows != "")
			return there, nil
		},
		Here: func(ctx context.Context, part string) (*api.Sums, error) {
			ctx, cancel := context.WithTimeout(ctx, requestTime)
			defer cancel()
			here, err := j.config.Sums(ctx, part)
			if err != nil {
				err = fmt.Errorf("compare what is here: %w", err)
			}
			return here, err
		},
		Found: func(ctx context.Context, keys []api.KeySum) error {
			for some := range slices.Chunk(keys, atOnce) { // all together may be more than maxHeard
				if err := j.awaitRoom(ctx); err != nil {
					return err
				}
				for _, k := range some {
					j.add(name{k.Bucket, string(k.Key)})
				}
			}
			return nil
		},
		Progress: func(share float64) {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.progress.Share = share
		},
	}
	return c.Run(ctx, quick)
}

// awaitRoom waits while many keys wait to be copied.
func (j *job) awaitRoom(ctx context.Context) error {
	for ctx.Err() == nil {
		j.mu.Lock()
		full := len(j.changed) > maxWaiting
		j.mu.Unlock()
		if !full {
			return nil
		}
		j.room.Wait(ctx, beat)
	}
	return ctx.Err()
}

// sumsOf reads the sums of another cluster, if it is the one with this identity; "" = any.
func sumsOf(ctx context.Context, c *client.Client, part, cluster string) (*api.Sums, error) {
	query := url.Values{"range": {part}}
	if cluster != "" {
		query.Set("cluster", cluster)
	}
	out := &api.Sums{}
	return out, c.Do(ctx, client.Request{Path: "/v1/sums", Query: query, Timed: true}, out)
}

package follow

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

const (
	atOnce    = 500             // keys in one request; fewer where the line is slow
	copyers   = 8               // requests at the same time
	writeTime = 5 * time.Second // for the writes of one request
	heavy     = 1 << 20         // bytes in one answer, after which only one is asked for at a time
)

// copyAll copies the keys that have changed, again and again.
func (j *job) copyAll(ctx context.Context) error {
	for pause := retryFirst; ctx.Err() == nil; {
		j.found.Wait(ctx, beat)
		keys, marks := j.take()
		if len(keys)+len(marks) == 0 {
			continue
		}
		left, err := j.copyKeys(ctx, keys)
		j.problem("copy", err)
		whole := j.settle(left, marks)
		if whole && !j.told {
			if err := j.tellWhole(ctx); err != nil {
				return err
			}
		}
		if len(left) < len(keys) {
			pause = retryFirst
		}
		if len(left) > 0 { // a quorum is missing there or here, or there is no room
			_ = pacing.Sleep(ctx, pause) // the loop sees its error
			pause = min(2*pause, retryLast)
		}
	}
	return nil
}

// take returns what is to be copied, and what that is worth.
func (j *job) take() (map[name]struct{}, []mark) {
	j.mu.Lock()
	defer j.mu.Unlock()
	keys, marks := j.changed, j.marks
	j.changed, j.marks = map[name]struct{}{}, nil
	j.room.Ring()
	return keys, marks
}

// settle notes what is copied. It returns true once everything has come.
func (j *job) settle(left []name, marks []mark) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(left) > 0 {
		for _, n := range left {
			if j.refused[n.bucket] == nil {
				j.changed[n] = struct{}{}
			}
		}
		j.marks = newest(append(marks, j.marks...), j.resets)
		j.found.Ring()
		return false
	}
	for _, m := range marks {
		if m.resets != j.resets {
			continue // changes after it may be missing
		}
		if m.compared {
			j.complete, j.progress.Compared = m.resets, time.Now().UTC()
			j.slack.Store(j.slack.Load() / 2) // the clocks may be right again
		}
		if j.complete == j.resets && m.at.After(j.whole) {
			j.whole = m.at
		}
	}
	return j.complete == j.resets
}

// newest returns the marks that still say something: the last comparison, and the last of the
// stream. They come to apply together, so there is no more to keep while some keys fail for long.
func newest(marks []mark, resets int) (out []mark) {
	for _, compared := range []bool{true, false} {
		for _, m := range slices.Backward(marks) {
			if m.compared == compared && m.resets == resets {
				out = append(out, m)
				break
			}
		}
	}
	return out
}

// tellWhole has the members agree that everything has come once: reads are answered from now on.
func (j *job) tellWhole(ctx context.Context) error {
	err := j.agree(ctx, func(r *record) error {
		if r.Link != nil && r.Link.Cluster == j.link.Cluster && r.Link.Since.Equal(j.link.Since) {
			r.Link.Whole = true
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("tell the members that the copy is whole: %w", err)
	}
	j.told = true
	j.config.Logger.Info("everything has come from the followed cluster", "cluster", j.link.Name)
	return nil
}

// copyKeys makes some keys here as they are there. It returns those for which that has failed, and
// why.
func (j *job) copyKeys(ctx context.Context, keys map[name]struct{}) (left []name, err error) {
	buckets := map[string][]string{}
	for n := range keys {
		buckets[n.bucket] = append(buckets[n.bucket], n.key)
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	places := make(chan struct{}, copyers)
	for bucket, names := range buckets {
		for some := range slices.Chunk(names, atOnce) {
			places <- struct{}{}
			all.Go(func() {
				defer func() { <-places }()
				failed, why := j.copySome(ctx, bucket, some)
				mu.Lock()
				defer mu.Unlock()
				for _, key := range failed {
					left = append(left, name{bucket, key})
				}
				if why != nil {
					err = fmt.Errorf("copy bucket %s: %w", bucket, why)
				}
			})
		}
	}
	all.Wait()
	return left, err
}

// copySome copies keys of one bucket, and returns those that are left. If their values do not fit
// into one answer, it asks for the others again.
func (j *job) copySome(ctx context.Context, bucket string, keys []string) ([]string, error) {
	refused := j.adopt(ctx, bucket)
	if refused != nil && !isRefusal(refused) {
		return keys, refused
	}
	var failed []string
	var why error
	for len(keys) > 0 {
		some := keys[:min(len(keys), int(j.most.Load()))]
		ends := map[string]error{}
		if err := j.copyBatch(ctx, bucket, some, refused, ends); err != nil {
			return append(failed, keys...), err
		}
		var again []string
		for _, key := range some {
			switch err := ends[key]; {
			case err == nil:
			case isFull(err) && len(some) > 1:
				again = append(again, key)
			default:
				failed, why = append(failed, key), err
			}
		}
		if len(again) == len(some) { // this cannot be, but must not go on for ever
			return append(failed, keys...), ends[again[0]]
		}
		keys = append(again, keys[len(some):]...)
	}
	return failed, why
}

// isFull reports whether a key was left out because the values of others have filled the answer.
func isFull(err error) bool {
	var here *quorum.Error
	var there *client.Error
	return errors.As(err, &here) && here.Code == quorum.CodeTooLarge ||
		errors.As(err, &there) && there.Code == quorum.CodeTooLarge
}

// copyBatch copies keys with one request. Each one is read there after it is known that it has
// changed, and its values are written here as new versions, which replace what is here now. ends
// gets the errors of single keys. If the bucket cannot have the settings that it has there, refused
// says why, and keys are only deleted.
func (j *job) copyBatch(
	ctx context.Context, bucket string, keys []string, refused error, ends map[string]error,
) error {
	if j.large.Load() { // as the last answer: several such ones would take too much memory
		select {
		case j.heavy <- struct{}{}:
			defer func() { <-j.heavy }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTime+permitTime)
	defer cancel()
	before, err := j.permitted()
	if err != nil {
		return err
	}
	there, size, err := j.read(ctx, bucket, keys)
	if err != nil {
		return err
	}
	j.large.Store(size > heavy)
	permit, err := j.permitted()
	if err == nil && permit.first != before.first {
		err = errLate // another node may have copied something newer
	}
	if err != nil {
		return err
	}
	level := j.level(bucket)
	reads := make([]quorum.Read, len(keys))
	for i, key := range keys {
		reads[i].Key, reads[i].Options.R = ring.NewKey(bucket, key), level
		if reads[i].Err = there[i].err; refused != nil && len(there[i].values) > 0 {
			reads[i].Err = refused
		}
	}
	if err := j.config.Keys.Batch(ctx, reads, nil, nil); err != nil {
		return err
	}
	slack, differences := time.Duration(j.slack.Load()), map[string]*difference{}
	for i := range reads {
		if key := reads[i].Key.Name; reads[i].Err != nil {
			ends[key] = reads[i].Err
		} else {
			differences[key] = newDifference(there[i].values, reads[i].Result.Object)
		}
	}
	for again := true; again; { // once for each version of the key that lacks most
		var writes []quorum.Write
		for key, d := range differences {
			if w := d.next(); w != nil && ends[key] == nil {
				w.Key, w.Options.W = ring.NewKey(bucket, key), level
				w.Options.Until = permit.until.Round(0).Add(slack) // by the time of day
				writes = append(writes, *w)
			}
		}
		if again = len(writes) > 0; !again {
			break
		}
		if permit.over(j.config.Now()) {
			return errLate
		}
		// Once begun, writes are waited for, even if the link ends: another owner may still be
		// about to make them, and clients must not write before that.
		writing, cancel := context.WithTimeout(j.life, writeTime)
		err := j.config.Keys.Batch(writing, nil, writes, nil)
		if cancel(); err != nil {
			return err
		}
		for i := range writes {
			err := writes[i].Err
			if err != nil {
				ends[writes[i].Key.Name] = err
			}
			var e *quorum.Error
			if errors.As(err, &e) && e.Code == quorum.CodeTimeout &&
				e.Outcome == quorum.NotApplied && !permit.over(j.config.Now()) {
				// it was in time here, so the clock of another owner is ahead
				j.slack.CompareAndSwap(int64(slack), int64(max(2*slack, permitTime)))
			}
		}
		j.copied(len(writes))
	}
	return nil
}

func (j *job) copied(keys int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.progress.Copied += int64(keys)
}

// pace has requests ask for fewer keys if one took long. Otherwise a slow line would never bring an
// answer with large values in time.
func (j *job) pace(keys int, took time.Duration) {
	switch most := j.most.Load(); {
	case took > requestTime/2:
		j.most.Store(max(int64(keys)/2, 1))
	case took < requestTime/8:
		j.most.Store(min(2*most, atOnce))
	}
}

// original is a key as it is there.
type original struct {
	values []api.Value // newest first; none = it has none
	err    error
}

// level is how many owners are to answer: a majority, which linearizable buckets ask anyway.
func (j *job) level(bucket string) quorum.Level {
	if j.config.Settings(bucket).Consistency == "linearizable" {
		return quorum.Unset
	}
	return quorum.Quorum
}

// read reads keys there by quorum. It also returns how many bytes their values have.
func (j *job) read(ctx context.Context, bucket string, keys []string) ([]original, int, error) {
	body := []byte{'['}
	for i, key := range keys {
		if i > 0 {
			body = append(body, ',')
		}
		body = api.AppendOperation(body, &api.Operation{Get: true, Key: api.Key(key)})
	}
	query := url.Values{"cluster": {j.link.Cluster}}
	if level := j.level(bucket); level != quorum.Unset {
		query.Set("r", level.String())
	}
	var answer api.Results
	began := time.Now()
	err := j.source.Do(ctx, client.Request{
		Method: http.MethodPost, Path: "/v1/kv/" + url.PathEscape(bucket), Timed: true,
		Query: query, Body: append(body, ']'), ReadOnly: true,
	}, &answer)
	j.pace(len(keys), time.Since(began))
	if err != nil {
		return nil, 0, explain(err)
	}
	if len(answer.Results) != len(keys) {
		return nil, 0, fmt.Errorf("%d results of %d keys", len(answer.Results), len(keys))
	}
	out, size := make([]original, len(keys)), 0
	for i := range answer.Results {
		switch r := &answer.Results[i]; {
		case r.Status == http.StatusOK:
			out[i].values = lasting(r.Values, j.config.Now())
			for _, v := range r.Values {
				size += len(v.Data)
			}
		case r.Code != api.CodeKeyNotFound:
			out[i].err = &client.Error{Problem: r.Problem}
		}
	}
	return out, size, nil
}

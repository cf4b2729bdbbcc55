package transfer

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
)

// maxAttempts is how often in a row a request may fail before a command gives up.
const maxAttempts = 20

// nodeRetry is the policy for requests to nodes.
var nodeRetry = pacing.Retry{
	First:       100 * time.Millisecond,
	Longest:     5 * time.Second,
	IsTemporary: client.IsTemporary,
	RetryAfter:  retryAfter,
}

func retryAfter(err error) time.Duration {
	var problem *client.Error
	if errors.As(err, &problem) {
		return problem.RetryAfter
	}
	return 0
}

// retry repeats a request that fails temporarily, and gives up after so many attempts.
func retry(ctx context.Context, attempts int, do func() error) error {
	policy := nodeRetry
	policy.Attempts = attempts
	err := policy.Do(ctx, func() (bool, error) { return false, do() })
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return shell.ErrInterrupted
	}
	return err
}

// eachPage calls do for all keys of a bucket that begin with a prefix, with their values. While do
// runs, it reads the next page. attempts is how often it asks for one. r is as in client.Options.
func eachPage(
	ctx context.Context, c *client.Client, attempts int, bucket, prefix, r string,
	do func([]api.Object) error,
) error {
	return eachPageOf(ctx, c, attempts, bucket, listQuery(prefix, r), do)
}

// listQuery returns the query that lists keys with their values.
func listQuery(prefix, r string) url.Values {
	query := url.Values{"prefix": {prefix}, "values": {"true"}, "limit": {strconv.Itoa(api.MaxPage)}}
	if r != "" {
		query.Set("r", r)
	}
	return query
}

// eachPageOf is eachPage for any query that is based on listQuery.
func eachPageOf(
	ctx context.Context, c *client.Client, attempts int, bucket string, first url.Values,
	do func([]api.Object) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		page *api.Page[api.Object]
		err  error
	}
	read := func(cursor string) chan answer {
		query := maps.Clone(first)
		if cursor != "" {
			query.Set("cursor", cursor)
		}
		next := make(chan answer, 1)
		go func() {
			var a answer
			a.err = retry(ctx, attempts, func() (err error) {
				a.page, err = admin.Page[api.Object](ctx, c, bucket, query)
				return err
			})
			next <- a
		}()
		return next
	}
	for next := read(""); next != nil; {
		a := <-next
		if a.err != nil {
			return a.err
		}
		next = nil
		if a.page.Cursor != "" {
			next = read(a.page.Cursor)
		}
		if err := do(a.page.Keys); err != nil {
			cancel()
			if next != nil {
				<-next
			}
			return err
		}
	}
	return nil
}

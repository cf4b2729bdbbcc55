package transfer

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// listQuery returns the query that lists the keys with a prefix, including their values. An empty
// level selects the bucket's default.
func listQuery(prefix, level string) url.Values {
	query := url.Values{"values": {"true"}, "limit": {strconv.Itoa(api.MaxPageKeys)}}
	if prefix != "" {
		query.Set("prefix", prefix)
	}
	if level != "" {
		query.Set("r", level)
	}
	return query
}

// forEachPage lists a bucket with a query from listQuery, and calls process for each page, in
// order. It prefetches the next page while process runs.
func forEachPage(ctx context.Context, c *client.Client, retries retrier, bucket string, query url.Values, process func(*api.Page[api.Object]) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		page *api.Page[api.Object]
		err  error
	}
	startFetch := func(cursor string) <-chan result {
		pageQuery := maps.Clone(query)
		if cursor != "" {
			pageQuery.Set("cursor", cursor)
		}
		done := make(chan result, 1)
		go func() {
			var page *api.Page[api.Object]
			err := retries.do(ctx, func() (err error) {
				page, err = admin.ListPage[api.Object](ctx, c, bucket, pageQuery)
				return err
			})
			done <- result{page, err}
		}()
		return done
	}

	next := startFetch("")
	for {
		current := <-next
		if current.err != nil {
			return current.err
		}
		if current.page.Cursor == "" {
			return process(current.page) // the last page
		}
		next = startFetch(current.page.Cursor)
		if err := process(current.page); err != nil {
			cancel()
			<-next // leave no goroutine behind
			return err
		}
	}
}

// describeMissingPartitions names the partitions that a salvage has reported as missing.
func describeMissingPartitions(partitions []int) string {
	numbers := make([]string, len(partitions))
	for i, partition := range partitions {
		numbers[i] = strconv.Itoa(partition)
	}
	return fmt.Sprintf("no live and intact replica of %s: %s", shell.Plural(len(partitions), "partition"), strings.Join(numbers, ", "))
}

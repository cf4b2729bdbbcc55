package bulk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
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

// fetchedPage is the result of a request for a page.
type fetchedPage struct {
	page *api.Page[api.Object]
	err  error
}

// forEachPage lists a bucket with a query from listQuery, and calls process for each page, in
// order. Outside a node, it prefetches the next page while process runs.
func (e Engine) forEachPage(ctx context.Context, retries retrier, bucket string, query url.Values, process func(*api.Page[api.Object]) error) error {
	memory := e.Memory.NewEvictableGrant(exportsUser, e.Evict) // for the page that was fetched last
	defer memory.Release()
	var fetches sync.WaitGroup
	defer fetches.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	fetched := make(chan fetchedPage, 1)
	fetch := func(cursor string) {
		var page *api.Page[api.Object]
		err := retries.do(ctx, func() (err error) {
			page, err = e.readPage(ctx, bucket, query, cursor, memory)
			return err
		})
		fetched <- fetchedPage{page, err}
	}

	cursor := ""
	isPrefetched := false
	for {
		began := time.Now()
		if !isPrefetched {
			fetch(cursor)
		}
		current := <-fetched
		if current.err != nil {
			return current.err
		}
		cursor = current.page.Cursor
		isPrefetched = cursor != "" && !e.InNode
		if isPrefetched {
			fetches.Go(func() { fetch(current.page.Cursor) })
		}
		if err := process(current.page); err != nil {
			return err
		}
		if err := e.pace(ctx, began); err != nil {
			return err
		}
		if cursor == "" {
			return nil
		}
	}
}

// readPage requests the page at a cursor once. Its memory replaces that of the previous page.
func (e Engine) readPage(ctx context.Context, bucket string, query url.Values, cursor string, memory *budget.Grant) (*api.Page[api.Object], error) {
	if cursor != "" {
		query = maps.Clone(query)
		query.Set("cursor", cursor)
	}
	memory.Release()
	ctx = budget.WithGrant(ctx, memory)
	page, err := e.listPage(ctx, bucket, query)
	if memory != nil && hasCode(err, api.CodeOverloaded) {
		// Requests with longer timeouts could win every time. A read that holds memory already does not queue with them.
		err = budget.Shortage{Bytes: e.Memory.Size() / 2}
	}
	for shortage := new(budget.Shortage); errors.As(err, shortage); {
		memory.Release()
		if memory.Add(ctx, shortage.Bytes) != nil {
			return nil, ErrInterrupted
		}
		page, err = e.listPage(ctx, bucket, query)
	}
	if err != nil {
		memory.Release()
		return nil, err
	}

	const pageCopies = 2 // the decoded keys, and the line of one of them
	memory.Shrink(pageCopies * int64(len(page.Raw)))
	page.Raw = nil // only the decoded keys are needed
	return page, nil
}

// listPage requests a page within the limit of PageReads. Its callers retry after overload.
func (e Engine) listPage(ctx context.Context, bucket string, query url.Values) (*api.Page[api.Object], error) {
	if e.PageReads != nil {
		if err := e.PageReads.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer e.PageReads.Release(1)
	}
	return admin.ListPage[api.Object](ctx, e.Client.WithoutOverloadRetries(), bucket, query)
}

// describeMissingPartitions names the partitions that a salvage has reported as missing.
func describeMissingPartitions(partitions []int) string {
	numbers := make([]string, len(partitions))
	for i, partition := range partitions {
		numbers[i] = strconv.Itoa(partition)
	}
	return fmt.Sprintf("no live and intact replica of %s: %s", humanize.Plural(len(partitions), "partition"), strings.Join(numbers, ", "))
}

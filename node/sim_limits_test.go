package node

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
)

var limitSeries = regexp.MustCompile(`(?m)^rondo_limit_rejections_total\{limit="(\w+)"\} (\d+)$`)

// limitRejections returns the values of a node's rondo_limit_rejections_total, by limit.
func (a *apiTest) limitRejections(node string) map[string]int {
	rejections := map[string]int{}
	for _, match := range limitSeries.FindAllStringSubmatch(a.callPath(node, http.MethodGet, "/metrics", "").Body, -1) {
		count, err := strconv.Atoi(match[2])
		require.NoError(a.t, err)
		rejections[match[1]] = count
	}
	return rejections
}

// A new node exports a series for each row of the table, and no other.
func TestLimitsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../docs/operations/limits.md")
	require.NoError(t, err)
	type row struct {
		value     string
		isDivided bool
	}
	rows := map[string]row{}
	wantSeries := map[string]int{}
	for _, cells := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (.+?) \\| .+? \\| (Yes|No) \\|").FindAllStringSubmatch(string(page), -1) {
		rows[cells[1]] = row{value: strings.ReplaceAll(cells[2], ",", ""), isDivided: cells[3] == "Yes"}
		wantSeries[cells[1]] = 0
	}

	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		require.Equal(t, wantSeries, a.limitRejections("n1"))
		for _, metered := range a.s.hosts[0].running().limits() {
			limit, ok := metered.(*budget.Limit)
			if !ok {
				continue
			}
			documented := rows[limit.Name()]
			assert.Equal(t, limit.IsDivided(), documented.isDivided, "whether %s is divided", limit.Name())
			if limit.Name() != "watchers" { // it depends on the machine's limit of open files
				assert.Equal(t, strconv.Itoa(limit.Size()), documented.value, limit.Name())
			}
		}
	})
}

// One request too many is refused. Its error names the limit, and no other limit counts it.
func TestLimitCountsItsRefusal(t *testing.T) {
	var keys []int
	for key := range api.MaxTxnOperations {
		keys = append(keys, key)
	}
	for _, test := range []struct {
		limit              string
		size, admitted     int
		settings           string // of the bucket; the cleanup of transactions would compete for listings
		method, path, body string
	}{
		{"requests", 1024, 1024, "{}", http.MethodGet, "kv/b/k", ""},
		{"prefix_deletes", 4, 4, "{}", http.MethodDelete, "kv/b?prefix=x", ""},
		{"listings", 16, 16, "{}", http.MethodGet, "kv/b", ""},
		{"txn_keys", 2048, 2048 / len(keys), linearizableSettings, http.MethodPost, "txn", txnOnKeys(api.TxnPatch, keys)},
	} {
		t.Run(test.limit, func(t *testing.T) {
			withBucket(t, test.settings, func(t *testing.T, a *apiTest) {
				want := a.limitRejections("n1")
				want[test.limit]++
				a.s.delayPeers("n1", 100*time.Millisecond)

				var admitted sync.WaitGroup
				for range test.admitted {
					admitted.Go(func() { a.call("n1", test.method, test.path, test.body) })
				}
				time.Sleep(50 * time.Millisecond)
				refused := a.call("n1", test.method, test.path, test.body)
				admitted.Wait()

				assert.Equal(t, http.StatusServiceUnavailable, refused.Status)
				assert.EqualValues(t, api.CodeOverloaded, refused.Code)
				assert.Equal(t, "1", refused.Header.Get("Retry-After"))
				assert.Contains(t, refused.Detail, fmt.Sprintf("the limit of %d %s is reached on this node", test.size, test.limit))
				assert.Equal(t, want, a.limitRejections("n1"))
			})
		})
	}
}

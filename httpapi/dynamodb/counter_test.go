package dynamodb_test

import (
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each increment through any node gets its own total.
func TestConcurrentIncrementsAreExact(t *testing.T) {
	const (
		clients    = 24
		increments = 10
	)
	c := newTable(t, simpleTable)
	var mu sync.Mutex
	var totals []int
	concurrently(clients, func(i int) {
		for range increments {
			r := c.via(i).try("UpdateItem", keyA+`,"UpdateExpression":"ADD n :one","ReturnValues":"UPDATED_NEW",`+one)
			if r.status != http.StatusOK {
				t.Errorf("UpdateItem: got %d %s, want status 200", r.status, r.body)
				return
			}
			total, _ := strconv.Atoi(decode[struct{ Attributes wireItem }](t, r.body).Attributes["n"]["N"])
			mu.Lock()
			totals = append(totals, total)
			mu.Unlock()
		}
	})

	slices.Sort(totals)
	for i, total := range totals {
		require.Equal(t, i+1, total)
	}
}

package client

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// The buffers of pages and batches are reused, whether the scanner or encoding/json has decoded them.
func TestResultsOutliveLaterResponses(t *testing.T) {
	for name, space := range map[string]string{"scanner": "", "encoding/json": " "} {
		t.Run(name, func(t *testing.T) {
			var responses atomic.Int64
			c := serve(t, func(w http.ResponseWriter, r *http.Request) {
				list := map[string]string{http.MethodGet: "keys", http.MethodPost: "results"}[r.Method]
				fmt.Fprintf(w, `{%s"receipt":{"n":3},"%s":[{"status":200,"key":"k","values":[{"value":%d,"content_type":"application/json"}]}]}`, space, list, responses.Add(1))
			})

			var kept [][]byte
			page, err := c.ListPage(t.Context(), "b", "", 0, "")
			require.NoError(t, err)
			kept = append(kept, page.Keys[0].Values[0].Data)
			raw := string(page.Raw)
			require.True(t, strings.HasPrefix(raw, "{"), "a page that the caller gets has its document")
			for range 2 {
				results, err := c.Batch(t.Context(), "b", []api.Operation{{Key: "k", Get: true}})
				require.NoError(t, err)
				kept = append(kept, results[0].Values[0].Data)
				for object, err := range c.Find(t.Context(), "b", Query{By: "a"}) {
					require.NoError(t, err)
					kept = append(kept, object.Values[0].Data)
				}
			}
			assert.Equal(t, "[1 2 3 4 5]", fmt.Sprintf("%s", kept))
			assert.Equal(t, raw, string(page.Raw))
		})
	}
}

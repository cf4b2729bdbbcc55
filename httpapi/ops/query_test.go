package ops

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
)

// A query that is accepted has only the route's parameters, and all its values are within their limits.
func FuzzQuery(f *testing.F) {
	for _, s := range []string{
		"", "n=3", "n=0", "n=1&n=2", "partition=7", "partition=-1", "merkle=true", "limit=10&span=1h", "limit=",
		"node=n1&step=minute", "hashes=true&timeout=5s", "timeout=1e3s", "r=1", "&&", "%6e=1", "x", "=",
	} {
		f.Add(s)
	}

	// Each function parses a query. If the query is accepted, it checks the limits of its values.
	routes := map[string]func(*testing.T, *call.Call){ // by the parameters that they support
		"":       func(_ *testing.T, c *call.Call) { parseInput[NoInput](c) },
		"merkle": func(_ *testing.T, c *call.Call) { parseInput[NodeInput](c) },
		"n": func(t *testing.T, c *call.Call) {
			n := parseInput[RingInput](c).replicas
			if c.Query.Err() == nil {
				assert.GreaterOrEqual(t, n, 1)
				assert.LessOrEqual(t, n, 7)
			}
		},
		"partition": func(t *testing.T, c *call.Call) {
			partition := ParseRepairQuery(c).partition
			if c.Query.Err() == nil {
				assert.GreaterOrEqual(t, partition, allPartitions)
			}
		},
		"span limit": func(t *testing.T, c *call.Call) {
			limit := ParseEventsQuery(c).limit
			if c.Query.Err() == nil {
				assert.GreaterOrEqual(t, limit, 1)
				assert.LessOrEqual(t, limit, 1000)
			}
		},
		"node step span": func(t *testing.T, c *call.Call) {
			span := ParseHistoryQuery(c).span
			if c.Query.Err() == nil && span != 0 {
				assert.GreaterOrEqual(t, span, time.Second)
			}
		},
		"hashes timeout": func(t *testing.T, c *call.Call) {
			ParseListUsersQuery(c)
			if c.Query.Err() == nil {
				assert.GreaterOrEqual(t, c.Timeout, time.Millisecond)
				assert.LessOrEqual(t, c.Timeout, time.Minute)
			}
		},
	}

	f.Fuzz(func(t *testing.T, query string) {
		for supported, parse := range routes {
			c := &call.Call{Timeout: time.Second}
			c.Query.Parse(query)
			parse(t, c)
			if err := c.Query.Err(); err != nil {
				var e *request.Error
				require.ErrorAs(t, err, &e, "%q", query)
				require.Equal(t, api.CodeInvalidArgument, e.Code, "%q", query)
				require.NotEmpty(t, e.Detail, "%q", query)
				require.Equal(t, api.NotApplied, e.Outcome, "%q", query)
				continue
			}

			values, err := url.ParseQuery(strings.ReplaceAll(query, ";", "%3B"))
			require.NoError(t, err, "%q is accepted", query)
			for name, all := range values {
				assert.Contains(t, strings.Fields(supported), name, "%q is accepted", query)
				assert.Len(t, all, 1, "%q: parameter %q", query, name)
			}
		}
	})
}

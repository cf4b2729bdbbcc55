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

	// Each function parses a query, and reports whether its values are within their limits.
	routes := map[string]func(*call.Call) bool{ // by the parameters that they support
		"": func(c *call.Call) bool { return parseInput[NoInput](c) == NoInput{} },
		"n": func(c *call.Call) bool {
			n := parseInput[RingInput](c).replicas
			return n >= 1 && n <= 7
		},
		"merkle": func(c *call.Call) bool {
			parseInput[NodeInput](c)
			return true
		},
		"partition": func(c *call.Call) bool { return ParseRepairQuery(c).partition >= allPartitions },
		"span limit": func(c *call.Call) bool {
			limit := ParseEventsQuery(c).limit
			return limit >= 1 && limit <= 1000
		},
		"node step span": func(c *call.Call) bool {
			span := ParseHistoryQuery(c).span
			return span == 0 || span >= time.Second
		},
		"hashes timeout": func(c *call.Call) bool {
			ParseListUsersQuery(c)
			return c.Timeout >= time.Millisecond && c.Timeout <= time.Minute
		},
	}

	f.Fuzz(func(t *testing.T, query string) {
		for supported, parse := range routes {
			c := &call.Call{Timeout: time.Second}
			c.Query.Parse(query)
			withinLimits := parse(c)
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
			require.True(t, withinLimits, "%q is accepted", query)
			for name, all := range values {
				assert.Contains(t, strings.Fields(supported), name, "%q is accepted", query)
				assert.Len(t, all, 1, "%q: parameter %q", query, name)
			}
		}
	})
}

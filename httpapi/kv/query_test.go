package kv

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

// A query that is accepted means what net/url says, has only the route's parameters, and all its values
// are within their limits.
func FuzzQuery(f *testing.F) {
	for _, s := range []string{
		"", "r=1", "r=all&w=2&dw=0", "timeout=5s", "sloppy=false", "sloppy=true&ttl=90m", "ttl=0",
		"partition=7", "merkle=true", "consistency=one", "context=abc",
		"raw=true&receipt=full&return=value", "limit=10&cursor=&prefix=%ff+a", "r=1&r=2", "&&",
		"%72=1", "x", "=", "timeout=1e3s", "by=a&is=1&is=2", "wait=1s", "large=true", "since=x",
	} {
		f.Add(s)
	}

	type parsed struct {
		ttl             time.Duration
		limit           int
		cursor, context string
	}
	const common = "r w dw sloppy consistency timeout deadline receipt "
	fromKeyQuery := func(q KeyQuery) parsed { return parsed{ttl: q.ttl, limit: 1, context: q.context} }
	routes := map[string]func(*call.Call) parsed{ // by the parameters that they support
		common + "context raw return ttl":              func(c *call.Call) parsed { return fromKeyQuery(ParseWriteQuery(c)) },
		common + "context raw return ttl wait preview": func(c *call.Call) parsed { return fromKeyQuery(ParseReadQuery(c)) },
		common + "large": func(c *call.Call) parsed {
			ParseBatchQuery(c)
			return parsed{limit: 1}
		},
		"r sloppy consistency timeout prefix by is from to reverse limit cursor values salvage preview": func(c *call.Call) parsed {
			options := ParseListQuery(c).options
			return parsed{limit: options.Limit, cursor: options.Cursor}
		},
		"prefix cursor": func(c *call.Call) parsed {
			return parsed{limit: 1, cursor: ParseDeletePrefixQuery(c).cursor}
		},
		"prefix since r consistency timeout wait": func(c *call.Call) parsed {
			ParseWatchQuery(c)
			return parsed{limit: 1}
		},
	}

	f.Fuzz(func(t *testing.T, query string) {
		for supported, parse := range routes {
			c := &call.Call{Timeout: time.Second}
			c.Query.Parse(query)
			got := parse(c)
			if err := c.Query.Err(); err != nil {
				var e *request.Error
				require.ErrorAs(t, err, &e, "%q", query)
				require.Equal(t, api.CodeInvalidArgument, e.Code, "%q", query)
				require.NotEmpty(t, e.Detail, "%q", query)
				require.Equal(t, api.NotApplied, e.Outcome, "%q", query)
				continue
			}

			if got.ttl != 0 && got.ttl != neverExpires {
				require.GreaterOrEqual(t, got.ttl, request.MinTTL, "%q", query)
				require.LessOrEqual(t, got.ttl, request.MaxTTL, "%q", query)
			}
			require.GreaterOrEqual(t, c.Timeout, time.Millisecond, "%q", query)
			require.LessOrEqual(t, c.Timeout, time.Minute, "%q", query)
			require.Positive(t, got.limit, "%q", query)
			require.LessOrEqual(t, got.limit, 1000, "%q", query)
			values, err := url.ParseQuery(strings.ReplaceAll(query, ";", "%3B"))
			if err != nil {
				t.Fatalf("%q is accepted, but net/url says %v", query, err)
			}
			for name, all := range values {
				assert.Contains(t, strings.Fields(supported), name, "%q is accepted", query)
				if name != "is" {
					assert.Len(t, all, 1, "%q: parameter %q", query, name)
				}
			}
			assert.Equal(t, values.Get("prefix"), c.Prefix, "%q", query)
			assert.Equal(t, values.Get("cursor"), got.cursor, "%q", query)
			assert.Equal(t, values.Get("context"), got.context, "%q", query)
		}
	})
}

// Package advice helps users choose a consistency level, by reporting how much latency each weaker
// level would save and what it would risk. It serves GET /v1/advice: it collects the samples of all
// nodes (gather.go), and turns them into figures for each level (choices.go). See
// docs/design/advice.md.
//
// Invariants:
//
//   - A figure is given only together with its number of samples, and only if there are enough.
//   - A user learns nothing about a bucket unless they may read all of it, or observe the cluster.
package advice

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

// maxBuckets is the number of buckets in a response, if the request names none.
const maxBuckets = 10

// Buckets is this node's view of the bucket settings. *bucket.Registry implements it.
type Buckets interface {
	// Resolve returns the ID of a bucket's current generation, and its settings.
	Resolve(name string) (id string, settings request.Bucket)
}

// Service serves advice. It is safe for concurrent use. All fields are required.
type Service struct {
	Node    call.Node
	Buckets Buckets

	// Nodes lists the nodes to ask for samples through RPC, including this one. See ServeSamples.
	Nodes func() []rpc.Node
	RPC   *rpc.Mux
}

// Query holds the parameters of Service.Advise.
type Query struct {
	bucket string // "" means the busiest buckets
}

// ParseQuery parses the parameters of Service.Advise.
func ParseQuery(c *call.Call) Query {
	bucket, present := c.Query.Lookup("bucket")
	if !present {
		return Query{}
	}
	if err := call.CheckBucketName(bucket); err != nil {
		c.Query.RecordError(err)
	}
	return Query{bucket: bucket}
}

// Advise responds with the advice for one bucket, or for the busiest ones.
func (s *Service) Advise(c *call.Call, query Query) error {
	if query.bucket != "" && !c.CanSeeBucketStatistics(query.bucket) {
		return c.ForbiddenError("see the advice for bucket %s: that requires permission to read all of it, or to observe the cluster", query.bucket)
	}
	layout := s.Node.Layout()
	if layout == nil {
		return call.NotReadyError(s.Node)
	}

	ctx, cancel := c.Context()
	defer cancel()
	account := c.QuotaAccount()
	if err := account.BeginClusterQuery(ctx); err != nil {
		return err
	}
	defer account.EndClusterQuery()

	g := gatherer{mux: s.RPC, nodes: s.Nodes(), unreachable: map[string]string{}}
	names := []string{query.bucket}
	if query.bucket == "" {
		names = s.busiestFirst(g.activity(ctx), c.CanSeeBucketStatistics)
	}
	advice := api.Advice{WindowS: int(staleness.Window.Seconds()), Buckets: []api.BucketAdvice{}}
	advice.MoreBuckets = max(len(names)-maxBuckets, 0)
	names = names[:len(names)-advice.MoreBuckets]

	ids := make([]string, len(names))
	settings := make([]request.Bucket, len(names))
	for i, name := range names {
		ids[i], settings[i] = s.Buckets.Resolve(name)
	}
	for i, stats := range g.stats(ctx, ids) {
		b := bucket{name: names[i], settings: settings[i], regions: layout.Regions(), stats: stats}
		advice.Buckets = append(advice.Buckets, b.advise())
	}

	describeGaps(&advice, &g, c.User.IsAllowed(auth.Observe, "", ""))
	return c.Response.SendJSON(http.StatusOK, advice)
}

// busiestFirst returns the names of the visible buckets, given the requests by bucket ID. It omits
// generations that were dropped.
func (s *Service) busiestFirst(requests map[string]uint64, isVisible func(name string) bool) (names []string) {
	ids := slices.SortedFunc(maps.Keys(requests), func(a, b string) int {
		return cmp.Or(cmp.Compare(requests[b], requests[a]), cmp.Compare(a, b))
	})
	for _, id := range ids {
		name := ring.BucketName(id)
		if current, _ := s.Buckets.Resolve(name); id == current && ring.IsClientBucket(id) && isVisible(name) {
			names = append(names, name)
		}
	}
	return names
}

// describeGaps says which samples are missing. Only an observer of the cluster learns the details.
func describeGaps(advice *api.Advice, g *gatherer, isObserver bool) {
	if len(g.unreachable) > 0 {
		advice.Partial = true
		nodes := humanize.Plural(len(g.unreachable), "node")
		if isObserver {
			nodes = humanize.AndList(slices.Sorted(maps.Keys(g.unreachable)))
			advice.Unreachable = g.unreachable
		}
		advice.Notes = append(advice.Notes, fmt.Sprintf("The samples of %s are missing: no response. Requests through a node that has problems are often the stalest.", nodes))
	}
	if g.full {
		advice.Notes = append(advice.Notes, fmt.Sprintf("A node samples at most %d buckets at a time, so rarely used buckets may have no samples.", staleness.MaxBuckets))
	}
}

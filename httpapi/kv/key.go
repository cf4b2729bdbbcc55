package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// parseKeyAndOpenBucket sets c.Bucket and c.Key from the path after pathPrefix, validates them, and
// calls openBucket.
func (h *Handlers) parseKeyAndOpenBucket(c *call.Call, pathPrefix string, requested consistencyLevels) error {
	bucket, key, hasKey, err := call.SplitBucketAndKey(c.Request.URL, pathPrefix)
	c.Bucket = bucket
	c.Key = key
	if err != nil {
		return err
	}
	if !hasKey {
		return c.NoSuchPathError()
	}
	if key == "" {
		return problem.Invalid(`the key is empty, but must have 1 to %d bytes. To list the bucket, omit the last slash. For the key ".", which many HTTP clients remove from paths, use the key parameter, as in ?key=.`, api.MaxKey)
	}
	if err := validateKey(key); err != nil {
		return err
	}
	return h.openBucket(c, requested)
}

// parseBucket sets c.Bucket from the path after pathPrefix, and validates it.
func parseBucket(c *call.Call, pathPrefix string) error {
	bucket, _, _, err := call.SplitBucketAndKey(c.Request.URL, pathPrefix)
	c.Bucket = bucket
	return err
}

func validateKey(key string) error {
	if len(key) < 1 || len(key) > api.MaxKey {
		return problem.Invalid("a key must have 1 to %d bytes, but this one has %d", api.MaxKey, len(key))
	}
	return nil
}

// openBucket sets c.BucketID, c.Tokens and c.Linearizable for c.Bucket. It fails if the node has no
// ring or is out of service, or if the bucket has too few replicas for the requested consistency
// levels, or if the user may not choose them.
func (h *Handlers) openBucket(c *call.Call, requested consistencyLevels) error {
	if err := h.openBucketAtAnyLevel(c, requested); err != nil {
		return err
	}
	if c.IsWrite() {
		return h.checkUserMayLower(c, requested.forWrites())
	}
	return h.checkUserMayLower(c, requested.forReads())
}

// openBucketAtAnyLevel is openBucket for a caller that calls checkUserMayLower itself.
func (h *Handlers) openBucketAtAnyLevel(c *call.Call, requested consistencyLevels) error {
	if h.config.Node.OutOfService() {
		return call.NotReadyError(h.config.Node)
	}
	return h.resolveBucket(c, requested)
}

// openBucketToSalvage is openBucket for a salvage listing, which a node serves even when it is out of service.
func (h *Handlers) openBucketToSalvage(c *call.Call, requested consistencyLevels) error {
	if err := h.resolveBucket(c, requested); err != nil {
		return err
	}
	if h.config.Node.OutOfService() && isRevocable(c) {
		return c.ForbiddenError("salvage the keys of a node that is out of service, and so misses revocations: log in as the user admin, or give rondo --secret-file")
	}
	return h.checkUserMayLower(c, consistencyLevels{r: 1})
}

func (h *Handlers) resolveBucket(c *call.Call, requested consistencyLevels) error {
	layout := c.AwaitLayout()
	if layout == nil {
		return call.NotReadyError(h.config.Node)
	}
	if h.config.IsProvisioning != nil && h.config.IsProvisioning(c.Bucket) && !h.config.Node.OutOfService() {
		if ready, _ := h.config.Node.Ready(); ready {
			// A 503 would make clients and load balancers avoid a node that serves all other buckets.
			return problem.Reject(api.CodeConflict, "bucket %s could not be provisioned, and a write would make its default settings permanent: see the warnings in GET /v1/cluster/health", c.Bucket)
		}
		return problem.Reject(api.CodeNotReady, "bucket %s is being provisioned: retry when this node is ready", c.Bucket)
	}
	id, settings := h.config.Buckets.Resolve(c.Bucket)
	if call.HistorySource(c.Request.URL) != "" {
		if settings.KeepHistory == 0 {
			return problem.Invalid("bucket %s keeps no history", c.Bucket)
		}
		id, settings = h.config.Buckets.Resolve(ring.HistoryBucketPrefix + c.Bucket)
	}
	c.BucketID = id
	c.Tokens = h.tokenCodec(layout)
	c.Linearizable = settings.Linearizable
	c.Merge = settings.Merge

	replicas := min(settings.N, len(layout.Members()))
	return requested.checkSatisfiable(replicas, settings)
}

// clusterTokens is the codec for the context tokens of one cluster.
type clusterTokens struct {
	clusterID string
	codec     *vclock.TokenCodec
}

// tokenCodec returns the codec for the context tokens of the layout's cluster.
func (h *Handlers) tokenCodec(layout *ring.Layout) *vclock.TokenCodec {
	clusterID := layout.ClusterID()
	cached := h.tokens.Load()
	if cached == nil || cached.clusterID != clusterID {
		cached = &clusterTokens{clusterID: clusterID, codec: vclock.NewTokenCodec(clusterID)}
		h.tokens.Store(cached)
	}
	return cached.codec
}

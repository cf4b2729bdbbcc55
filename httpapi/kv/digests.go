package kv

import (
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
)

// digestsMemory is the memory in bytes that is charged for the responses of the replicas, and for the result.
const digestsMemory = 8 << 20

// DigestsQuery holds the parameters of Handlers.Digests.
type DigestsQuery struct {
	r       request.Level
	sectors []int
}

// ParseDigestsQuery parses the parameters of Handlers.Digests.
func ParseDigestsQuery(c *call.Call) DigestsQuery {
	query := DigestsQuery{r: parseReadLevel(&c.Query)}
	query.sectors = parseRingParts(&c.Query, "sectors", api.Sectors-1)
	c.ParseTimeout()
	return query
}

// Digests serves the digests of all sectors, or of the subsectors of some, with which backups detect changes.
func (h *Handlers) Digests(c *call.Call, query DigestsQuery) error {
	if err := parseBucket(c, call.DigestsPrefix); err != nil {
		return err
	}
	if err := h.openBucket(c, consistencyLevels{r: query.r}); err != nil {
		return err
	}
	if err := c.Reserve(digestsMemory); err != nil {
		return err
	}

	ctx, cancel := c.Context()
	defer cancel()
	digests, err := h.config.Coordinator.Digests(ctx, c.BucketID, query.r, query.sectors)
	if err != nil {
		return err
	}
	return c.Response.SendJSON(http.StatusOK, digests)
}

// parseSectors parses the parameters "sectors" and "subsectors" of a listing.
func parseSectors(params *call.Query, options *quorum.ListOptions) {
	text, hasSectors := params.Lookup("sectors")
	if text != "all" {
		options.Sectors = parseRingParts(params, "sectors", api.Sectors-1)
	}
	options.Subsectors = parseRingParts(params, "subsectors", api.Subsector(math.MaxUint32))
	if hasSectors && options.Subsectors != nil {
		params.RecordError(problem.Invalid("subsectors are parts of sectors: use only one of the two parameters"))
	}
	for _, subsector := range options.Subsectors {
		options.Sectors = append(options.Sectors, subsector.Sector())
	}
	options.Sectors = slices.Compact(options.Sectors)
	options.BySector = hasSectors || options.Subsectors != nil
}

// parseRingParts parses a list of sectors or subsectors. The result is ascending, and nil without the parameter.
func parseRingParts[T int | api.Subsector](params *call.Query, name string, highest T) (parts []T) {
	text, present := params.Lookup(name)
	if !present {
		return nil
	}
	for part := range strings.SplitSeq(text, ",") {
		number, err := strconv.ParseUint(part, 10, 64)
		if err != nil || number > uint64(highest) || len(parts) == api.MaxListedSectors {
			params.RecordError(problem.Invalid("%s=%s: use up to %d numbers from 0 to %d, separated by commas", name, problem.QuoteInput(text), api.MaxListedSectors, highest))
			return nil
		}
		parts = append(parts, T(number))
	}
	slices.Sort(parts)
	return slices.Compact(parts)
}

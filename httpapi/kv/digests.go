package kv

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// digestsMemory is the memory in bytes that is charged for the responses of the replicas, and for the result.
const digestsMemory = 8 << 20

// ParseDigestsQuery parses the parameters of Handlers.Digests.
func ParseDigestsQuery(c *call.Call) request.Level {
	r := parseReadLevel(&c.Query)
	c.ParseTimeout()
	return r
}

// Digests serves the digests of all sectors, with which backups detect changes.
func (h *Handlers) Digests(c *call.Call, r request.Level) error {
	if err := parseBucket(c, call.DigestsPrefix); err != nil {
		return err
	}
	if err := h.openBucket(c, consistencyLevels{r: r}); err != nil {
		return err
	}
	if !c.Memory.TryGrow(digestsMemory) {
		return request.MemoryError()
	}

	ctx, cancel := c.Context()
	defer cancel()
	digests, err := h.config.Coordinator.Digests(ctx, c.BucketID, r)
	if err != nil {
		return err
	}
	return c.Response.SendJSON(http.StatusOK, digests)
}

// parseSectors parses the parameter "sectors" of a listing. The result is ascending, and nil for "all".
func parseSectors(params *call.Query) (sectors []int, present bool) {
	text, present := params.Lookup("sectors")
	if !present || text == "all" {
		return nil, present
	}
	for part := range strings.SplitSeq(text, ",") {
		sector, err := strconv.ParseUint(part, 10, 16)
		if err != nil || len(sectors) == api.MaxListedSectors {
			params.RecordError(problem.Invalid("sectors=%s: use all, or up to %d numbers from 0 to %d, separated by commas", problem.QuoteInput(text), api.MaxListedSectors, api.Sectors-1))
			return nil, true
		}
		sectors = append(sectors, int(sector))
	}
	slices.Sort(sectors)
	return slices.Compact(sectors), true
}

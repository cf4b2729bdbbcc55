package httpapi

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

// pipelinedGroups are the groups of rules about single keys, which also run over a pipeline.
var pipelinedGroups = []string{
	"keys", "key limits", "buckets in paths", "value forms", "content types", "ranges", "contexts",
	"siblings", "sessions", "parameters", "receipts", "fallbacks", "conditions",
	"linearizable", "conditions of writes", "repeated requests", "deletes", "pretty",
}

// Rules tests the rules of the API at their boundaries against a cluster of three nodes, and
// validates every request and response against the OpenAPI document. Requests go to the nodes in
// turn. The nodes must be ready, with no ring change in progress. Each run uses its own buckets.
// maxValue is the configured value size limit in bytes.
func Rules(t *testing.T, nodes []string, maxValue int) {
	c := newClient(t, nodes, maxValue)
	pipelinedGroupsFound := 0
	for _, group := range []struct {
		name string
		run  func(*client)
	}{
		{"keys", testKeys},
		{"key limits", testKeyLimits},
		{"buckets in paths", testBucketNames},
		{"values", testValues},
		{"value forms", testForms},
		{"content types", testContentTypes},
		{"ranges", testRanges},
		{"value limits", testValueLimits},
		{"broken bodies", testBrokenBodies},
		{"contexts", testContexts},
		{"bad contexts", testBadContexts},
		{"siblings", testSiblings},
		{"sessions", testSessions},
		{"parameters", testParameters},
		{"pretty", testPretty},
		{"empty parameters", testEmptyParameters},
		{"empty fields", testEmptyFields},
		{"mistyped requests", testMistypedRequests},
		{"context of a missing key", testContextOfMissingKey},
		{"receipts", testReceipts},
		{"fallbacks", testSloppyQuorum},
		{"expiry", testExpiry},
		{"conditions", testConditions},
		{"linearizable", testLinearizable},
		{"conditions of writes", testWriteConditions},
		{"repeated requests", testRepeatedRequests},
		{"deletes", testDeletes},
		{"batches", testBatches},
		{"emptying", testDeletePrefix},
		{"head", testHead},
		{"listing", testListing},
		{"previews", testPreviews},
		{"settings", testSettings},
		{"last writer", testLastWriter},
		{"groups", testGroups},
		{"indexes", testIndexes},
		{"watching", testWatching},
		{"read-only", testReadOnly},
		{"methods", testMethods},
		{"paths", testPaths},
		{"operators", testOperators},
		{"users", testUsers},
		{"repair", testRepair},
		{"hints", testHints},
		{"tombstones", testTombstones},
		{"debt", testNodeStatus},
		{"ring changes", testRingChanges},
		{"safe to stop", testSafeToStop},
		{"broken requests", testBrokenRequests},
	} {
		t.Run(group.name, func(t *testing.T) { group.run(c.with(t)) })
		if !slices.Contains(pipelinedGroups, group.name) {
			continue
		}
		pipelinedGroupsFound++
		t.Run(group.name+", pipelined", func(t *testing.T) {
			c := c.withPipelines(t)
			group.run(c)
			assert.NotZero(t, *c.pipelined, "no request was pipelined")
		})
	}
	if pipelinedGroupsFound != len(pipelinedGroups) {
		t.Errorf("only %d of the %d names in pipelinedGroups are groups of rules", pipelinedGroupsFound, len(pipelinedGroups))
	}
}

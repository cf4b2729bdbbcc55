package httpapi

import "testing"

// Rules holds the rules of the API, each at its edges, against the nodes of one cluster of three,
// and every request and answer against the OpenAPI document. The nodes must be ready, and no change
// of the ring under way; they get the requests in turn. Every run uses buckets of its own. maxValue
// is in bytes, as configured.
func Rules(t *testing.T, nodes []string, maxValue int) {
	c := newClient(t, nodes, maxValue)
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
		{"receipts", testReceipts},
		{"stand-ins", testStandins},
		{"expiry", testExpiry},
		{"conditions", testConditions},
		{"linearizable", testLinearizable},
		{"conditions of writes", testWriteConditions},
		{"repeated requests", testRepeatedRequests},
		{"deletes", testDeletes},
		{"batches", testBatches},
		{"emptying", testEmptying},
		{"head", testHead},
		{"listing", testListing},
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
		{"debt", testDebt},
		{"ring changes", testRingChanges},
		{"safe to stop", testSafeToStop},
		{"broken requests", testBrokenRequests},
	} {
		t.Run(group.name, func(t *testing.T) { group.run(c.with(t)) })
	}
}

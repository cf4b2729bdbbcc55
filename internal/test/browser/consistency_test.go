package browser

import "fmt"

// The Consistency page shows measured advice to an admin, only its own bucket to a reader, and nothing
// to a user with one prefix.
func testConsistency(c *console) {
	defer c.switchUser("ops", c.opsPassword)
	c.api("PUT", "/v1/kv/payroll/k", "1")
	c.visit("#/consistency/payroll")
	c.shows("Too few samples")

	for i := range 130 {
		key := fmt.Sprint("/v1/kv/prices/eu/", i)
		c.api("PUT", key+"?w=all&dw=all", "1")
		for range 4 {
			c.api("GET", key, "")
		}
	}
	c.visit("#/consistency/prices")
	c.shows("None of 520 reads would have been stale")
	c.shows("The cluster has one region")
	c.shows("rondo buckets set prices --w one")
	c.until("document.querySelectorAll('.advice-bar').length === 4")
	c.until("[...document.querySelectorAll('.plot path.line')].filter((line) => line.getAttribute('d')).length === 2")
	c.inspect("consistency")

	c.switchUser("analyst", c.addUser("analyst", "read prices"))
	c.visit("#/consistency")
	c.shows("None of 520 reads would have been stale")
	c.lacks("payroll", "Replication lag")
	c.inspect("consistency-reader")

	c.switchUser("prices-eu", c.addUser("prices-eu", "write prices/eu/"))
	c.visit("#/consistency/prices")
	c.shows("eu/")
	c.wantPages("Data")
	c.lacks("payroll", "stale")
}

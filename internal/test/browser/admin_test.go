package browser

import (
	"net/http"
	"slices"
	"strings"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

func (c *console) wantSettings(bucket, want string) {
	c.t.Helper()
	if got := strings.TrimSpace(c.api("GET", "/v1/buckets/"+bucket, "")); got != want {
		c.t.Errorf("bucket %s has %s, want %s", bucket, got, want)
	}
}

func testBucketSettings(c *console) {
	const defaults = `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"resolve":"siblings","ttl":"0s"}`
	c.api("PUT", "/v1/kv/cache/k", "1")
	c.visit("#/data")
	c.shows("cache")
	c.inspect("buckets")
	c.press("New bucket")
	c.fill("Name", "cache")
	c.fill("Group delimiter", "/")
	c.act("document.querySelector('[value=linearizable]')", "element.click()")
	c.press("Create")
	c.shows("bucket cache already exists")
	c.inspect("bucket-new")
	c.fill("Name", "locks")
	c.fill("Keep changes", "90m")
	c.press("Create")
	c.shows("Created bucket locks.")
	c.wantSettings("locks", `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"consistency":"linearizable","ttl":"0s","group":"/","keep_changes":"1h30m"}`)

	c.visit("#/data/cache?settings")
	c.shows("This bucket has keys")
	if !eval[bool](c.tab, "[...document.querySelectorAll('[name=n], [name=group], [value=merge]')].filter((e) => e.disabled).length === 3") {
		c.t.Error("exactly 3 immutable settings are disabled: got false, want true")
	}
	c.fill("Default TTL", "1h")
	c.fill("Backups", "false")
	c.inspect("bucket-settings")
	c.api("PUT", "/v1/buckets/cache", `{"index":["email"]}`) // another admin
	c.press("Save")
	c.answer("Change")
	c.shows("the settings were changed since you opened them")
	c.press("Save")
	c.answer("Change")
	c.shows("Saved.")
	c.wantSettings("cache", `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"resolve":"siblings","ttl":"1h","index":["email"],"backup":false}`)

	// Replacing an index keeps one that another admin has added meanwhile.
	c.fill("Indexes", "city")
	c.api("PATCH", "/v1/buckets/cache", `{"index":["zip"]}`)
	c.press("Save")
	c.until("document.querySelector('dialog').innerText.includes('The index email is dropped')")
	c.answer("Change")
	c.shows("the settings were changed since you opened them")
	c.press("Save")
	c.answer("Change")
	c.shows("Saved.")
	c.wantSettings("cache", `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"resolve":"siblings","ttl":"1h","index":["zip","city"],"backup":false}`)

	c.press("Reset")
	c.answer("Reset")
	c.shows("The bucket has the default settings.")
	c.wantSettings("cache", defaults)

	c.api("PUT", "/v1/buckets/drafts", `{"keep_history":"1h"}`)
	c.visit("#/data/drafts?settings")
	c.press("Reset")
	c.answer("Reset")
	c.shows("The bucket has the default settings.")
	c.wantSettings("drafts", defaults)
	c.visit("#/data/cache?settings")

	c.press("Drop")
	c.typeKeys("cach\r")
	c.inspect("bucket-drop")
	c.wantStored("cache/k", "1")
	c.typeKeys("e\r")
	c.shows("Dropped bucket cache.")
	c.wantStored("cache/k")
}

// A DynamoDB table has a setting that the form does not know, and items with strings that begin with
// U+0000. Both survive an edit.
func testDynamoDBTable(c *console) {
	call := func(operation, fields string) string {
		c.t.Helper()
		return c.api("POST", "/", `{"TableName":"tracks",`+fields+`}`, "X-Amz-Target", "DynamoDB_20120810."+operation)
	}
	const definition = `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}]`
	call("CreateTable", definition)
	call("PutItem", `"Item":{"id":{"S":"a"},"title":{"S":"old"},"cover":{"B":"AP8="},"plays":{"N":"12345678901234567890"}}`)
	const key = `"Key":{"id":{"S":"a"}}`
	item := call("GetItem", key)
	settings := strings.TrimSpace(c.api("GET", "/v1/buckets/tracks", ""))

	c.visit("#/data/tracks")
	c.shows("DynamoDB table")
	c.act("document.querySelector('.key-table a')", "element.click()")
	c.press("Edit")
	c.fill("Value", strings.Replace(c.valueOf("Value"), "old", "new", 1))
	c.press("Save")
	c.shows("Saved.")
	if got, want := call("GetItem", key), strings.Replace(item, "old", "new", 1); got != want {
		c.t.Errorf("the item is %s, want %s", got, want)
	}

	c.visit("#/data/tracks?settings")
	c.shows("Saving keeps these unchanged.")
	c.fill("Indexes", "title")
	c.press("Save")
	c.shows("Saved.")
	c.wantSettings("tracks", strings.Replace(settings, `"table":`, `"index":["title"],"table":`, 1))

	// The node never resets a table, not even an empty one.
	c.api("POST", "/", `{"TableName":"empty",`+definition+`}`, "X-Amz-Target", "DynamoDB_20120810.CreateTable")
	c.visit("#/data/empty?settings")
	c.shows("Not possible, because it would change settings that are fixed.")
	c.visit("#/data/tracks?settings")
	c.shows("Index title")

	// Deletion protection counts even if it is enabled while the page is open.
	c.press("Drop")
	call("UpdateTable", `"DeletionProtectionEnabled":true`)
	c.typeKeys("tracks\r")
	c.shows("This DynamoDB table has deletion protection.")
	c.lacks("Drop", "Reset")
}

// An action must not go ahead on the basis of a page that is out of date, or no longer shown.
func testOutdatedPages(c *console) {
	c.api("PUT", "/v1/kv/outdated/a", "1")
	c.api("PUT", "/v1/kv/outdated/b", "2")
	c.visit("#/data/outdated/a")
	c.press("Delete")
	c.until("document.querySelector('dialog').open")
	c.visit("#/data/outdated/b")
	c.until("!document.querySelector('dialog').open")
	c.wantStored("outdated/a", "1")

	c.visit("#/data/outdated?new")
	c.fill("Key", "c")
	c.fill("Value", "3")
	c.api("PUT", "/v1/buckets/outdated", `{"ttl":"1h"}`)
	c.press("Create")
	c.shows("its default TTL is 1h")
	c.wantStored("outdated/c")
	c.press("Create")
	c.shows("Saved.")
}

// takePassword returns the password that the page shows, and dismisses it.
func (c *console) takePassword() string {
	c.t.Helper()
	c.shows("Access key")
	password := eval[string](c.tab, "document.querySelector('.credentials code').textContent")
	c.press("I have stored it")
	c.until("!document.body.innerText.includes(" + js(password) + ")")
	return password
}

func (c *console) wantLogin(password string, want int) {
	c.t.Helper()
	if status, body := c.getWith(password, "/v1/whoami"); status != want {
		c.t.Errorf("got %d %s, want %d", status, body, want)
	}
}

func (c *console) wantGrants(name string, want ...string) {
	c.t.Helper()
	if got := decode[api.User](c, c.api("GET", "/v1/users/"+name, "")).Grants; !slices.Equal(got, want) {
		c.t.Errorf("%s has the grants %q, want %q", name, got, want)
	}
}

func testUsers(c *console) {
	c.addUser("prometheus", "observe")
	c.visit("#/users")
	c.press("New user")
	c.fill("Name", "prometheus")
	c.fill("Bucket", "prices")
	c.press("Add a grant")
	c.fill("Permission", "write")
	c.fill("Bucket", "orders")
	c.fill("Key prefix", attack)
	c.fill("Expires", "2099-06-15T12:00")
	c.press("Create")
	c.shows("User prometheus already exists")
	c.wantGrants("prometheus", "observe")
	c.fill("Name", "shop@eu")
	c.press("Create")
	c.shows("It is shown only once.")
	c.inspect("user")
	c.press("Users")
	c.answer("Go back") // the password would be lost
	password := c.takePassword()
	c.wantLogin(password, http.StatusOK)
	c.wantGrants("shop@eu", "read prices", "write orders/"+attack)

	c.press("Users")
	c.shows("write orders/" + attack)
	c.shows("15 Jun 2099, 12:00")
	c.inspect("users")
	c.press("shop@eu")
	c.fill("Key prefix", "eu/")
	c.api("PUT", "/v1/users/shop@eu", `{"grants":["observe"]}`) // another admin
	c.press("Save")
	c.shows("this user was changed since you opened it")
	c.wantGrants("shop@eu", "observe")
	c.press("Save")
	c.shows("Saved.")
	c.wantGrants("shop@eu", "read prices", "write orders/eu/")

	c.act("document.querySelector('[name=keep]')", "element.value = '0s'; element.dispatchEvent(new Event('input'))")
	c.press("New password")
	c.answer("Generate")
	rotated := c.takePassword()
	c.wantLogin(password, http.StatusUnauthorized)
	c.wantLogin(rotated, http.StatusOK)

	c.press("Remove")
	c.answer("Remove")
	c.shows("Removed user shop@eu.")
	c.wantLogin(rotated, http.StatusUnauthorized)
}

// Admins cannot lock themselves out.
func testOwnUser(c *console) {
	c.visit("#/users/ops")
	c.fill("Permission", "observe")
	c.lacks("Remove")
	c.press("Save")
	c.shows("this would lock you out")
	c.fill("Permission", "admin")
	c.fill("Expires", "2099-06-15T12:00")
	c.press("Save")
	c.shows("this would lock you out")
	c.fill("Expires", "")
	c.wantGrants("ops", "admin")

	c.press("New password")
	c.answer("Generate")
	previous := c.opsPassword
	c.opsPassword = c.takePassword()
	c.wantLogin(previous, http.StatusOK) // in case the response had been lost
	if login := eval[string](c.tab, "atob(sessionStorage['rondo-login ' + location.origin])"); login != "ops:"+c.opsPassword {
		c.t.Errorf("login of the tab: got %q, want %q", login, "ops:"+c.opsPassword)
	}
}

func (c *console) wantPages(want string) {
	c.t.Helper()
	got := eval[string](c.tab, "[...document.querySelectorAll('header nav a')].map((link) => link.innerText).join(' ')")
	if got != want {
		c.t.Errorf("the navigation has %q, want %q", got, want)
	}
}

// A user with one prefix lands on its keys, and is offered nothing that the node would refuse.
func testUserWithOnePrefix(c *console) {
	c.api("PUT", "/v1/buckets/invoices", `{"index":["total"]}`)
	c.api("POST", "/v1/kv/invoices", `[{"put":"eu/1","value":{"total":12}},{"put":"us/1","value":{"total":34}}]`)
	c.switchUser("billing-eu", c.addUser("billing-eu", "write invoices/eu/"))
	c.showsKeys("eu/1")
	c.wantPages("Data")
	c.until("fetch('/v1/kv/invoices?by=total', { headers: { Authorization: 'Bearer " + c.adminPassword + "' } }).then((response) => response.ok)")
	c.fill("Find by", "total")
	c.press("Search")
	c.shows("Sorted by total")
	c.showsKeys("eu/1")
	c.inspect("prefix-keys")

	c.press("New key")
	assert.Equal(c.t, "eu/", c.valueOf("Key"), "the start of a new key")
	c.fill("Key", "us/2")
	c.fill("Value", "1")
	c.press("Create")
	c.shows("You may write only keys that begin with eu/.")
	c.inspect("prefix-new")
	c.fill("Key", "eu/2")
	c.press("Create")
	c.shows("Partition")
	c.wantStored("invoices/eu/2", "1")
	c.inspect("prefix-key")

	c.visit("#/data/invoices?settings")
	c.shows("Changing the settings needs the manage grant.")
	c.lacks("Save", "Reset", "Drop")
	c.inspect("prefix-settings")
	for _, view := range []struct{ hash, text string }{
		{"#/data/invoices?prefix=us", "You may read only the keys that begin with eu/."},
		{"#/data/invoices/us%2F1", "You have no permission to read this key."},
		{"#/data/carts", "You have no access to bucket carts."},
		{"#/users", "2 keys on this page"},
		{"#/backups", "2 keys on this page"},
	} {
		c.visit(view.hash)
		c.shows(view.text)
	}
}

func testManager(c *console) {
	c.switchUser("owner", c.addUser("owner", "manage drafts", "read reports"))
	c.visit("#/data/drafts?settings")
	c.shows("Drop the bucket")
	c.lacks("Users")
	c.press("Drop")
	c.typeKeys("drafts\r")
	c.shows("Dropped bucket drafts.")
}

func testReaderAndObserver(c *console) {
	c.addSiblings("reports/k", "1", "2")
	c.api("PUT", "/v1/kv/private/k", "1")
	c.switchUser("auditor", c.addUser("auditor", "read reports", "observe"))
	c.shows("Healthy:")
	c.lacks("Users")
	c.visit("#/ring")
	c.shows("Only an admin can change it.")
	c.lacks("+", "Remove")
	c.visit("#/data/private")
	c.shows("Changing the settings needs the manage grant.")
	c.visit("#/data/reports")
	c.showsKeys("k")
	c.lacks("New key", "Import")
	c.press("k")
	c.shows("2 siblings")
	c.lacks("Edit", "Delete", "Keep this one")
}

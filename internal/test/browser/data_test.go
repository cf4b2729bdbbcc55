package browser

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
)

const listedKeys = "[...document.querySelectorAll('.key-table tbody th')].map((cell) => cell.innerText)"

// showsKeys waits until the table has exactly these keys, in this order.
func (c *console) showsKeys(keys ...string) {
	c.t.Helper()
	c.until(fmt.Sprintf("%s.join(' ') === %s", listedKeys, js(strings.Join(keys, " "))))
}

// rowOf returns the cells of a key's row, separated by |.
func (c *console) rowOf(key string) string {
	c.t.Helper()
	row := fmt.Sprintf("[...document.querySelectorAll('.key-table tbody tr')].find((row) => row.cells[0].innerText === %s)", js(key))
	c.until("!!" + row)
	return eval[string](c.tab, fmt.Sprintf("[...%s.cells].map((cell) => cell.textContent).join('|')", row))
}

// edit opens a key, given as BUCKET/KEY, and enters a new value without saving it.
func (c *console) edit(key, value string) {
	c.t.Helper()
	c.visit("#/data/" + key)
	c.press("Edit")
	c.fill("Value", value)
}

// addSiblings writes concurrent values, oldest first.
func (c *console) addSiblings(target string, values ...string) {
	c.t.Helper()
	for _, value := range values {
		c.api("PUT", "/v1/kv/"+target, value, "Rondo-Context", "none")
	}
}

// The table shows what is in each key, and its pages have every key once.
func testKeyTable(c *console) {
	c.api("PUT", "/v1/kv/carts/alice", `{"items":["tea","scones"],"total":12345678901234567890}`)
	c.api("PUT", "/v1/kv/carts/carol?ttl=24h", `{"items":["coffee","oat milk","cardamom buns"],"coupon":"WINTER"}`)
	c.api("PUT", "/v1/kv/carts/banner", "\x89PNG\r\n\x1a\n\x00\x00", "Content-Type", "image/png")
	c.api("PUT", "/v1/kv/carts/terms", strings.Repeat("Orders ship within two days. ", 200))
	c.addSiblings("carts/bob", `{"items":["tea"]}`, `{"items":["jam"]}`)
	c.visit("#/data/carts")
	c.shows("Keys are in hash order")
	for key, want := range map[string]string{
		"alice":  `alice|{"items":["tea","scones"],"total":12345678901234567890}|55 B|–|–`,
		"bob":    `bob|{"items":["jam"]}|34 B|–|2`,
		"carol":  `|24 h|–`,
		"banner": `banner|image/png 89 50 4e 47 0d 0a 1a 0a 00 00|10 B|–|–`,
		"terms":  `…|5.8 kB|–|–`,
	} {
		if got := c.rowOf(key); !strings.HasSuffix(got, want) {
			c.t.Errorf("the row is %s, want it to end with %s", got, want)
		}
	}
	c.inspect("keys")
	c.docShot("operations/console-keys.png", 610)
	c.press("alice")
	c.shows("Partition")
	c.inspect("key")
	c.press("Edit")
	c.inspect("key-edit")

	var puts []string
	for i := range 60 {
		puts = append(puts, fmt.Sprintf(`{"put":"k%d","value":%d}`, i, i))
	}
	c.api("POST", "/v1/kv/paged", "["+strings.Join(puts, ",")+"]")
	c.visit("#/data/paged")
	c.shows("50 keys on this page")
	firstPage := eval[[]string](c.tab, listedKeys)
	c.press("Next")
	c.shows("10 keys on this page")
	all := slices.Concat(firstPage, eval[[]string](c.tab, listedKeys))
	slices.Sort(all)
	if distinct := len(slices.Compact(all)); distinct != 60 {
		c.t.Errorf("the pages have %d different keys, want 60", distinct)
	}
	c.lacks("Next")
	c.press("Previous")
	c.showsKeys(firstPage...)
}

// A group is read in sorted ranges. The form works with the keyboard alone.
func testRanges(c *console) {
	c.api("PUT", "/v1/buckets/messages", `{"group":"/"}`)
	c.api("POST", "/v1/kv/messages", `[{"put":"a/1","value":1},{"put":"a/2","value":2},{"put":"a/3","value":3},{"put":"a/4","value":4},{"put":"b/2","value":5}]`)
	c.visit("#/data/messages")
	c.shows("Groups are in hash order")
	c.act(control("Key prefix"), "element.focus()")
	c.typeKeys("a/")
	c.typeKeys("\t2\t4\r")
	c.showsKeys("a/2", "a/3")
	c.fill("Order", "true")
	c.press("Search")
	c.showsKeys("a/3", "a/2")
	c.inspect("range")

	c.press("a/3")
	c.shows("Stored value")
	c.press("messages") // leads back to the same range
	c.showsKeys("a/3", "a/2")
}

func testIndexQueries(c *console) {
	c.api("PUT", "/v1/buckets/customers", `{"index":["email","city,since"]}`)
	c.api("POST", "/v1/kv/customers", `[
		{"put":"1","value":{"email":"ada+shop@example.org","city":"Zürich","since":2021}},
		{"put":"2","value":{"email":"bob@example.org","city":"Zürich","since":2024}},
		{"put":"3","value":{"email":"eve@example.org","city":"Zürich","since":2023}},
		{"put":"5","value":{"city":["Bern","Zürich"]}},
		{"put":"4","value":{"email":"joe@example.org","city":"Paris","since":2025}}]`)
	for _, index := range []string{"email", "city,since"} {
		c.until(fmt.Sprintf("fetch('/v1/kv/customers?by=%s', { headers: { Authorization: 'Bearer %s' } }).then((response) => response.ok)", index, c.adminPassword))
	}

	c.visit("#/data/customers")
	c.fill("Find by", "email")
	c.fill("email is", "ada+shop@example.org")
	c.press("Search")
	c.showsKeys("1")
	c.fill("Find by", "city,since")
	c.fill("city is", "Zürich")
	c.fill("since from", "2022")
	c.press("Search")
	c.showsKeys("3", "2")
	c.inspect("index")

	c.fill("since from", "")
	c.fill("Order", "true")
	c.press("Search")
	c.showsKeys("2", "3", "1", "5")
	c.fill("Key prefix", "5")
	c.press("Search")
	c.showsKeys("5")
	c.fill("Key prefix", "")
	c.fill("since is", "2023")
	c.press("Search")
	c.showsKeys("3")
	c.fill("city is", "")
	c.fill("city from", "P")
	c.fill("city to", `P\xFF`)
	c.press("Search")
	c.showsKeys("4")

	c.visit("#/data/customers")
	c.shows("hash order")
	c.fill("Where", `{"city":"Zürich","since":{"$lt":2022}}`)
	c.fill("Fields", "since")
	c.press("Search")
	c.showsKeys("1")
	c.shows("Examined 5 keys.")
	assert.Contains(c.t, c.rowOf("1"), `|{"since":2021}|`)
	assert.Contains(c.t, c.valueOf("Where"), "Zürich")
	c.inspect("filter")
	c.fill("Where", `{"since":{"$below":1}}`)
	c.press("Search")
	c.shows("unknown operator")
}

// Keys, values, content types and names are always rendered as text, and never widen the page.
func testHostileData(c *console) {
	longestKey := strings.Repeat("W", 2048)
	keys := []struct{ key, value, contentType, shownKey, shownValue string }{
		{attack, strconv.Quote(attack), "application/json", attack, "onerror=alert(1)"},
		{"html", attack, "text/html; x=<script>alert(3)</script>", "html", attack},
		{"\u202egnp.exe", "\u202egnp.exe", "text/plain", `\xE2\x80\xAEgnp.exe`, "gnp.exe"},
		{"\xff\x00\n\\", "\x00\xff", "application/x-odd", `\xFF\x00\x0A\\`, "2 B of application/x-odd"},
		{"a/../b?new#%", "1", "application/json", "a/../b?new#%", "1 B of application/json"},
		{longestKey, strings.Repeat("[", 5000) + strings.Repeat("]", 5000), "application/json", longestKey, "10.0 kB of"},
	}
	for _, k := range keys {
		c.api("PUT", "/v1/kv/constructor/"+url.PathEscape(k.key), k.value, "Content-Type", k.contentType)
	}
	c.api("PUT", "/v1/buckets/constructor", fmt.Sprintf(`{"index":[%s]}`, js(attack)))
	c.api("PUT", "/v1/buckets/"+strings.Repeat("W", 128), `{"group":"<b>"}`)

	c.visit("#/data")
	c.shows("Index " + attack)
	c.inspect("hostile-buckets")
	c.press("constructor")
	c.shows("6 keys on this page")
	c.inspect("hostile-keys")
	for _, k := range keys {
		c.press(k.shownKey)
		c.shows("Stored value")
		c.shows(k.shownValue)
		if k.key == attack {
			c.press("Delete")
			c.answer("Go back")
		}
		if k.key == longestKey {
			c.inspect("hostile-key")
		}
		c.press("constructor")
	}
	c.api("DELETE", "/v1/buckets/"+strings.Repeat("W", 128)+"?drop=true", "")

	// These would be requests for other paths.
	c.visit("#/data/../users")
	c.shows("This is not a bucket name.")
	c.visit("#/users/" + url.PathEscape(attack))
	c.shows("A user name consists of")
}

// Large values are not transferred unless the user asks, and a preview cannot be saved.
func testLargeValues(c *console) {
	large := strings.Repeat("é", 2<<20)
	c.api("PUT", "/v1/kv/large/text", large, "Content-Type", "text/plain")
	eval[any](c.tab, "performance.clearResourceTimings()")
	c.visit("#/data/large")
	c.shows("4.2 MB")
	c.press("text")
	c.shows("Only the beginning of 4.2 MB is loaded")
	c.shows("Partition")
	transferred := eval[float64](c.tab, "performance.getEntriesByType('resource').filter((e) => e.name.includes('/large')).reduce((sum, e) => sum + e.decodedBodySize, 0)")
	assert.NotZero(c.t, transferred, "bytes for the table and the key")
	assert.LessOrEqual(c.t, transferred, 200_000.0, "bytes for the table and the key")
	c.lacks("Edit", "Download")

	c.press("Load all")
	c.press("Edit")
	c.fill("Content type", "text/markdown")
	c.press("Save")
	c.shows("Saved.")
	c.wantStored("large/text", large)
}

// Editing changes nothing but what the user has changed.
func testExactBytes(c *console) {
	values := []struct{ name, contentType, stored, want string }{
		{"json", "application/ld+json", `{"n":12345678901234567890,"n":1.0,"s":"\u0000N \" ,","e":[],"x":"AAAA"}`, `{"n":12345678901234567890,"n":1.0,"s":"\u0000N \" ,","e":[],"x":"BBBB"}`},
		{"indented", "application/json", "{\n\t\"x\": \"AAAA\"\n}\n", "{\n\t\"x\": \"BBBB\"\n}\n"},
		{"crlf", "text/csv", "\ufeffa,b\r\nAAAA,2\r\n", "\ufeffa,b\r\nBBBB,2\r\n"},
		{"binary", "application/x-odd", "\xff\r\n\x00\x00\x00", "\xff\r\n\x04\x10\x41"}, // AAAA and BBBB in base64
	}
	for _, v := range values {
		key := "exact/" + v.name
		c.api("PUT", "/v1/kv/"+key, v.stored, "Content-Type", v.contentType)
		c.visit("#/data/" + key)
		c.press("Edit")
		c.fill("Value", strings.Replace(c.valueOf("Value"), "AAAA", "BBBB", 1))
		c.press("Save")
		c.shows("Saved.")
		c.wantStored(key, v.want)
		if got := c.stored(key)[0].ContentType; got != v.contentType {
			c.t.Errorf("%s has the content type %s, want %s", key, got, v.contentType)
		}
	}

	c.visit("#/data/exact?new")
	c.fill("Key", `é\xFF\\`)
	c.fill("Value", "{oops")
	c.press("Create")
	c.shows("The value is not valid JSON")
	c.inspect("key-new")
	c.act("document.querySelector('input[type=file]')", `
		const chosen = new DataTransfer()
		chosen.items.add(new File([new Uint8Array([0, 255])], 'logo.png', { type: 'image/png' }))
		element.files = chosen.files
		element.dispatchEvent(new Event('change'))`)
	c.shows("logo.png, 2 B")
	c.press("Create")
	c.shows("2 B of image/png")
	c.wantStored("exact/%C3%A9%FF%5C", "\x00\xff")
}

// In no type of bucket does a create, an edit or a delete replace a value that it has not shown.
func testOverwrites(c *console) {
	for _, bucket := range []struct{ name, settings string }{
		{"plain", `{}`},
		{"lww", `{"resolve":"lww"}`},
		{"merge", `{"resolve":"merge"}`},
		{"linear", `{"consistency":"linearizable","group":"/"}`},
	} {
		key := bucket.name + "/k"
		c.api("PUT", "/v1/buckets/"+bucket.name, bucket.settings)
		c.visit("#/data/" + bucket.name + "?new")
		c.fill("Key", "k")
		c.fill("Value", `{"n":1}`)
		c.api("PUT", "/v1/kv/"+key, `{"n":2}`)
		c.press("Create")
		c.shows("this key already exists")
		c.shows(`"n": 2`)
		c.wantStored(key, `{"n":2}`)
		c.press("Overwrite")
		c.answer("Overwrite")
		c.shows("Saved.")
		c.wantStored(key, `{"n":1}`)

		c.edit(key, `{"n":3}`)
		if bucket.name == "merge" {
			c.api("PATCH", "/v1/kv/"+key, `{"n":{"$add":3}}`)
		} else {
			c.api("PUT", "/v1/kv/"+key, `{"n":4}`)
		}
		c.press("Save")
		c.shows("this key was written since you opened it")
		c.wantStored(key, `{"n":4}`)
		if bucket.name == "linear" {
			c.inspect("key-conflict")
		}
		c.press("Overwrite")
		c.answer("Overwrite")
		c.shows("Saved.")
		c.shows("Stored value")
		c.wantStored(key, `{"n":3}`)

		c.api("PUT", "/v1/kv/"+key, `{"n":5}`)
		c.press("Delete")
		c.answer("Delete")
		c.shows("this key was written since you opened it")
		c.wantStored(key, `{"n":5}`)
		c.press("Delete")
		c.answer("Delete")
		c.shows("Deleted k.")
		c.wantStored(key)

		c.visit("#/data/" + key)
		c.fill("Value", `{"n":6}`)
		c.press("Create")
		c.shows("Saved.")
		c.wantStored(key, `{"n":6}`)
	}
}

// A write between the console's check and its own write is not lost either.
func testRaces(c *console) {
	for _, bucket := range []struct{ name, settings, method, body, outcome string }{
		{"race-plain", `{}`, "PUT", `{"n":2}`, "2 siblings"},
		{"race-linear", `{"consistency":"linearizable"}`, "PUT", `{"n":2}`, "was written since you opened it"},
		{"race-merge", `{"resolve":"merge"}`, "PATCH", `{"n":{"$add":1}}`, "was written since you opened it"},
	} {
		key := bucket.name + "/k"
		c.api("PUT", "/v1/buckets/"+bucket.name, bucket.settings)
		c.api("PUT", "/v1/kv/"+key, `{"n":1}`)
		c.edit(key, `{"n":9}`)
		c.interceptNext("PUT", fmt.Sprintf(`
			const headers = { Authorization: options.headers.Authorization, 'Content-Type': 'application/json' }
			await send(url, { method: %s, body: %s, headers })
			return send(url, options)`, js(bucket.method), js(bucket.body)))
		c.press("Save")
		c.shows(bucket.outcome)
		c.shows(`"n": 2`)
		c.discardView()
	}
}

// An edit keeps the expiry of a value, whatever the bucket's TTL is. A new key gets that TTL.
func testExpiry(c *console) {
	wantTTL := func(key string, want time.Duration) {
		c.t.Helper()
		value := c.stored(key)[0]
		var got time.Duration
		if !value.Expires.IsZero() {
			got = value.Expires.Sub(value.Modified)
		}
		if (got - want).Abs() > 5*time.Minute {
			c.t.Errorf("%s has a TTL of %v, want %v", key, got, want)
		}
	}
	for bucket, settings := range map[string]string{"ttl": `{"ttl":"24h"}`, "ttl-merge": `{"ttl":"24h","resolve":"merge"}`} {
		c.api("PUT", "/v1/buckets/"+bucket, settings)
		for _, ttl := range []time.Duration{30 * time.Minute, 0} {
			key := fmt.Sprintf("%s/%v", bucket, ttl)
			c.api("PUT", fmt.Sprintf("/v1/kv/%s?ttl=%v", key, ttl), `{"n":1}`)
			c.edit(key, `{"n":2}`)
			c.press("Save")
			c.shows("Saved.")
			wantTTL(key, ttl)
		}
	}

	c.visit("#/data/ttl/new")
	c.fill("Value", "1")
	c.press("Create")
	c.shows("Saved.")
	wantTTL("ttl/new", 24*time.Hour)
	c.edit("ttl/new", "2")
	c.fill("Expiry", "custom")
	c.fill("TTL", "2h")
	c.press("Save")
	c.shows("Saved.")
	wantTTL("ttl/new", 2*time.Hour)

	c.addSiblings("ttl/siblings?ttl=30m", "1", "2")
	c.visit("#/data/ttl/siblings")
	c.press("Keep this one")
	c.answer("Keep it")
	c.shows("The siblings are resolved.")
	c.wantStored("ttl/siblings", "2")
	wantTTL("ttl/siblings", 30*time.Minute)
}

func testSiblings(c *console) {
	c.addSiblings("baskets/bob", `{"id":12345678901234567890,"items":["tea","milk"],"ship":"home"}`, `{"id":12345678901234567890,"items":["tea","jam"],"ship":"office"}`)
	c.visit("#/data/baskets/bob")
	c.shows("2 siblings from concurrent writes")
	c.lacks("Replace 2 siblings") // by the empty editor
	marked := eval[string](c.tab, "[...document.querySelectorAll('mark')].map((line) => line.textContent.trim()).join(' ')")
	if want := `"jam" "ship": "office" "milk" "ship": "home"`; marked != want {
		c.t.Errorf("the marked lines are %s, want %s", marked, want)
	}
	c.docShot("operations/console-siblings.png", 596)

	c.press("Combine all")
	c.shows("The siblings disagree on ship")
	c.shows("Partition")
	c.inspect("siblings")
	combined := c.valueOf("Merged value")
	c.fill("Merged value", strings.Replace(combined, "office", "shop", 1))
	c.press("Copy to editor")
	c.answer("Go back")
	c.press("Replace 2 siblings")
	c.shows("Saved.")
	c.wantStored("baskets/bob", `{"id":12345678901234567890,"items":["tea","jam","milk"],"ship":"shop"}`)
}

func testUnsavedEdits(c *console) {
	c.api("PUT", "/v1/kv/drafts/k", "1")
	c.edit("drafts/k", "2")
	if !eval[bool](c.tab, "!dispatchEvent(new Event('beforeunload', { cancelable: true }))") {
		c.t.Error("closing the tab would discard the edit without a question")
	}
	c.press("Events")
	c.until("!!document.querySelector('dialog[open]')")
	c.typeKeys("\r") // the focus is on the harmless button
	c.until("location.hash === '#/data/drafts/k'")
	assert.Equal(c.t, "2", c.valueOf("Value"), "the editor after staying on the page")
	c.press("drafts")
	c.answer("Discard")
	c.showsKeys("k")

	// Keyboard users are back where they were after a question.
	c.press("k")
	c.act(enabled(pressable, "Delete"), "element.focus()")
	c.typeKeys("\r")
	c.typeKeys("\r")
	c.until("document.activeElement.innerText === 'Delete' && !document.querySelector('dialog[open]')")
	c.wantStored("drafts/k", "1")
}

// The console says whether a failed write may have been applied, and keeps the edit.
func testFailedWrites(c *console) {
	c.api("PUT", "/v1/kv/failures/k", "1")
	c.edit("failures/k", "2")
	c.api("PUT", "/v1/cluster/read-only", `{"reason":"maintenance"}`)
	c.press("Save")
	c.shows("The cluster is read-only: maintenance. Nothing was changed.")
	c.api("DELETE", "/v1/cluster/read-only", "")

	c.interceptNext("PUT", "await send(url, options); throw new TypeError('the response was lost')")
	c.press("Save")
	c.shows("The change may still have been applied.")
	c.press("Save")
	c.shows("this key was written since you opened it")
	c.wantStored("failures/k", "2")
}

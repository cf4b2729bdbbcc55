package browser

import (
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// showsDiff waits until exactly these lines are marked as removed or added.
func (c *console) showsDiff(lines ...string) {
	c.t.Helper()
	c.until("[...document.querySelectorAll('.diff del, .diff ins')].map((line) => line.textContent).join('') === " + js(strings.Join(lines, "\n")+"\n"))
}

func testHistory(c *console) {
	keepHistory := func() string { return decode[api.Bucket](c, c.api("GET", "/v1/buckets/people", "")).KeepHistory }
	c.visit("#/data/people?settings")
	c.fill("Keep history", "7d")
	c.press("Save")
	c.shows("History 168h")
	c.fill("Keep changes", "1h")
	c.press("Save")
	c.until("document.querySelector('form .main').disabled && !!document.querySelector('.message.good')")
	assert.Equal(c.t, "168h", keepHistory())

	version := func(i int) string { return fmt.Sprintf(`{"id":123456789012345678%02d,"note":%s}`, i, js(attack)) }
	for i := range 12 {
		c.api("PUT", "/v1/kv/people/ada", version(i))
	}
	c.visit("#/data/people/ada")
	c.showsDiff(`-   "id": 12345678901234567810`, `+   "id": 12345678901234567811`)
	c.press("Show older")
	c.act("document.querySelectorAll('[name=from]')[11]", "element.click()")
	c.showsDiff(`-   "id": 12345678901234567800`, `+   "id": 12345678901234567811`)
	c.lacks("Show older")
	c.inspect("history")

	c.api("DELETE", "/v1/kv/people/ada", "")
	c.discardView()
	c.visit("#/data/people/ada")
	c.shows("Deleted")
	c.press("Bring back")
	c.answer("Bring back")
	c.shows("Brought back the value")
	c.wantStored("people/ada", version(11))

	// The timeline has only the beginning of a large value, and all its lines differ.
	large := func(word string) string { return strings.Repeat(word+" "+attack+"\n", 5000) }
	c.api("PUT", "/v1/kv/people/log", large("old"), "Content-Type", "text/plain")
	c.api("PUT", "/v1/kv/people/log", large("new"), "Content-Type", "text/plain")
	c.visit("#/data/people/log")
	c.shows("Only the first 131 kB of each value are compared.")
	c.shows("more lines")
	c.press("Bring back")
	c.answer("Bring back")
	c.shows("Brought back the value")
	c.wantStored("people/log", large("old"))

	c.press("Erase")
	c.act("document.querySelector('dialog[open] input')", "element.value = 'erase'; element.dispatchEvent(new Event('input'))")
	c.answer("Erase")
	c.shows("Erased log.")
	c.visit("#/data/people/log")
	c.shows("No versions.")

	c.visit("#/data/people?settings")
	for keep, warning := range map[string]string{"2d": "History older than 2d is", "": "All history is"} {
		c.fill("Keep history", keep)
		c.press("Save")
		c.until("document.querySelector('dialog[open]')?.innerText.includes(" + js(warning) + ")")
		c.answer("Go back")
	}
	assert.Equal(c.t, "168h", keepHistory())
}

func testUndo(c *console) {
	c.api("PATCH", "/v1/buckets/menu", `{"keep_history":"1h"}`)
	c.api("PUT", "/v1/kv/menu/tea", "3")
	c.api("PUT", "/v1/kv/menu/jam", "4")
	since := time.Now().Add(time.Second).Truncate(time.Second) // the form takes whole seconds
	time.Sleep(time.Until(since) + 10*time.Millisecond)
	for _, key := range []string{"tea", "jam", "typo"} {
		c.api("PUT", "/v1/kv/menu/"+key, "0")
	}

	c.visit("#/data/menu")
	c.press("Undo")
	c.fill("Since", since.Format("2006-01-02T15:04:05"))
	c.lacks("Undo the changes")
	c.press("Dry run")
	c.shows("2 would be restored, 1 would be deleted")
	c.wantStored("menu/tea", "0")
	c.inspect("undo")
	c.fill("Key prefix", "t")
	c.lacks("Undo the changes")
	c.fill("Key prefix", "")

	c.api("PUT", "/v1/kv/menu/jam", "5")
	c.press("Undo the changes")
	c.answer("Undo")
	c.shows("Undo in bucket menu: succeeded")
	c.wantStored("menu/tea", "3")
	c.wantStored("menu/jam", "5")
	c.wantStored("menu/typo")
	c.press("All jobs")
	c.shows("Earlier jobs")
	c.shows("1 restored, 1 deleted, 1 spared")
}

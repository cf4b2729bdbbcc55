package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// watched is one line of a watch stream.
type watched struct {
	Bucket      string
	Key         key
	Values      []json.RawMessage
	Reset       bool
	ResumeToken string `json:"resume_token"`
	Told        float64
	Settings    uint64
}

// watchOnce watches a bucket through one node for half a second, and calls during in that time.
func (c *client) watchOnce(node int, target string, during func()) (lines []watched) {
	c.t.Helper()
	var beside sync.WaitGroup
	beside.Go(func() {
		time.Sleep(150 * time.Millisecond) // for the stream to begin
		during()
	})
	a := c.at(node, get(target+"&wait=500ms"))
	beside.Wait()
	require.Equal(c.t, 200, a.Status, "%s: %s", target, a.Body)
	for line := range bytes.Lines(a.Body) {
		var w watched
		if err := json.Unmarshal(line, &w); err != nil {
			c.t.Fatalf("%s: %v: %s", target, err, line)
		}
		lines = append(lines, w)
	}
	return lines
}

func testWatching(c *client) {
	bucket := fresh("watch-")
	path, stream := "/v1/kv/"+bucket, "/v1/watch/"+bucket+"?prefix=room%2F"
	other := c.with(c.t) // for requests beside those of c
	write := func(key, value string) { other.want(200, put(path+"/"+key, value)) }
	write("room%2F1", "1")
	lines := c.watchOnce(0, stream, func() {
		write("room%2F1", "2")
		write("room%2F2", `"two"`)
		write("others", "3")
		other.want(200, del(path+"/room%2F1"))
	})
	assert.True(c.t, lines[0].Reset, "first line: %+v", lines[0])
	assert.NotEmpty(c.t, lines[0].ResumeToken, "first line: %+v", lines[0])
	last, token := map[string]string{}, ""
	for _, line := range lines[1:] {
		if line.ResumeToken != "" {
			token = line.ResumeToken
		} else {
			last[string(line.Key)] = fmt.Sprintf("%s", line.Values)
		}
	}
	assert.Len(c.t, last, 2)
	assert.Equal(c.t, "[]", last["room/1"])
	assert.Contains(c.t, last["room/2"], `"two"`)
	assert.NotEmpty(c.t, token)

	write("room%2F3", "3")
	time.Sleep(300 * time.Millisecond) // heard by now
	lines = c.watchOnce(0, stream+"&since="+token, func() {})
	require.NotEmpty(c.t, lines, "a resumed stream")
	assert.False(c.t, lines[0].Reset, "a resumed stream must not begin with a reset")
	hasChange := slices.ContainsFunc(lines, func(w watched) bool { return w.Key == "room/3" })
	assert.True(c.t, hasChange, "got %+v, want a change of room/3", lines)
	lines = c.watchOnce(0, stream+"&since=x%22%0A-0", func() {})
	assert.True(c.t, lines[0].Reset, "with an unknown token: got %+v, want a reset", lines)
	lines = c.watchOnce(0, stream+"&consistency=local", func() { write("room%2F4", "4") })
	hasChange = slices.ContainsFunc(lines, func(w watched) bool { return w.Key == "room/4" })
	assert.True(c.t, hasChange, "with consistency=local: got %+v, want a change of room/4", lines)
	c.untouched = true // the body is text to the document
	events := c.at(0, get(stream+"&wait=50ms", "Accept", "text/event-stream"))
	c.untouched = false
	assert.Equal(c.t, "text/event-stream", events.Header.Get("Content-Type"))
	assert.Regexp(c.t, `^data: \{"reset":true,"reason":"no_token","resume_token":"`, string(events.Body))
	assert.Contains(c.t, string(events.Body), "}\nid: ")

	// one key
	tag := c.want(200, get(path+"/room%2F3")).Header.Get("ETag")
	began := time.Now()
	c.want(304, get(path+"/room%2F3?wait=200ms", "If-None-Match", tag))
	c.want(404, get(path+"/later?wait=200ms", "If-None-Match", `"none"`))
	assert.GreaterOrEqual(c.t, time.Since(began), 400*time.Millisecond, "two waits of 200 ms")
	for _, step := range []struct{ key, tag, value string }{
		{"room%2F3", tag, "33"}, {"later", `"none"`, "4"},
	} {
		began = time.Now()
		var beside sync.WaitGroup
		beside.Go(func() {
			time.Sleep(100 * time.Millisecond) // for the request to wait
			write(step.key, step.value)
		})
		a := c.want(200, get(path+"/"+step.key+"?wait=30s&raw=true", "If-None-Match", step.tag))
		beside.Wait()
		// If the write did not wake the request, it would last for its whole wait.
		took := time.Since(began)
		assert.Equal(c.t, step.value, string(a.Body), step.key)
		assert.Less(c.t, took, 30*time.Second, step.key)
	}
	c.want(200, get(path+"/later?wait=30s"))                         // there is nothing to compare
	c.want(200, get(path+"/later?wait=30s", "If-None-Match", `"x"`)) // it differs
	for target, detail := range map[string]string{
		path + "/later?wait=0": "wait=", path + "/later?wait=61s": "wait=",
		stream + "&wait=x": "wait=", stream + "&limit=1": "unknown",
		stream + "&consistency=one": "majority", stream + "&r=2": "majority",
	} {
		c.refused(get(target), detail)
	}
}

package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func testValues(c *client) {
	base := "/v1/kv/" + fresh("values-") + "/"
	binary := make([]byte, 256)
	for i := range binary {
		binary[i] = byte(i)
	}
	var text strings.Builder
	for r := range rune(0x300) {
		text.WriteRune(r)
	}
	deep := strings.Repeat("[", 9000) + strings.Repeat("]", 9000)
	for name, v := range map[string]struct{ value, sent, kept string }{
		"empty":          {"", "", "text/plain; charset=utf-8"},
		"empty binary":   {"", "application/octet-stream", "application/octet-stream"},
		"object":         {`{"items":3}`, "", "application/json"},
		"big number":     {`9007199254740993`, "", "application/json"},
		"huge number":    {`{"n":123456789012345678901234567890.10,"e":1E400}`, "application/json", "application/json"},
		"key order":      {`{"b":1,"a":2,"b":3}`, "", "application/json"},
		"white space":    {" {\"a\" :\t1 }\n\n", "application/json", "application/json"},
		"escapes":        {`"\u0041\/\ud83d\ude00"`, "", "application/json"},
		"lone surrogate": {`"\ud800"`, "application/json", "application/json"},
		"null":           {`null`, "", "application/json"},
		"number":         {`-0.0e-1`, "", "application/json"},
		"deep":           {deep, "", "application/json"},
		"text":           {"hello", "", "text/plain; charset=utf-8"},
		"all of Unicode": {text.String(), "", "text/plain; charset=utf-8"},
		"control bytes":  {"\x00\x01\x1f\x7f\"\\\b\f\n\r\t", "text/plain", "text/plain"},
		"BOM":            {"\ufeff{}", "", "text/plain; charset=utf-8"},
		"trailing comma": {`{"a":1,}`, "", "text/plain; charset=utf-8"},
		"two documents":  {`{} {}`, "", "text/plain; charset=utf-8"},
		"curl":           {`{"a":1}`, "application/x-www-form-urlencoded", "application/json"},
		"curl text":      {`a=1&b=2`, "application/x-www-form-urlencoded", "text/plain; charset=utf-8"},
		"fetch text":     {"a", "text/plain;charset=UTF-8", "text/plain; charset=utf-8"},
		"JSON as text":   {`{"a":1}`, "text/plain", "text/plain"},
		"not UTF-8":      {"\xff\xfe", "", "application/octet-stream"},
		"cut UTF-8":      {"caf\xc3", "", "application/octet-stream"},
		"surrogate":      {"\xed\xa0\x80", "", "application/octet-stream"},
		"JSON not UTF-8": {"\"\xff\"", "", "application/octet-stream"},
		"binary":         {string(binary), "", "application/octet-stream"},
		"binary as text": {string(binary), "text/plain", "text/plain"},
		"declared":       {"{}", "application/octet-stream", "application/octet-stream"},
		"own type":       {"x", "application/vnd.example+thing; v=1", "application/vnd.example+thing; v=1"},
		"picture":        {string(binary), "image/png", "image/png"},
		"page":           {"<script>alert(1)</script>", "text/html", "text/html"},
		"utf-16":         {"\xff\xfea\x00", "text/plain; charset=utf-16", "text/plain; charset=utf-16"},
		"latin":          {"caf\xe9", "text/plain; charset=iso-8859-1", "text/plain; charset=iso-8859-1"},
		"JSON in caps":   {"[1]", "Application/JSON; charset=UTF-8", "Application/JSON; charset=UTF-8"},
		"40 kB text":     {strings.Repeat("\"é\n", 10_000), "", "text/plain; charset=utf-8"},
		"40 kB binary":   {strings.Repeat("\xff\x00\x01", 13_000), "", "application/octet-stream"},
		"100 kB JSON":    {`["` + strings.Repeat("x", 100_000) + `"]`, "", "application/json"},
	} {
		path := base + escape(name)
		for _, chunked := range []bool{false, true} {
			r := put(path, v.value)
			r.Chunked = chunked
			if v.sent != "" {
				r.Header = []string{"Content-Type", v.sent}
			}
			var written struct {
				ContentType string `json:"content_type"`
			}
			a := c.want(200, r)
			require.NoError(c.t, json.Unmarshal(a.Body, &written), name)
			assert.Equal(c.t, v.kept, written.ContentType, name)
			a = c.want(200, get(path+"?raw=true"))
			assert.Equal(c.t, v.value, string(a.Body), name)
			assert.Equal(c.t, v.kept, a.Header.Get("Content-Type"), name)
			a = c.want(200, get(path))
			values := c.decode(a).Values
			if !assert.Len(c.t, values, 1, name) {
				continue
			}
			assert.Equal(c.t, v.kept, values[0].ContentType, name)
			if v.kept == "application/json" &&
				!bytes.Contains(a.Body, []byte(`"value":`+v.value+`,"content_type"`)) {
				c.t.Errorf("%s: got %s, want the JSON %s embedded unchanged", name, short(string(a.Body)), short(v.value))
			}
			got, ok := values[0].bytes()
			if api.IsJSON(v.kept) {
				// the decoder of this test trims surrounding white space
				got = string(bytes.TrimSpace([]byte(got)))
				ok = got == strings.TrimSpace(v.value)
			} else {
				ok = ok && got == v.value
			}
			if !ok {
				c.t.Errorf("%s: got %q, want %q", name, short(got), short(v.value))
			}
		}
	}
}

func testForms(c *client) {
	path := "/v1/kv/" + fresh("forms-") + "/k"
	for _, v := range []struct{ kind, value, shown string }{
		{"application/json", `{"a": 1}`, `"value":{"a": 1},`},
		{"text/plain", "a\"b\\c\n\x01é", `"value":"a\"b\\c\n\u0001é",`},
		{"text/plain", "caf\xe9", `"base64":"Y2Fm6Q==",`},
		{"application/octet-stream", "abc", `"base64":"YWJj",`},
		{"image/png", "\x89PNG", `"base64":"iVBORw==",`},
		{"text/csv; charset=utf-8", "a,b", `"value":"a,b",`},
	} {
		c.want(200, put(path, v.value, "Content-Type", v.kind))
		if a := c.want(200, get(path)); !bytes.Contains(a.Body, []byte(`"values":[{`+v.shown)) {
			c.t.Errorf("%s %q: got %s, want %s in it", v.kind, v.value, a.Body, v.shown)
		}
	}
}

func testContentTypes(c *client) {
	path := "/v1/kv/" + fresh("types-") + "/k"
	for _, body := range []string{
		"", "{", `{"a":1,}`, "{} {}", "\ufeff{}", "'a'", "NaN", "01", "+1", `"\x41"`, "\"\t\"",
		`{"a" 1}`,
		"[1 2]", "\"\xff\"", "tru", strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000),
	} {
		for _, kind := range []string{
			"application/json", "application/json; charset=utf-8", "APPLICATION/JSON",
		} {
			c.refused(put(path, body, "Content-Type", kind), "JSON")
		}
	}
	for _, kind := range []string{
		"x", "text", "/", "text/", "te xt/plain", "text/plain\x01", strings.Repeat("a", 200) +
			"/" + strings.Repeat("b", 100), "text/plain; n=\xff",
	} {
		c.untouched = true // such headers cannot be put into a document's terms
		c.want(400, put(path, "1", "Content-Type", kind))
		c.untouched = false
	}
	c.refused(put(path, "1", "Content-Type", "text/plain", "Content-Type", "text/html"), "Content-Type")
	packed := Request{
		Method: "POST", Body: []byte("\x1f\x8b"), Header: []string{"Content-Encoding", "gzip"},
	}
	for _, packed.Target = range []string{
		"/v1/cluster/ring", "/v1/hints", "/v1/node",
	} {
		c.want(415, packed)
	}
	a := c.want(415, put(path, "1", "Content-Encoding", "gzip"))
	assert.Equal(c.t, "identity", a.Header.Get("Accept-Encoding"))
	assert.Contains(c.t, string(a.Body), `"not_applied"`)
	c.refused(put(path, "1", "Content-Range", "bytes 0-0/2"), "Content-Range")
	c.want(404, get(path))
	c.want(200, put(path, "1", "Content-Encoding", "identity"))
}

func testRanges(c *client) {
	path := "/v1/kv/" + fresh("ranges-") + "/k"
	value := strings.Repeat("0123456789", 10_000)
	c.want(200, put(path, value, "Content-Type", "text/plain"))
	tag := c.want(200, get(path+"?raw=true")).Header.Get("ETag")
	for _, v := range []struct {
		header []string
		status int
		body   string
		about  string // Content-Range
	}{
		{[]string{"Range", "bytes=10-14"}, 206, "01234", "bytes 10-14/100000"},
		{[]string{"Range", "bytes=-3"}, 206, "789", "bytes 99997-99999/100000"},
		{[]string{"Range", "bytes=5-"}, 206, value[5:], "bytes 5-99999/100000"},
		{[]string{"Range", "bytes=0-0", "If-Range", tag}, 206, "0", "bytes 0-0/100000"},
		{[]string{"Range", "bytes=0-0", "If-Range", `"0123456789abcdef"`}, 200, value, ""},
	} {
		a := c.want(v.status, get(path+"?raw=true", v.header...))
		assert.Equal(c.t, v.body, string(a.Body), "%q", v.header)
		assert.Equal(c.t, v.about, a.Header.Get("Content-Range"), "%q", v.header)
		assert.Equal(c.t, "bytes", a.Header.Get("Accept-Ranges"), "%q", v.header)
		assert.Equal(c.t, tag, a.Header.Get("ETag"), "%q", v.header)
		a = c.want(v.status, Request{Method: "HEAD", Target: path + "?raw=true", Header: v.header})
		assert.Equal(c.t, fmt.Sprint(len(v.body)), a.Header.Get("Content-Length"), "HEAD %q", v.header)
	}
	a := c.want(206, get(path+"?raw=true", "Range", "bytes=0-1,5-6"))
	assert.Regexp(c.t, "^multipart/byteranges", a.Header.Get("Content-Type"))
	a = c.want(416, get(path+"?raw=true", "Range", "bytes=100000-"))
	assert.Equal(c.t, "bytes */100000", a.Header.Get("Content-Range"), "beyond the end")
	c.want(200, get(path, "Range", "bytes=0-1")) // the JSON form comes as a whole
}

func testValueLimits(c *client) {
	path := "/v1/kv/" + fresh("large-") + "/k"
	limit := c.maxValue
	value := bytes.Repeat([]byte("0123456789abcde\n"), limit/16+1)[:limit]
	const patient = "?timeout=60s" // disks may have much else to do
	for _, chunked := range []bool{false, true} {
		r := Request{Method: "PUT", Target: path + patient, Body: value, Chunked: chunked}
		c.want(200, r)
		if a := c.want(200, get(path+patient+"&raw=true")); !bytes.Equal(a.Body, value) {
			c.t.Errorf("value at the size limit: got %s (%d bytes), want the %d bytes written",
				short(string(a.Body)), len(a.Body), len(value))
		}
		got, ok := c.decode(c.want(200, get(path+patient))).Values[0].bytes()
		assert.True(c.t, ok, "the JSON response must contain the value")
		if got != string(value) {
			c.t.Errorf("in JSON: got %d bytes %.40q, want %d bytes %.40q", len(got), got, len(value), value)
		}
		r.Body = append(value[:limit:limit], 'x')
		c.want(413, r)
		if a := c.want(200, get(path+patient+"&raw=true")); !bytes.Equal(a.Body, value) {
			c.t.Errorf("value after an oversized write: got %s (%d bytes), want the previous %d bytes",
				short(string(a.Body)), len(a.Body), len(value))
		}
	}
	// A body that is declared too large is rejected before it arrives.
	c.want(413, Request{Method: "PUT", Target: path, Length: 1 << 40})
	// The body of a request that is rejected for another reason is not read, so a client that
	// expects 100-continue need not send it.
	c.want(400, Request{
		Method: "PUT", Target: path + "?w=x", Length: limit,
		Header: []string{"Expect", "100-continue"},
	})
	c.want(413, Request{
		Method: "PUT", Target: path, Length: limit + 1, Header: []string{"Expect", "100-continue"},
	})
}

// testBrokenBodies sends truncated bodies, of which nothing may be written.
func testBrokenBodies(c *client) {
	path := "/v1/kv/" + fresh("broken-") + "/k"
	for _, wire := range []string{
		"PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n12345",
		"PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n12345",
		"PUT %s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n12345\r\n",
		"PUT %s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n12345\r\n0\r\n\r\n",
	} {
		conn, err := net.DialTimeout("tcp", c.nodes[0], 5*time.Second)
		require.NoError(c.t, err)
		fmt.Fprintf(conn, wire, path)
		conn.(*net.TCPConn).CloseWrite()
		conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		answer := make([]byte, 4096)
		n, _ := conn.Read(answer)
		if n > 0 {
			assert.Regexp(c.t, `^HTTP/1\.1 400 `, string(answer[:n]), "%q", wire)
		}
		conn.Close()
		c.want(404, get(path+"?r=all"))
	}
	// Two requests in one packet, and an old HTTP version.
	conn, err := net.DialTimeout("tcp", c.nodes[0], 5*time.Second)
	require.NoError(c.t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n123GET %s?raw=true HTTP/1.0\r\n\r\n", path, path)
	var all bytes.Buffer
	all.ReadFrom(conn)
	assert.Equal(c.t, 2, strings.Count(all.String(), "200 OK"), "two requests in one packet: %s", &all)
	assert.Regexp(c.t, `\r\n\r\n123$`, all.String())
}

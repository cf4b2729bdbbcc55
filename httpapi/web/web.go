// Package web embeds and serves the web console. The console uses the HTTP API like any other
// client, and has no privileges of its own.
//
// There is no build step: the files are plain JavaScript modules and CSS. API responses are inserted
// into the page as text, never as markup, and the Content-Security-Policy enforces that.
//
// The modules in files/ are:
//
//	app.js, router.js                the header, the login form and the choice of the page
//	dom.js, widgets.js, chart.js     rendering
//	name_table.js                    the filterable table of buckets or users
//	forms.js, confirm.js             form controls, and how a change is confirmed, run and reported
//	api.js, session.js, state.js     requests, the user's grants, and the polled state of the cluster
//	format.js, keys.js, json.js      numbers and times, keys as bytes, and JSON as text
//	health.js                        the health of the cluster and of a node, unless it is out of date
//	data.js, buckets.js, levels.js   the Data page, and what its views share
//	key_table.js, bucket_settings.js the views of a bucket
//	key_page.js, key_changes.js      the view of a key, with values.js, draft.js and replicas.js
//	key_history.js, diff.js          a key's timeline, and the difference between two versions
//	undo_page.js, jobs.js            the form that undoes changes in a bucket, and how jobs are shown
//	reference.js, openapi.js         the API reference, which is a page of its own and needs no login
//
// Each of the others is a page, or a part of one, and is named after it.
package web

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
)

//go:embed files
var files embed.FS

// policy is the Content-Security-Policy of the page: it loads nothing from elsewhere, is in no
// frame, and runs no script but its own.
const policy = "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Play is the name of the page with which "rondo dev" lets people break nodes.
const Play = "play.html"

// Reference is the name of the page that displays the OpenAPI document.
const Reference = "reference.html"

const page = "index.html"

// file is a static file, ready to be served.
type file struct {
	kind   string // Content-Type
	tag    string // ETag
	plain  []byte
	zipped []byte // plain, compressed with gzip
}

// all returns the files by name. It compresses them at the first call.
var all = sync.OnceValue(func() map[string]file {
	out := map[string]file{}
	list, err := fs.ReadDir(files, "files")
	if err != nil {
		panic(err) // it is embedded
	}
	for _, entry := range list {
		b, err := files.ReadFile("files/" + entry.Name())
		if err != nil {
			panic(err)
		}
		out[entry.Name()] = newFile(entry.Name(), b)
		if entry.Name() == page {
			b = bytes.Replace(b, []byte("<html"), []byte("<html data-play"), 1)
			out[Play] = newFile(page, b)
		}
	}
	return out
})

// newFile compresses a file.
func newFile(name string, b []byte) file {
	sum := sha256.Sum256(b)
	f := file{tag: `"` + hex.EncodeToString(sum[:8]) + `"`, plain: b}
	switch path.Ext(name) { // not package mime, whose results depend on the host
	case ".js":
		f.kind = "text/javascript; charset=utf-8"
	case ".css":
		f.kind = "text/css; charset=utf-8"
	case ".svg":
		f.kind = "image/svg+xml"
	case ".html":
		f.kind = "text/html; charset=utf-8"
	}
	var zipped bytes.Buffer
	z, _ := gzip.NewWriterLevel(&zipped, gzip.BestCompression) // the level is valid
	_, _ = z.Write(b)                                          // to memory
	_ = z.Close()
	f.zipped = zipped.Bytes()
	return f
}

// Serve answers a request for a file of the console; "" is the page. It returns the status, or 0 if
// there is no such file, and then has answered nothing.
func Serve(w http.ResponseWriter, r *http.Request, name string) (status int) {
	if name == "" || name == "/" {
		name = page
	}
	f, ok := all()[name]
	if !ok {
		return 0
	}
	h := w.Header()
	h.Set("Content-Type", f.kind)
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	h.Add("Vary", "Accept, Accept-Encoding")
	h.Set("ETag", f.tag)
	if r.Header.Get("If-None-Match") == f.tag {
		w.WriteHeader(http.StatusNotModified)
		return http.StatusNotModified
	}
	body := f.plain
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		body = f.zipped
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body) // the client may be gone
	}
	return http.StatusOK
}

package store_test

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
)

func respond(status int, body string, header ...string) *http.Response {
	response := &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}
	for i := 0; i < len(header); i += 2 {
		response.Header.Set(header[i], header[i+1])
	}
	return response
}

// openWithoutRegion returns a store that first asks for the region of its bucket.
func openWithoutRegion(t *testing.T, n network) store.Store {
	t.Helper()
	s, err := store.NewS3(&url.URL{Scheme: "http", Host: "s3.test"}, "", "safe", "rondo", n)
	require.NoError(t, err)
	return s
}

// useAllOperations calls before ahead of each operation, and checks the results.
func useAllOperations(t *testing.T, s store.Store, before func()) {
	t.Helper()
	before()
	require.NoError(t, s.Put(t.Context(), "data/a", []byte("content")))
	before()
	content, err := s.Get(t.Context(), "data/a")
	require.NoError(t, err)
	assert.Equal(t, "content", string(content))
	before()
	files, err := s.List(t.Context(), "data")
	require.NoError(t, err)
	assert.Len(t, files, 1)
	before()
	require.NoError(t, s.Remove(t.Context(), "data/a"))
	before()
	_, err = s.Get(t.Context(), "data/a")
	assert.ErrorIs(t, err, store.ErrNotFound)
}

func TestResponsesOfAProxyAreRetried(t *testing.T) {
	const page = "<html><body>Back soon</body></html>"
	staticFile := []string{"Content-Type", "text/html", "ETag", `"1"`, "Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT"}
	for _, test := range []struct {
		name   string
		status int
		body   string
		header []string
	}{
		{"plain 404", 404, "404 page not found\n", nil},
		{"empty 404", 404, "", nil},
		{"cut-off error", 404, "<Error><Code>NoSuchKey</Code>", nil},
		{"page with 403", 403, page, staticFile},
		{"page with 200", 200, page, staticFile},
		{"empty 200", 200, "", nil},
		{"other XML with 200", 200, "<status>starting</status>", nil},
		{"error with 200", 200, "<Error><Code>InternalError</Code></Error>", nil},
		{"redirect", 302, "", []string{"Location", "/login"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			server := fakeS3(t)
			synctest.Test(t, func(t *testing.T) {
				var outageEnd time.Time
				s := openWithoutRegion(t, func(r *http.Request) (*http.Response, error) {
					if time.Now().Before(outageEnd) {
						return respond(test.status, test.body, test.header...), nil
					}
					return serve(server, r), nil
				})
				useAllOperations(t, s, func() { outageEnd = time.Now().Add(3 * time.Second) })

				outageEnd = time.Now().Add(time.Hour)
				_, getErr := s.Get(t.Context(), "data/a")
				_, listErr := s.List(t.Context(), "data")
				for _, err := range []error{getErr, listErr, s.Remove(t.Context(), "data/a"), s.Put(t.Context(), "data/a", []byte("a"))} {
					require.ErrorContains(t, err, "giving up")
					for _, verdict := range []error{store.ErrNotFound, store.ErrUnreadable, store.ErrNoBucket, fs.ErrPermission} {
						assert.NotErrorIs(t, err, verdict)
					}
				}
			})
		})
	}
}

// Google Cloud Storage, among others, declares its empty responses as HTML.
func TestEmptyHTMLConfirmsAnUpload(t *testing.T) {
	fakeS3(t)
	s := open(t, "http://s3.test", func(*http.Request) (*http.Response, error) {
		return respond(http.StatusOK, "", "Content-Type", "text/html; charset=UTF-8", "ETag", `"1"`), nil
	})
	assert.NoError(t, s.Put(t.Context(), "data/a", []byte("a")))
}

func TestCutOffBodyWithoutLength(t *testing.T) {
	server := fakeS3(t)
	s := open(t, "http://s3.test", func(r *http.Request) (*http.Response, error) {
		response := serve(server, r)
		if r.Method != http.MethodGet {
			return response, nil
		}
		response.Header.Del("Content-Length")
		return breakAfter(response, 300, func() error { return io.EOF }), nil
	})
	want := bytes.Repeat([]byte("1234567"), 100)
	require.NoError(t, s.Put(t.Context(), "data/a", want))
	got, err := s.Get(t.Context(), "data/a")
	require.NoError(t, err)
	assert.Equal(t, want, got)
}

func TestServiceThatNeedsVirtualHosts(t *testing.T) {
	for _, refusal := range []string{
		"<Code>PathStyleDomainForbidden</Code>",
		"<Code>InvalidRequest</Code><Message>Use virtual-hosted addresses</Message>",
	} {
		server := fakeS3(t)
		s := openWithoutRegion(t, func(r *http.Request) (*http.Response, error) {
			if r.URL.Host != "safe.s3.test" {
				return respond(http.StatusForbidden, "<Error>"+refusal+"</Error>"), nil
			}
			r = r.Clone(r.Context())
			r.URL.Path = "/safe" + r.URL.Path
			return serve(server, r), nil
		})
		useAllOperations(t, s, func() {})
	}
}

func TestFailedRefreshOfCredentials(t *testing.T) {
	server := fakeS3(t)
	missing := filepath.Join(t.TempDir(), "missing")
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID":                      "",
		"AWS_ACCESS_KEY":                         "",
		"AWS_CONFIG_FILE":                        missing,
		"AWS_SHARED_CREDENTIALS_FILE":            missing,
		"AWS_WEB_IDENTITY_TOKEN_FILE":            "",
		"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "",
		"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "",
		"AWS_CONTAINER_CREDENTIALS_FULL_URI":     "http://127.0.0.1/role", // served by the fake network
	} {
		t.Setenv(name, value)
	}
	synctest.Test(t, func(t *testing.T) {
		var outageEnd time.Time
		fake := func(r *http.Request) (*http.Response, error) {
			if r.URL.Path != "/role" {
				assert.Contains(t, r.Header.Get("Authorization"), "Credential=role/")
				return serve(server, r), nil
			}
			if time.Now().Before(outageEnd) {
				return &http.Response{StatusCode: http.StatusTooManyRequests, Status: "429 Slow Down", Body: http.NoBody}, nil
			}
			expires := time.Now().Add(time.Hour).Format(time.RFC3339)
			return respond(http.StatusOK, fmt.Sprintf(`{"AccessKeyId":"role","SecretAccessKey":"s","Expiration":%q}`, expires)), nil
		}
		s := open(t, "http://s3.test", fake)
		useAllOperations(t, s, func() {
			time.Sleep(2 * time.Hour)
			outageEnd = time.Now().Add(3 * time.Second)
		})

		outageEnd = time.Now().Add(24 * time.Hour)
		time.Sleep(2 * time.Hour)
		for _, s := range []store.Store{s, open(t, "http://s3.test", fake)} {
			_, err := s.Get(t.Context(), "data/a")
			require.ErrorContains(t, err, "IAM role: 429 Slow Down")
			assert.NotErrorIs(t, err, store.ErrNotFound)
		}
	})
}

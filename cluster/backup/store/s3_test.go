package store_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/test/effort"
)

func must(t *testing.T, err error) {
	t.Helper()
	require.NoError(t, err)
}

// fakeS3 returns a server with the bucket "safe", and sets the credentials for it.
func fakeS3(t *testing.T) http.Handler {
	t.Helper()
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_SESSION_TOKEN", "")
	backend := s3mem.New()
	must(t, backend.CreateBucket("safe"))
	return gofakes3.New(backend, gofakes3.WithTimeSkewLimit(0)).Server()
}

// network is an http.RoundTripper without sockets, so that tests can use virtual time.
type network func(*http.Request) (*http.Response, error)

func (n network) RoundTrip(r *http.Request) (*http.Response, error) { return n(r) }

func open(t *testing.T, endpoint string, n network) store.Store {
	t.Helper()
	u, err := url.Parse(endpoint)
	must(t, err)
	s, err := store.NewS3(u, "eu-west-1", "safe", "rondo", n)
	must(t, err)
	return s
}

func serve(server http.Handler, r *http.Request) *http.Response {
	r = r.Clone(r.Context())
	r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
	if r.Body == nil {
		r.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	server.ServeHTTP(w, r)
	return w.Result()
}

// failure is a reader that ends with the error of a function.
type failure func() error

func (f failure) Read([]byte) (int, error) { return 0, f() }

func cut() error { return io.ErrUnexpectedEOF }

func stall(r *http.Request) failure {
	return func() error {
		<-r.Context().Done()
		return context.Cause(r.Context())
	}
}

// breakAfter makes the body of a response fail after n bytes, unless it is shorter.
func breakAfter(response *http.Response, n int, fail failure) *http.Response {
	body, _ := io.ReadAll(response.Body) // it is in memory
	var r io.Reader = bytes.NewReader(body)
	if len(body) > n {
		r = io.MultiReader(bytes.NewReader(body[:n]), fail)
	}
	response.Body = io.NopCloser(r)
	return response
}

// Backups and restores are exact through a proxy that cuts or stalls one request in ten.
func TestUnreliableProxy(t *testing.T) {
	server := fakeS3(t)
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		var fault atomic.Int64
		s := open(t, "http://s3.test", func(r *http.Request) (*http.Response, error) {
			if requests.Add(1)%10 != 0 {
				return serve(server, r), nil
			}
			switch fault.Load() {
			case 0:
				return breakAfter(serve(server, r), 100, cut), nil
			case 1:
				return breakAfter(serve(server, r), 100, stall(r)), nil
			case 2:
				return nil, cut()
			}
			return nil, stall(r)()
		})
		ctx := t.Context()
		for round := range 4 {
			fault.Store(int64(round))
			lineage := func(context.Context) (*api.Lineage, error) { return &api.Lineage{Cluster: "c"}, nil }
			location, err := backup.OpenLocation(ctx, s, backup.LocationOptions{Lineage: lineage})
			must(t, err)
			must(t, location.Claim(ctx))
			w, err := location.NewWriter(ctx, backup.Recipients{})
			must(t, err)
			w.BeginBucket("b", api.DefaultBucket)
			want := map[string]string{}
			for i := range 20 {
				key := fmt.Sprint("key-", i)
				want[key] = rand.Text()
				must(t, w.Add(ctx, key, []api.Value{{Data: []byte(want[key]), ContentType: "text/plain"}}))
			}
			_, err = w.Close(ctx)
			must(t, err)
			must(t, location.Close(ctx))

			// The fault moves through all requests of a restore.
			for offset := range 10 {
				requests.Store(int64(offset))
				catalog, err := backup.ReadCatalog(ctx, s)
				all := catalog.IntactBackups()
				damaged := catalog.ManifestErrors()
				require.NoError(t, err)
				require.Len(t, all, round+1)
				require.Empty(t, damaged)
				r, err := backup.NewReader(s, all[round], nil)
				must(t, err)
				got := map[string]string{}
				for _, part := range r.RangesOfBucket("") {
					var objects []api.Object
					err := r.ForEachBatch(ctx, part, func(batch []api.Object) error {
						objects = append(objects, batch...)
						return nil
					})
					must(t, err)
					for _, o := range objects {
						got[string(o.Key)] = string(o.Values[0].Data)
					}
				}
				if fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("restored %v, want %v", got, want)
				}
			}
		}
	})
}

// Downloads and listings finish even if no connection lasts for all of them.
func TestResume(t *testing.T) {
	server := fakeS3(t)
	synctest.Test(t, func(t *testing.T) {
		s := open(t, "http://s3.test", func(r *http.Request) (*http.Response, error) {
			query := r.URL.Query()
			if query.Get("continuation-token") != "" {
				return nil, cut()
			}
			if query.Has("list-type") {
				r.URL.RawQuery += "&max-keys=1"
				return serve(server, r), nil
			}
			return breakAfter(serve(server, r), 50, stall(r)), nil
		})
		want := bytes.Repeat([]byte(rand.Text()), 40)
		for i := range 9 {
			must(t, s.Put(t.Context(), fmt.Sprint("data/", i), want))
		}
		got, err := s.Get(t.Context(), "data/0")
		assert.NoError(t, err)
		assert.Equal(t, string(want), string(got))
		files, err := s.List(t.Context(), "data")
		require.NoError(t, err)
		assert.Len(t, files, 9)
	})
}

// A server that never answers ends in an error, and a refusal is not retried.
func TestGivingUp(t *testing.T) {
	fakeS3(t)
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		silent := open(t, "http://s3.test", func(r *http.Request) (*http.Response, error) {
			return nil, stall(r)()
		})
		_, err := silent.Get(t.Context(), "data/a")
		assert.ErrorContains(t, err, "stalled")
		assert.LessOrEqual(t, time.Since(began), 7*time.Minute)

		requests := 0
		refusing := open(t, "http://s3.test", func(*http.Request) (*http.Response, error) {
			requests++
			return &http.Response{StatusCode: http.StatusForbidden, Body: http.NoBody}, nil
		})
		err = refusing.Put(t.Context(), "data/a", []byte("a"))
		require.ErrorIs(t, err, fs.ErrPermission, "after %d requests", requests)
		assert.Equal(t, 1, requests, "after %d requests", requests)
	})
}

// Requests go below the path of the endpoint and are signed with it. Uploads have the checksum that
// Object Lock requires.
func TestEndpointPathAndChecksum(t *testing.T) {
	server := http.StripPrefix("/storage/v1", fakeS3(t))
	synctest.Test(t, func(t *testing.T) {
		s := open(t, "http://s3.test/storage/v1", func(r *http.Request) (*http.Response, error) {
			want := signer.SignV4(*r.Clone(r.Context()), "key", "secret", "", "eu-west-1")
			assert.Equal(t, want.Header.Get("Authorization"), r.Header.Get("Authorization"), "%s %s has the wrong signature", r.Method, r.URL)
			if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
				t.Error("the upload has no checksum")
			}
			return serve(server, r), nil
		})
		must(t, s.Put(t.Context(), "data/a", []byte("a")))
		must(t, s.Put(t.Context(), "data/below/b", []byte("b")))
		files, err := s.List(t.Context(), "data")
		require.NoError(t, err)
		require.Len(t, files, 1)
		assert.Equal(t, "data/a", files[0].Name)
	})
}

// Unlike AWS, Google Cloud Storage responds with 404 to the deletion of a missing object. Every removal
// of a backup includes such a deletion.
func TestRemoveMissingObject(t *testing.T) {
	fakeS3(t)
	remove := func(code string) error {
		s := open(t, "http://s3.test", func(*http.Request) (*http.Response, error) {
			body := bytes.NewBufferString("<Error><Code>" + code + "</Code></Error>")
			return &http.Response{StatusCode: http.StatusNotFound, Body: io.NopCloser(body)}, nil
		})
		return s.Remove(t.Context(), "data/a")
	}
	assert.NoError(t, remove("NoSuchKey"))
	assert.ErrorIs(t, remove("NoSuchBucket"), store.ErrNoBucket)
}

func TestCABundle(t *testing.T) {
	server := httptest.NewUnstartedServer(http.StripPrefix("/s3", fakeS3(t)))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	certificate := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	must(t, os.WriteFile(bundle, pem.EncodeToMemory(certificate), 0o600))
	put := func(bundle string) error {
		variables := map[string]string{"AWS_ENDPOINT_URL": server.URL + "/s3/", "AWS_CA_BUNDLE": bundle}
		s, err := store.Open("s3://safe", func(name string) (string, bool) {
			value, set := variables[name]
			return value, set
		})
		if err != nil {
			return err
		}
		return s.Put(t.Context(), "data/a", []byte("a"))
	}
	must(t, put(bundle))

	effort.RequireLinux(t, "the errors of Go's own certificate verifier")
	for _, wrong := range []string{"", bundle + ".missing", os.DevNull} {
		assert.ErrorContains(t, put(wrong), "AWS_CA_BUNDLE", "with the bundle %q", wrong)
	}
}

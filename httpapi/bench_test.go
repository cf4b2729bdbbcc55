package httpapi

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/test/mempipe"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// sinkWriter is an http.ResponseWriter with negligible cost.
type sinkWriter struct {
	h      http.Header
	n      int
	status int
}

func (w *sinkWriter) Header() http.Header    { return w.h }
func (w *sinkWriter) WriteHeader(status int) { w.status = status }
func (w *sinkWriter) Write(b []byte) (int, error) {
	w.n += len(b)
	return len(b), nil
}

type rewinder struct{ *bytes.Reader }

func (rewinder) Close() error { return nil }

// drive benchmarks a handler with one repeated request.
func drive(b *testing.B, h http.Handler, method, target string, body []byte, header ...string) {
	reader := bytes.NewReader(body)
	r := httptest.NewRequest(method, target, nil)
	r.Host = "127.0.0.1:7070"
	r.Body, r.ContentLength = rewinder{reader}, int64(len(body))
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	var connections connectionSet
	r = r.WithContext(connections.add(b.Context(), acceptedConn(b)))
	w := &sinkWriter{h: http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.h)
		reader.Seek(0, io.SeekStart)
		h.ServeHTTP(w, r)
	}
	require.Less(b, w.status, 400, "status")
	require.NotZero(b, w.n, "response bytes")
}

// acceptedConn returns a connection of a port.
func acceptedConn(b *testing.B) *port.Conn {
	pipes := mempipe.NewPipes()
	b.Cleanup(func() { pipes.Close() })
	go pipes.Dial()
	c, err := port.New(port.Config{MaxConnections: 1}).Listen(pipes).Accept()
	if err != nil {
		b.Fatal(err)
	}
	return c.(*port.Conn)
}

// instant returns a server whose coordinator responds immediately.
func instant(b *testing.B, kind string, value []byte) http.Handler {
	return instantFor(b, newReplica(b), kind, value)
}

func instantFor(b *testing.B, f *replica, kind string, value []byte) http.Handler {
	object, dot := vclock.Object{}.Put(testActor, vclock.Clock{},
		vclock.Sibling{Time: 1_700_000_000_123_456_789, ContentType: kind, Value: value})
	f.get = func(context.Context, ring.Key, quorum.ReadOptions) (quorum.ReadResult, error) {
		return quorum.ReadResult{
			Object: object, Receipt: api.Receipt{
				N: 3, Required: 2, Replied: 2, Agreed: true, Ring: 1, Coordinator: "n1",
			},
		}, nil
	}
	f.put = func(
		context.Context, ring.Key, request.Value, quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		return quorum.WriteResult{
			Context: object.Context(), Dot: dot, Receipt: api.Receipt{
				N: 3, Required: 2, Acked: 2, Durable: 2, Ring: 1, Coordinator: "n1",
			},
		}, nil
	}
	s, err := New(Config{
		Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f}, Watchers: f.hub(b),
		Anonymous: auth.Admin,
	})
	if err != nil {
		b.Fatal(err)
	}
	return s
}

// bare is a minimal chi server, as a baseline.
func bare(value []byte) http.Handler {
	r := chi.NewRouter()
	r.Get("/v1/kv/{bucket}/*", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Length", strconv.Itoa(len(value)))
		w.Write(value)
	})
	r.Put("/v1/kv/{bucket}/*", func(w http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{}\n")
	})
	return r
}

func kilobyte() []byte { return []byte(`{"items":["` + strings.Repeat("x", 1010) + `"]}`) }

func BenchmarkGet(b *testing.B) {
	v := kilobyte()
	for _, kind := range []string{vclock.TypeJSON, vclock.TypeText, vclock.TypeBytes} {
		b.Run(strings.ReplaceAll(kind, "/", "-"), func(b *testing.B) {
			drive(b, instant(b, kind, v), "GET", "/v1/kv/carts/alice", nil)
		})
	}
	b.Run("raw", func(b *testing.B) {
		drive(b, instant(b, vclock.TypeBytes, v), "GET", "/v1/kv/carts/alice?raw=true", nil)
	})
	b.Run("user", func(b *testing.B) {
		f := newReplica(b)
		password := f.addUser(b, "alice", time.Time{}, "observe", "read orders/eu/", "read carts")
		drive(b, instantFor(b, f, vclock.TypeBytes, v), "GET", "/v1/kv/carts/alice?raw=true", nil,
			"Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("alice:"+password)))
	})
	b.Run("bare", func(b *testing.B) { drive(b, bare(v), "GET", "/v1/kv/carts/alice", nil) })
}

func BenchmarkPut(b *testing.B) {
	v := kilobyte()
	b.Run("bytes", func(b *testing.B) {
		drive(b, instant(b, "", v), "PUT", "/v1/kv/carts/alice", v, "Content-Type", vclock.TypeBytes)
	})
	b.Run("json", func(b *testing.B) {
		drive(b, instant(b, "", v), "PUT", "/v1/kv/carts/alice", v, "Content-Type", vclock.TypeJSON)
	})
	b.Run("parameters", func(b *testing.B) {
		drive(b, instant(b, "", v), "PUT", "/v1/kv/carts/alice?w=2&dw=0&timeout=3s", v, "Content-Type", vclock.TypeBytes)
	})
	b.Run("bare", func(b *testing.B) { drive(b, bare(v), "PUT", "/v1/kv/carts/alice", v) })
}

func BenchmarkCheckJSON(b *testing.B) {
	v := []byte(strings.Repeat(`{"name":"some words","n":12345,"list":[true,null,1.5e3]},`, 18))
	v = append(append([]byte{'['}, v[:len(v)-1]...), ']')
	b.SetBytes(int64(len(v)))
	for b.Loop() {
		if got := api.CheckJSON(v); got != nil {
			b.Fatalf("CheckJSON: got %v, want nil", got)
		}
	}
}

// Measures the overhead of the API over a bare server, with client and server in one process.
func BenchmarkSocket(b *testing.B) {
	v := kilobyte()
	for _, c := range []struct {
		name string
		h    http.Handler
	}{{"rondo", instant(b, vclock.TypeBytes, v)}, {"bare", bare(v)}} {
		b.Run(c.name, func(b *testing.B) {
			s := httptest.NewServer(c.h)
			defer s.Close()
			client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}
			defer client.CloseIdleConnections()
			b.ReportAllocs()
			b.SetParallelism(16)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					resp, err := client.Get(s.URL + "/v1/kv/carts/alice?raw=true")
					if err != nil {
						b.Error(err)
						return
					}
					io.Copy(io.Discard, resp.Body)
					resp.Body.Close()
				}
			})
		})
	}
}

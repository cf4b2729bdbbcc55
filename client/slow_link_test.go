package client

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// behindSlowLink returns a node whose requests share 20 Mbit/s. Like a real one, it gives a body 5 s to arrive.
func behindSlowLink() http.HandlerFunc {
	const byteTime = 400 * time.Nanosecond
	link := make(chan struct{}, 1)
	return func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		for time.Since(began) < usualNodeTimeout {
			n, err := io.CopyN(io.Discard, r.Body, 8<<10)
			link <- struct{}{}
			time.Sleep(time.Duration(n) * byteTime)
			<-link
			if err != nil {
				success(w, r)
				return
			}
		}
		respond(http.StatusGatewayTimeout, `{"code":"quorum_timeout","outcome":"not_applied"}`)(w, r)
	}
}

func TestWriteOffsDoNotOverloadASlowLink(t *testing.T) {
	for name, test := range map[string]struct {
		reads int   // before the writes
		sizes []int // in turn
		calls int
	}{
		"5 MiB":              {0, []int{5 << 20}, 10},
		"10 MiB":             {0, []int{10 << 20}, 4},
		"4 MiB among 200 KB": {0, []int{4 << 20, 200_000, 200_000, 200_000, 200_000}, 100},
		"8 MiB among 1 MiB":  {0, []int{8 << 20, 1 << 20, 1 << 20}, 30},
		"150 KB after reads": {200, []int{150_000}, 300},
		"40 KiB after reads": {200, []int{40 << 10}, 600},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := behindSlowLink()
				c := cluster(t, node, node, node)
				for range test.reads {
					require.NoError(t, get(t.Context(), c))
				}
				var failed atomic.Int64
				var running sync.WaitGroup
				for i := range test.calls {
					upload := putOfSize(test.sizes[i%len(test.sizes)])
					running.Go(func() {
						if upload(t.Context(), c) != nil {
							failed.Add(1)
						}
					})
					synctest.Wait()
				}
				running.Wait()
				assert.Zero(t, failed.Load(), "failed writes")
			})
		})
	}
}

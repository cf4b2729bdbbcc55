//go:build unix

package node

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// BenchmarkBatch compares the CPU time of one batch of 100 operations with that of 100 requests, on
// three nodes in this process. The client sends pre-encoded requests, so its cost is small.
func BenchmarkBatch(b *testing.B) {
	const keys, rounds = 100, 40
	c := startThreeNodes(b)
	conn, err := net.Dial("tcp", strings.TrimPrefix(c.url("n1"), "http://"))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	in := bufio.NewReader(conn)
	send := func(method, path, body string) {
		if _, err := fmt.Fprintf(conn, "%s /v1/kv/b%s HTTP/1.1\r\nHost: localhost\r\n"+
			"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", method, path,
			len(body), body); err != nil {
			b.Fatal(err)
		}
		answer, err := http.ReadResponse(in, nil)
		require.NoError(b, err)
		require.Equal(b, http.StatusOK, answer.StatusCode)
		if _, err := io.Copy(io.Discard, answer.Body); err != nil {
			b.Fatal(err)
		}
	}
	value := `{"items":"` + strings.Repeat("x", 1012) + `"}`
	var gets, puts []string
	for i := range keys {
		gets = append(gets, fmt.Sprintf(`{"get":"%d"}`, i))
		puts = append(puts, fmt.Sprintf(`{"put":"%d","value":%s}`, i, value))
	}
	all := func(operations []string) func() {
		return func() { send("POST", "", "["+strings.Join(operations, ",")+"]") }
	}
	each := func(method, body string) func() {
		return func() {
			for i := range keys {
				send(method, fmt.Sprintf("/%d", i), body)
			}
		}
	}
	all(puts)()
	for b.Loop() {
		for name, run := range map[string][2]func(){
			"get": {each("GET", ""), all(gets)}, "put": {each("PUT", value), all(puts)},
		} {
			var took [2]time.Duration
			for range rounds {
				for i := range run {
					before := benchCPUTime(b)
					run[i]()
					took[i] += benchCPUTime(b) - before
				}
			}
			b.ReportMetric(float64(took[1])/float64(took[0]), name+"-ratio")
			b.ReportMetric(float64(took[1].Microseconds())/rounds/keys, name+"-µs")
		}
	}
	b.ReportMetric(0, "ns/op")
}

// benchCPUTime returns the CPU time of this process.
func benchCPUTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

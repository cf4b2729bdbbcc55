//go:build system

package perf

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestSearch compares the CPU cost of finding 10 keys through a secondary index with that of
// reading one key, and prints what an index adds to a write. -search-keys sets the number of keys.
func TestSearch(t *testing.T) {
	const matches, turns = 10, 2000
	keys := *searchKeys
	nodes := startCluster(t, 3)
	send := connect(t, nodes[0])
	send("PUT", "/v1/buckets/found", `{"index":["mail"]}`)
	value := func(i int) string {
		return fmt.Sprintf(`{"mail":"%d@example.org","text":"%s"}`, i/matches, strings.Repeat("x", 100))
	}
	for from := 0; from < keys; from += 1000 {
		var puts []string
		for i := from; i < from+1000; i++ {
			puts = append(puts, fmt.Sprintf(`{"put":"%d","value":%s}`, i*7919%keys, value(i)))
		}
		send("POST", "/v1/kv/found?w=all&dw=0", "["+strings.Join(puts, ",")+"]")
	}
	rows := []*row{
		{name: "CPU of finding 10 keys / of a quorum read"},
		{name: "CPU of a write, dw=0, with an index / without"},
	}
	for range *rounds {
		var used [4]time.Duration
		for k, request := range []func(i int){
			func(i int) {
				path := fmt.Sprintf("/v1/kv/found?by=mail&is=%d@example.org", i)
				if got := send("GET", path, ""); got < 170 { // the receipt alone is about 140 bytes
					t.Fatalf("%s: got %d bytes, want at least 170", path, got)
				}
			},
			func(i int) { send("GET", fmt.Sprint("/v1/kv/found/", i), "") },
			func(i int) { send("PUT", fmt.Sprintf("/v1/kv/found/w%d?dw=0", i), value(i+keys)) },
			func(i int) { send("PUT", fmt.Sprintf("/v1/kv/plain/w%d?dw=0", i), value(i+keys)) },
		} {
			began := cpu(t, nodes...)
			for i := range turns {
				request(i * 7 % (keys / matches))
			}
			used[k] = cpu(t, nodes...) - began
		}
		rows[0].ratios = append(rows[0].ratios, quotient(used[0], used[1]))
		rows[1].ratios = append(rows[1].ratios, quotient(used[2], used[3]))
		t.Logf("search, read, write with an index, write without: %v, %v, %v, %v", used[0]/turns, used[1]/turns, used[2]/turns, used[3]/turns)
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

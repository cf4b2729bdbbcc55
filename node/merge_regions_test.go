package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/race"
)

// n1 extends documents during a network partition. For n2 they expire, and are written again.
func TestExpiryDuringAPartitionBetweenRegions(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", localMergeSettings)
		want := map[string]string{
			"extended":       `{"n":6,"user":"alice"}`,
			"expires-often":  `{"n":26,"user":"alice"}`,
			"changed-before": `{"n":6,"paid":true}`,
			"changed-after":  `{"n":2}`,
			"deleted":        "404 key_not_found",
			"not-extended":   `{"n":1}`,
			"extended-short": `{"n":1}`,
			"both-restart":   `{"n":2}`,
		}
		for key := range want {
			a.ok("n1", "PATCH", "kv/b/"+key+"?ttl=10s&w=each", `{"user":"alice","n":{"$add":5}}`)
		}
		a.do("cut-region eu")
		for _, key := range []string{"extended", "expires-often", "changed-before", "changed-after", "deleted"} {
			a.ok("n1", "PATCH", "kv/b/"+key+"?ttl=24h", `{}`)
		}
		a.ok("n1", "PATCH", "kv/b/not-extended", `{"late":true,"n":{"$add":10}}`)
		a.ok("n1", "PATCH", "kv/b/extended-short?ttl=12s", `{}`)
		a.ok("n2", "PATCH", "kv/b/changed-before", `{"user":null,"paid":true}`)
		time.Sleep(15 * time.Second)

		for range 20 {
			a.ok("n2", "PATCH", "kv/b/expires-often?ttl=1s", addOneBody)
			time.Sleep(1100 * time.Millisecond)
		}
		for key := range want {
			a.ok("n2", "PATCH", "kv/b/"+key+"?ttl=24h", addOneBody)
			a.wantValue("n2", "kv/b/"+key, `{"n":1}`)
		}
		a.ok("n1", "PATCH", "kv/b/both-restart?ttl=24h", addOneBody)
		a.ok("n2", "PATCH", "kv/b/changed-after", `{"user":null,"n":2}`)
		a.ok("n2", "DELETE", "kv/b/deleted", "")

		a.do("heal", "reconnected", "wait 30s")
		for key, value := range want {
			a.wantValue("n1", "kv/b/"+key+"?r=all", value)
			if key != "deleted" {
				a.ok("n2", "PATCH", "kv/b/"+key, `{}`) // stores the join
				a.wantValue("n1", "kv/b/"+key+"?r=all", value)
			}
		}
	})
}

// A majority of all replicas does not include the local writes of every region.
func TestMajorityOfRegionsDoesNotEmptyADocument(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=1 ap=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", mergeSettings)
		a.ok("n1", "PATCH", "kv/b/k?ttl=10s&w=each", `{"user":"alice"}`)
		a.do("cut-region eu")
		a.ok("n1", "PATCH", "kv/b/k?ttl=24h&w=local", `{}`)
		time.Sleep(20 * time.Second)
		a.ok("n2", "PATCH", "kv/b/k?ttl=24h", addOneBody)
		a.do("heal", "reconnected", "wait 30s")
		a.wantValue("n1", "kv/b/k?r=all", `{"n":1,"user":"alice"}`)
	})
}

// However many counters are removed, they stay while a region is cut off, and go when it is back.
func TestManyRemovedCountersLoseNoAddition(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=1 us=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", localMergeSettings)
		a.ok("n2", "PATCH", "kv/b/k?w=each", addOneBody)
		a.do("cut-region eu", "wait 10s")
		a.ok("n2", "PATCH", "kv/b/k", `{"n":{"$add":5}}`)
		a.ok("n1", "PATCH", "kv/b/k", `{"n":null}`)
		var counters []string
		for i := range 34_000 {
			counters = append(counters, fmt.Sprintf(`"%x":{"$add":1}`, i))
		}
		for _, field := range []string{"a", "b", "c"} {
			a.ok("n1", "PATCH", "kv/b/k", fmt.Sprintf(`{%q:{%s}}`, field, strings.Join(counters, ",")))
			a.ok("n1", "PATCH", "kv/b/k", fmt.Sprintf(`{%q:null}`, field))
		}
		a.ok("n1", "PATCH", "kv/b/k", `{}`)
		a.do("heal", "slow-region us 200ms", "reconnected", "wait 30s")
		a.wantValue("n1", "kv/b/k?r=all", `{"n":5}`)

		a.ok("n1", "PATCH", "kv/b/k", `{}`)
		assert.Less(t, a.storedSize("n1", "k"), 1000)
	})
}

func TestExpiredContentsDoNotPileUp(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", localMergeSettings)
		for i := range 40 {
			time.Sleep(1001 * time.Millisecond)
			a.ok("n1", "PATCH", "kv/b/k?ttl=1s", fmt.Sprintf(`{"f%d":%q}`, i, strings.Repeat("x", 1000)))
		}
		if size := a.storedSize("n1", "k"); size > 20_000 {
			t.Errorf("the document takes %d bytes, want at most 20,000", size)
		}
	})
}

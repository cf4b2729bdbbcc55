package node

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/storage/fields"
)

const refusedAsTooLarge = "413 too_large not_applied"

// withTags returns a value whose field tags is a set of the numbers in [first, end).
func withTags(first, end int) string {
	var members []string
	for i := first; i < end; i++ {
		members = append(members, fmt.Sprintf(`"%d":true`, i))
	}
	return `{"tags":{` + strings.Join(members, ",") + `}}`
}

// wantFound compares the keys of one page of a query, separated by spaces.
func (a *apiTest) wantFound(path, want string) {
	a.t.Helper()
	page := decodeResponse[struct{ Keys []string }](a.t, a.ok("n1", http.MethodGet, path, ""))
	assert.Equal(a.t, want, strings.Join(page.Keys, " "), path)
}

func TestCompoundIndexLeavesNoRecordOut(t *testing.T) {
	withBucket(t, `{"index":["tenant,labels,due"]}`, func(_ *testing.T, a *apiTest) {
		for key, rest := range map[string]string{
			"array":   `"labels":["bug","ui"],"due":2`,
			"set":     `"labels":{"bug":true},"due":1`,
			"null":    `"labels":["bug"],"due":null`,
			"text":    `"labels":"bug","due":"null"`,
			"empty":   `"labels":[],"due":3`,
			"missing": `"title":"x"`,
		} {
			a.ok("n2", http.MethodPut, "kv/b/"+key, `{"tenant":"acme",`+rest+"}")
		}
		const query = "kv/b?by=tenant,labels,due&is=acme"
		a.wantFound(query, "missing empty null set array text")
		a.wantFound(query+"&is=bug&reverse=true", "text array set null")
		a.wantFound(query+"&is=bug&to=9", "set array")
		a.wantFound(query+"&is=bug&is=null", "text")
	})
}

func TestOnlyTheIndexesOfATableAreSparse(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],
			"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"due","AttributeType":"N"}],
			"GlobalSecondaryIndexes":[{"IndexName":"due","Projection":{"ProjectionType":"ALL"},"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"due","KeyType":"RANGE"}]}]`)
		a.ok("n1", http.MethodPatch, "buckets/items", `{"index":["pk,due","pk,other"]}`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"a"}}`)
		a.do("wait 2s")
		a.wantFields(a.onTableOK("n1", "Scan", `"IndexName":"due"`), `{"Count":0,"ScannedCount":0}`)
		a.wantPage("n1", "/v1/kv/items?by=pk,due&count=true", `"count":0`)
		a.wantPage("n1", "/v1/kv/items?by=pk,other&count=true", `"count":1`)
	})
}

func TestLifeOfAnOversizedKey(t *testing.T) {
	for name, settings := range map[string]string{"siblings": "{}", "merge": mergeSettings, "linearizable": linearizableSettings} {
		t.Run(name, func(t *testing.T) {
			withJobs(t, nil, func(t *testing.T, j *jobTest) {
				j.createBucket("b", settings)
				j.ok("n1", http.MethodPut, "kv/b/old?w=quorum", withTags(0, 1002))
				j.ok("n1", http.MethodPatch, "buckets/b", `{"index":["tags"]}`)
				j.do("wait 10s")
				j.wantFound("kv/b?by=tags&is=1001", "old")
				j.wantOnlyWarning(api.WarningOversizedKeys, "keys in bucket b exceed", "n1", "n2", "n3")
				j.wantPage("n1", "/v1/node?node=n2", `"oversized_keys":[{"bucket":"b","index":"tags","key":"old"}]`)

				for _, key := range []string{"old", "new"} {
					refusal := j.call("n2", http.MethodPut, "kv/b/"+key, withTags(0, 1003))
					assert.Equal(t, refusedAsTooLarge, refusal.summary(), key)
					assert.Contains(t, refusal.Detail, "1000 entries or 256 KiB in the index tags", key)
				}
				j.wantFound("kv/b?by=tags&is=1002", "")

				j.ok("n1", http.MethodPost, "backups?wait=1m", "")
				j.ok("n1", http.MethodDelete, "kv/b/old", "")
				j.runRestore("{}")
				j.wantFound("kv/b?by=tags&is=1001", "old")

				j.do("wait 2s")
				j.ok("n3", http.MethodPut, "kv/b/old", withTags(0, 1001))
				j.ok("n2", http.MethodPut, "kv/b/old", withTags(0, 1000))
				j.wantFound("kv/b?by=tags&is=1000", "")
				j.do("wait 10s")
				j.wantHealthyWithoutWarnings()
			})
		})
	}
}

func TestMergeCanExceedTheLimitOnEntries(t *testing.T) {
	withBucket(t, `{"resolve":"merge","index":["tags"]}`, func(t *testing.T, a *apiTest) {
		a.do("crash n2 n3", "wait 10s")
		a.ok("n1", http.MethodPatch, "kv/b/k?w=1", withTags(0, 600))
		a.do("crash n1", "start n2 n3", "wait 15s")
		a.ok("n2", http.MethodPatch, "kv/b/k", withTags(600, 1200))
		a.do("start n1", "reconnected")
		a.ok("n1", http.MethodGet, "kv/b/k?r=all", "")

		assert.Equal(t, refusedAsTooLarge, a.call("n2", http.MethodPatch, "kv/b/k", `{"tags":{"new":true}}`).summary())
		a.ok("n2", http.MethodPatch, "kv/b/k", `{"title":"x"}`)
		a.ok("n3", http.MethodPatch, "kv/b/k", `{"tags":{"0":null}}`)
		a.wantFound("kv/b?by=tags&is=1", "k")
		a.wantFound("kv/b?by=tags&is=1199", "k")
	})
}

func TestTenantCannotEvadeTheLimitOnEntries(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 4"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"index":["tags"]}`)
		tenant, err := admin.AddUser(t.Context(), a.client(), "tenant", api.UserChange{Grants: []string{"write b/t/", "observe"}})
		require.NoError(t, err)
		login := []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("tenant:"+tenant.Password))}
		restore := func(key string) string {
			return `[{"restore":"` + key + `","values":[{"value":` + withTags(0, fields.MaxEntries+1) + `}]}]`
		}
		a.ok("n1", http.MethodPut, "kv/b/t/k?w=all", withTags(0, 600))
		a.ok("n1", http.MethodPost, "kv/b?w=all", restore("secret"))
		a.do("wait 6s")

		for _, node := range a.s.namesOfRunning() { // one of them forwards
			assert.Contains(t, a.ok(node, http.MethodPost, "kv/b", restore("t/k"), login...).Body, "needs the manage grant", node)
			sibling := `[{"put":"t/k","context":"none","value":` + withTags(600, 1200) + `}]`
			assert.Contains(t, a.ok(node, http.MethodPost, "kv/b", sibling, login...).Body, "in the index tags", node)
		}
		status := "node?node=" + a.owners("b", "secret")[0]
		assert.Contains(t, a.ok("n1", http.MethodGet, status, "").Body, "oversized_keys")
		assert.NotContains(t, a.ok("n1", http.MethodGet, status, "", login...).Body, "oversized_keys")
	})
}

func TestIndexNamesOfOtherDatabasesNeedQuotes(t *testing.T) {
	withBucket(t, "{}", func(t *testing.T, a *apiTest) {
		for _, method := range []string{http.MethodPut, http.MethodPatch} {
			refusal := a.call("n1", method, "buckets/b", `{"index":["t,-n"]}`)
			assert.Equal(t, http.StatusBadRequest, refusal.Status, method)
			assert.Contains(t, refusal.Detail, `write n instead of -n; if the field really has this name, write ."-n"`, method)
		}

		const quoted = `"index":["t,.\"-n\""]`
		a.ok("n1", http.MethodPatch, "buckets/b", "{"+quoted+"}")
		assert.Equal(t, "t,-n", a.s.hosts[0].running().buckets.Get("b").Index, "the form that older nodes can decode")
		a.ok("n1", http.MethodPut, "kv/b/k", `{"t":1,"-n":2}`)
		for _, name := range []string{"t,.%22-n%22", "t,-n"} {
			a.wantFound("kv/b?is=1&is=2&by="+name, "k")
		}

		// An application from before this rule still starts, and can drop its index.
		assert.Contains(t, a.ok("n1", http.MethodPatch, "buckets/b", `{"index":["t,-n"]}`).Body, quoted)
		assert.NotContains(t, a.ok("n1", http.MethodPatch, "buckets/b", `{"drop_index":["t,-n"]}`).Body, `"index"`)
	})
}

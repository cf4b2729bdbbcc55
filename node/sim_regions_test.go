package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

const (
	localSettings      = `{"r":"local","w":"local"}`
	localMergeSettings = `{"r":"local","w":"local","resolve":"merge"}`
	addOneBody         = `{"n":{"$add":1}}`

	// localLatency is more than a request within a region takes, and far less than a round trip to
	// another one.
	localLatency = 10 * time.Millisecond
)

// want runs a script command, and compares its output.
func (a *apiTest) want(line, want string) {
	a.t.Helper()
	out, err := a.s.run(line)
	require.NoError(a.t, err, "%s\n%s", line, a.s.log.tail(60))
	require.Equal(a.t, want, out, "%s\n%s", line, a.s.log.tail(60))
}

// change asks for a ring change, and waits until it is complete.
func (a *apiTest) change(line string) {
	a.t.Helper()
	a.want(line, "agreed")
	a.settle()
}

// settle waits until no ring change is under way, and all data is where it belongs.
func (a *apiTest) settle() {
	a.t.Helper()
	if wrong := a.s.awaitRing(nil, settleTime, nil); wrong != "" {
		a.t.Fatalf("the ring is not settled: %s\n%s", wrong, a.s.log.tail(60))
	}
}

// finishLoad stops the load, and checks its history and the state of the cluster.
func (a *apiTest) finishLoad() {
	a.t.Helper()
	if _, err := a.s.run("finish"); err != nil {
		a.t.Fatalf("%v\n%s", err, a.s.log.tail(60))
	}
	if failure := (&simRun{result: a.s.result, problems: a.s.problems}).failure(); failure != "" {
		a.t.Fatalf("%s\n%v\n%s", failure, a.s.result.Report, a.s.log.tail(60))
	}
}

// readiness returns the status and the body of /readyz.
func (a *apiTest) readiness(node string) (int, string) {
	r := a.callPath(node, http.MethodGet, "/readyz", "")
	return r.Status, r.Body
}

// wantReady fails the test unless /readyz of each node that is up answers 200.
func (a *apiTest) wantReady() {
	a.t.Helper()
	for _, h := range a.s.up() {
		status, why := a.readiness(h.name)
		require.Equal(a.t, http.StatusOK, status, "/readyz of %s: %s", h.name, why)
	}
}

// nodeClient returns a Go client of one node.
func (a *apiTest) nodeClient(node string) *client.Client {
	c, err := a.s.client(node)
	require.NoError(a.t, err)
	a.s.onClose = append(a.s.onClose, c.Close)
	return c
}

// A node of the region is down, so every request needs both other replicas. Meanwhile the link to the
// other region is cut, and it takes the nodes some seconds to notice.
func TestLocalRequestsStayInTheirRegion(t *testing.T) {
	race.SkipSlow(t)
	for _, size := range []int{3, 4} {
		t.Run(fmt.Sprint(size, " nodes each"), func(t *testing.T) {
			if size == 3 {
				effort.Require(t, effort.Full)
			}
			withAPI(t, []string{fmt.Sprintf("regions eu=%d us=%d", size, size)}, func(t *testing.T, a *apiTest) {
				a.createBucket("plain", `{"index":["n"]}`)
				a.createBucket("merge", mergeSettings)
				a.createBucket("groups", `{"group":"/"}`)
				a.do("power n1", "wait 15s")
				var nodes []string
				for _, h := range a.s.inRegion("eu")[1:] {
					nodes = append(nodes, h.name)
				}

				const rounds = 100
				slow := map[string][]time.Duration{}
				for i := range rounds {
					if i == rounds/4 {
						a.do("cut-region eu")
					}
					for kind, request := range a.localRequests(nodes[i%len(nodes)], i) {
						began := time.Now()
						request()
						if took := time.Since(began); took >= localLatency {
							slow[kind] = append(slow[kind], took)
						}
					}
					time.Sleep(150 * time.Millisecond)
				}
				for kind, took := range slow {
					assert.LessOrEqual(t, len(took), rounds/100, "%d of %d requests of the kind %q were slow: %v", len(took), rounds, kind, took)
				}
			})
		})
	}
}

// localRequests returns the i-th request of each kind, with the level local.
func (a *apiTest) localRequests(node string, i int) map[string]func() {
	request := func(method, path, body string) func() {
		return func() { a.ok(node, method, "kv/"+path+"consistency=local", body, "Content-Type", "application/json") }
	}
	key := fmt.Sprint("k", i%20)
	write := request("PUT", "plain/"+key+"?", `{"n":1}`)
	write()
	return map[string]func(){
		"read":          request("GET", "plain/"+key+"?", ""),
		"blind write":   write,
		"blind delete":  request("DELETE", "plain/gone-"+key+"?", ""),
		"patch":         request("PATCH", "merge/"+key+"?", addOneBody),
		"write a group": request("PUT", "groups/"+key+"/1?", "1"),
		"read a group":  request("GET", "groups?prefix="+key+"/&values=true&", ""),
		"list":          request("GET", "plain?limit=5&", ""),
		"search":        request("GET", "plain?by=n&limit=5&", ""),
		"batch": func() {
			c := a.nodeClient(node).With(client.Options{R: "local", W: "local"})
			results, err := c.Batch(a.t.Context(), "merge", []api.Operation{
				{Key: api.Key("a" + key), Value: api.Value{Data: []byte(addOneBody)}, Patch: true},
				{Key: api.Key("b" + key), Value: api.Value{Data: []byte(`{}`), ContentType: "application/json"}},
				{Key: api.Key("c" + key), Delete: true},
			})
			require.NoError(a.t, err, "batch through %s", node)
			for _, result := range results {
				require.Equal(a.t, http.StatusOK, result.Status, "batch through %s: %+v", node, result)
			}
		},
	}
}

// Both regions keep working through a network partition that is long enough to exceed the hint
// limit.
func TestLongCutBetweenRegions(t *testing.T) {
	effort.Require(t, effort.Full)
	withAPI(t, []string{"set hint-limit=2000", "regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		const rounds = 60
		a.createBucket("b", localSettings)
		a.createBucket("sums", localMergeSettings)
		for i := range rounds {
			for _, region := range []string{"eu", "us"} {
				a.ok("n1", "PUT", fmt.Sprintf("kv/b/old-%s-%d?w=all", region, i), "1")
			}
		}

		a.do("cut-region eu")
		for i := range rounds {
			for _, region := range []string{"eu", "us"} {
				node := a.s.inRegion(region)[i%3].name
				key := fmt.Sprintf("%s-%d", region, i)
				a.ok(node, "PUT", "kv/b/new-"+key, "2")
				a.ok(node, "PUT", "kv/b/expiring-"+key+"?ttl=5s", "3")
				a.ok(node, "DELETE", "kv/b/old-"+key, "")
				a.ok(node, "PATCH", fmt.Sprint("kv/sums/k", i%4), addOneBody)
				a.ok(node, "PATCH", "kv/sums/deleted-"+key, addOneBody)
				a.ok(node, "DELETE", "kv/sums/deleted-"+key, "")
				a.wantValue(node, "kv/b/new-"+key, "2")
			}
			a.wantReady()
			if i == rounds/2 { // a region can start without the other
				a.do("blackout us", "wait 10s")
				a.http.CloseIdleConnections()
				a.ok("n4", "PUT", "kv/new-bucket/k?w=local", "1")
			}
			time.Sleep(2 * time.Second)
		}
		require.Contains(t, a.s.hints(), "has dropped some", "the hints had room for everything")
		a.want("tombstones", "waiting at n1 n2 n3 n4 n5 n6")

		a.do("heal")
		for _, line := range []string{"reconnected", "digests", "delivered", "collect", "digests"} {
			a.want(line, "within a minute")
		}
		for _, node := range []string{"n2", "n5"} {
			for i := range 4 {
				a.wantValue(node, fmt.Sprint("kv/sums/k", i), fmt.Sprintf(`{"n":%d}`, 2*rounds/4))
			}
			if sums := a.ok(node, "GET", "kv/sums", ""); len(sums.Keys) != 4 {
				t.Errorf("%s lists %s, want 4 sums", node, sums.Body)
			}
			all := a.ok(node, "GET", "kv/b?limit=1000", "")
			assert.Len(t, all.Keys, 2*rounds, node)
			assert.Equal(t, 2*rounds, strings.Count(all.Body, `"new-`), "new keys that %s lists: %s", node, all.Body)
		}
	})
}

// lockAndCounter is a lock and a counter in a linearizable bucket, which must outlast a change of
// regions.
type lockAndCounter struct {
	a              *apiTest
	token          string // of the lock's holder
	idempotencyKey string // of the only addition to the counter
}

func (a *apiTest) takeLock(node string) *lockAndCounter {
	a.t.Helper()
	a.createBucket("locks", linearizableSettings)
	l := &lockAndCounter{a: a, idempotencyKey: uuidAt(time.Now())}
	l.token = a.ok(node, "PUT", "kv/locks/lock", "1", "If-None-Match", "*").Context
	a.ok(node, "PATCH", "kv/locks/counter", addOneBody, "Idempotency-Key", l.idempotencyKey)
	return l
}

// check verifies that nobody else gets the lock, that its holder can renew it with a higher fencing
// token, and that the addition counts once if it is repeated.
func (l *lockAndCounter) check(node string) {
	a := l.a
	a.t.Helper()
	r := a.call(node, "PUT", "kv/locks/lock", "2", "If-None-Match", "*")
	require.Equal(a.t, http.StatusPreconditionFailed, r.Status, "another client asked %s for the lock: %s %s", node, r.summary(), r.Detail)
	renewed := a.ok(node, "PUT", "kv/locks/lock", "1", "If-Match", `"`+l.token+`"`).Context
	a.wantHigherToken(renewed, l.token)
	l.token = renewed
	if r := a.ok(node, "PATCH", "kv/locks/counter", addOneBody, "Idempotency-Key", l.idempotencyKey); !r.Replayed {
		a.t.Errorf("%s did not recognize a repeated request: %s", node, r.Body)
	}
	a.wantValue(node, "kv/locks/counter", `{"n":1}`)
}

func (a *apiTest) wantHigherToken(token, before string) {
	a.t.Helper()
	assert.Greater(a.t, (&api.Value{Version: token}).Revision(), (&api.Value{Version: before}).Revision(), "fencing token %s follows %s", token, before)
}

// The link between the regions is slow and lossy, so many local writes have not crossed it yet when
// the roles change.
func TestPlannedRegionChangesUnderLoad(t *testing.T) {
	effort.Require(t, effort.Full)
	const load = "load clients=6 pace=150ms keys=3 r=each w=local sums quiet"
	t.Run("move", func(t *testing.T) {
		withAPI(t, []string{"regions eu=3 spare=us,us,us"}, func(t *testing.T, a *apiTest) {
			lock := a.takeLock("n1")
			a.do(load, "wait 3s", "start n4 n5 n6", "wait 3s", "slow-region eu 150ms", "lossy 5%")
			a.change("region add us")
			lock.check("n2")
			a.do("wait 3s")
			a.change("region remove eu")
			a.want("settled", "ring of n4 n5 n6")
			a.do("abandon eu", "wait 3s")
			lock.check("n4")
			a.finishLoad()
		})
	})
	t.Run("promotion", func(t *testing.T) {
		withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
			a.change("region set us replica")
			lock := a.takeLock("n1")
			a.do(load+" replicas=eu,us", "wait 3s", "slow-region eu 150ms", "lossy 5%")
			for _, region := range []string{"us", "eu"} {
				a.change("region promote " + region)
				lock.check("n2")
				lock.check("n5")
				a.do("wait 3s")
			}
			a.finishLoad()
		})
	})
}

func TestReadReplicaIsCutOff(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"secret", "regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.change("region set us replica")
		a.createBucket("locks", linearizableSettings)
		a.createBucket("b", `{}`)
		a.ok("n4", "PUT", "kv/b/k", "1")
		a.ok("n4", "PATCH", "kv/locks/counter", addOneBody)
		a.do("wait 1s", "cut-region us")

		// This begins before any node has noticed the cut.
		var reads sync.WaitGroup
		reads.Go(func() {
			for range 100 {
				began := time.Now()
				a.wantValue("n5", "kv/b/k?consistency=local", "1")
				took := time.Since(began)
				assert.Less(t, took, localLatency, "a local read in the read replica took %v", took)
				time.Sleep(200 * time.Millisecond)
			}
		})
		results, slowest := a.addFor(20*time.Second, "kv/locks/counter", "n2")
		reads.Wait()
		results.wantOnly(t, "200")
		assert.Less(t, slowest, localLatency, "a linearizable write in the primary region took %v", slowest)
		a.wantReady()
		for _, level := range []string{"one", "local", "quorum", "each", "all"} {
			a.ok("n1", "PUT", "kv/b/other?w="+level, "2")
		}

		for _, request := range [][2]string{
			{"GET", "kv/b/k"},
			{"GET", "kv/b"},
			{"PUT", "kv/b/k"},
			{"PUT", "kv/b/k?w=local"},
			{"PUT", "kv/b/k?w=one&sloppy=true"},
			{"DELETE", "kv/b/k"},
			{"GET", "kv/locks/counter"},
			{"PUT", "kv/locks/counter"},
		} {
			r := a.call("n4", request[0], request[1], "")
			assert.Equal(t, http.StatusServiceUnavailable, r.Status, "%s in the read replica", request)
			assert.Contains(t, r.Detail, "region us is a read replica", "%s in the read replica", request)
		}

		a.ok("n1", "PUT", "buckets/b", `{"ttl":"1h"}`)
		_, err := admin.AddUser(t.Context(), a.nodeClient("n1"), "alice", api.UserChange{Grants: []string{"write b"}})
		assert.NoError(t, err, "add a user in the primary region")
		a.do("heal")
		a.want("reconnected", "within a minute")
		a.want("digests", "within a minute")
		a.wantValue("n6", "kv/b/other?consistency=local", "2")
		assert.Contains(t, a.ok("n6", "GET", "buckets/b", "").Body, "1h", "the read replica has the old settings")
	})
}

// A linearizable bucket keeps its majority when one of three primary regions is cut off.
func TestThreePrimaryRegions(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=1 us=1 ap=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("locks", linearizableSettings)
		a.ok("n1", "PUT", "kv/locks/k", "1")
		assert.Contains(t, a.ok("n1", "GET", "explain/locks/k", "").Body, `"n":3,"settings"`, "the key has one owner in each of three regions")
		for _, settings := range []string{`{"dw":"local"}`, `{"dw":"each"}`, `{"w":"local","dw":"each"}`} {
			r := a.call("n1", "PUT", "buckets/b", settings)
			assert.Contains(t, r.Detail, "in different regions", "%s: %s", settings, r.summary())
		}

		a.do("cut-region ap", "wait 30s")
		assert.Contains(t, a.ok("n1", "DELETE", "kv/locks?all=true", "").Body, `"ok":true`, "delete by prefix")
	})
}

func TestFirstLocalWriteToABucketDuringAPartition(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("two", `{"n":2,"r":"local","w":"local"}`)
		a.createBucket("merged", `{"resolve":"merge","r":"local","w":"local"}`)
		a.createBucket("grouped", `{"group":"/","r":"local","w":"local"}`)
		a.do("cut-region eu")
		a.ok("n1", "PUT", "kv/two/k", "1")
		a.ok("n1", "PUT", "kv/merged/k", "{}", "Content-Type", "application/json")
		a.ok("n1", "PUT", "kv/grouped/k", "1")
	})
}

func TestRepeatedPromotionNamesTheChangeUnderWay(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.call("n1", "POST", "cluster/ring", `{"promote":"us"}`)
		r := a.call("n1", "POST", "cluster/ring", `{"promote":"us"}`)
		assert.Equal(t, 409, r.Status)
		assert.Contains(t, r.Detail, "rondo ring status --watch")
	})
}

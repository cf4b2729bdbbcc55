package node

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/peer"
)

func (a *apiTest) healthSeenBy(node string) api.ClusterHealth {
	a.t.Helper()
	return decodeResponse[api.ClusterHealth](a.t, a.ok(node, http.MethodGet, "cluster/health", ""))
}

// causesIn lists the impairments of a summary, as in "n2 disk_full".
func causesIn(summary api.ClusterHealth) (causes []string) {
	for _, impairment := range summary.Impairments {
		causes = append(causes, impairment.Node+" "+impairment.Cause)
	}
	return causes
}

// wantOnlyWarning requires that every node reports exactly this warning.
func (a *apiTest) wantOnlyWarning(code, text string, nodes ...string) {
	a.t.Helper()
	for _, h := range a.s.present() {
		warnings := a.healthSeenBy(h.name).Warnings
		require.Len(a.t, warnings, 1, h.name)
		assert.Equal(a.t, code, warnings[0].Code, h.name)
		assert.Equal(a.t, nodes, warnings[0].Nodes, h.name)
		assert.Contains(a.t, warnings[0].Message, text, h.name)
	}
}

func (a *apiTest) wantHealthyWithoutWarnings() {
	a.t.Helper()
	var hosts []*simHost
	a.s.withClusterLocked(func() { hosts = a.s.present() }) // a timed fault may have started one
	for _, h := range hosts {
		summary := a.healthSeenBy(h.name)
		require.Equal(a.t, health.Healthy, summary.Status, "%s: %s", h.name, summary.Message)
		require.Equal(a.t, []api.Warning{}, summary.Warnings, h.name)
	}
}

// blockUDP drops all packets on some links, and leaves TCP alone.
func (s *simulation) blockUDP(isBlocked func(from, to string) bool) {
	s.faults = append(s.faults, &linkFault{change: func(from, to string, r *memnet.Rule) {
		if isBlocked(from, to) {
			r.Drop = 1
		}
	}})
	s.applyLinkFaults()
}

func everyLink(_, _ string) bool { return true }

func TestBlockedUDPIsOnlyAWarning(t *testing.T) {
	for name, test := range map[string]struct {
		isBlocked func(from, to string) bool
		want      []string
	}{
		"everywhere":       {everyLink, []string{"n1", "n2", "n3"}},
		"to a node":        {func(_, to string) bool { return to == "n2" }, []string{"n2"}},
		"from a node":      {func(from, _ string) bool { return from == "n2" }, []string{"n2"}},
		"both ways":        {func(from, to string) bool { return from == "n2" || to == "n2" }, []string{"n2"}},
		"one link one way": {func(from, to string) bool { return from == "n1" && to == "n3" }, []string{"n1", "n3"}},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.blockUDP(test.isBlocked)
				a.do("cluster 3", "wait 5s")
				for i := range 30 {
					node := a.s.hosts[i%3].name
					summary := a.healthSeenBy(node)
					require.Equal(t, health.Healthy, summary.Status, "%s: %s", node, summary.Message)
					a.ok(node, http.MethodPut, fmt.Sprintf("kv/orders/%d?w=all", i), "1")
					time.Sleep(time.Second)
				}
				a.wantOnlyWarning(api.WarningUDPBlocked, "open UDP port 7072", test.want...)
				a.wantPage("n1", "/metrics", `rondo_warnings{code="udp_blocked"} 1`)
				a.wantPage("n1", "/v1/cluster/safe-to-stop?node=n2", `"safe":true`)

				a.do("heal", "wait 2s")
				a.wantHealthyWithoutWarnings()
			})
		})
	}
}

// On the slow link, every ack is too late for the direct probe.
func TestLostOrLateAcksAreNoProblem(t *testing.T) {
	for _, fault := range []string{"lossy 20%", "slow n2 300ms"} {
		t.Run(fault, func(t *testing.T) {
			withAPI(t, []string{"cluster 3", "wait 5s", fault}, func(_ *testing.T, a *apiTest) {
				for range 20 {
					time.Sleep(2 * time.Second)
					a.wantHealthyWithoutWarnings()
				}
			})
		})
	}
}

func TestSlowPeersAreNoOutage(t *testing.T) {
	withAPI(t, []string{"cluster 3", "puts n1 k 1 v w=all"}, func(t *testing.T, a *apiTest) {
		a.s.withClusterLocked(func() {
			a.s.breakLinks(0, func(from, to string, r *memnet.Rule) {
				if from != "" && from != "n1" && to == "n1" {
					r.Delay += 1500 * time.Millisecond
				}
			})
		})
		for range 5 {
			a.want("gets n1 k 1", "1 times v")
			summary := a.healthSeenBy("n1")
			require.NotEqual(t, health.Unavailable, summary.Status, summary.Message)
		}
	})
}

// The cluster is idle until it is asked, so no request helps to detect the fault.
func TestDownMeansTheSameEverywhere(t *testing.T) {
	for name, test := range map[string]struct {
		fault      string
		withoutUDP bool
		within     time.Duration
	}{
		"killed":             {fault: "crash n2", within: 5 * time.Second},
		"paused":             {fault: "pause n2", within: 8 * time.Second},
		"peer port closed":   {fault: "closed n2", within: 6 * time.Second},
		"cut from one node":  {fault: "cut n1 n2", within: 14 * time.Second},
		"killed without UDP": {fault: "crash n2", withoutUDP: true, within: 5 * time.Second},
		"paused without UDP": {fault: "pause n2", withoutUDP: true, within: 14 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/orders/1?w=all", "1")
				if test.withoutUDP {
					a.s.blockUDP(everyLink)
				}
				a.do("wait 5s", test.fault)
				time.Sleep(test.within)

				asked := time.Now()
				summary := a.healthSeenBy("n1")
				assert.Less(t, time.Since(asked), 1500*time.Millisecond, "all queries wait at the same time")
				assert.Equal(t, []string{"n2"}, summary.Down)
				assert.Equal(t, 2, summary.Up)
				assert.Regexp(t, "^Degraded: n2 is down", summary.Message)

				cluster := decodeResponse[api.Cluster](t, a.ok("n1", http.MethodGet, "cluster", ""))
				assert.True(t, cluster.Members[1].IsDown())
				assert.Equal(t, 2, cluster.Regions[0].Alive)
				a.wantPage("n1", "/metrics", `rondo_members{health="alive",state="member"} 2`)
				assert.Contains(t, a.call("n1", http.MethodGet, "cluster/safe-to-stop?node=n3", "").Body, "1 of 3 members could vote")
				assert.GreaterOrEqual(t, a.call("n1", http.MethodPut, "kv/orders/2?w=all", "1").Status, 500)
				a.ok("n1", http.MethodPut, "kv/orders/3", "1")
			})
		})
	}
}

func TestClosedPeerPorts(t *testing.T) {
	withAPI(t, []string{"cluster 3", "closed n2", "wait 20s"}, func(t *testing.T, a *apiTest) {
		for _, name := range []string{"n1", "n2", "n3"} {
			summary := a.healthSeenBy(name)
			assert.Equal(t, health.Degraded, summary.Status, name)
			assert.Contains(t, summary.Message, "open its TCP port 10.0.0.2:7071", name)
		}
		a.wantPage("n1", "/metrics", `rondo_impaired{cause="unreachable",member="n2"} 1`) // for RondoNodeCutOff

		a.do("closed n3", "wait 15s")
		assert.Equal(t, health.Unavailable, a.healthSeenBy("n1").Status)
		assert.Equal(t, http.StatusServiceUnavailable, a.callPath("n1", http.MethodGet, "/readyz", "").Status)

		a.do("heal", "wait 20s")
		a.wantHealthyWithoutWarnings()
		a.wantPage("n1", "/readyz", `"ready"`)
	})
}

const (
	stopOlderNodes = "stop all nodes that run the older build"
	restartOnlyN1  = "keep the other members running, and start n1 with their build"
)

func useIncompatibleBuild(c *Config) {
	adjust := c.machine.adjust
	c.machine.adjust = func(part any) {
		adjust(part)
		switch config := part.(type) {
		case *gossip.Config:
			config.Version = "99.0.0"
		case *peer.Config:
			config.OnlyVersion = peer.ProtocolMax + 1
		}
	}
}

// A node without data is no reason to stop a cluster.
func TestNewNodeWithoutCommonProtocol(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.s.configureNode = useIncompatibleBuild
		a.do("start n4", "wait 40s")
		for _, response := range []apiResponse{
			a.callPath("n4", http.MethodGet, "/readyz", ""),
			a.call("n2", http.MethodGet, "cluster/health", ""),
			a.call("n2", http.MethodPost, "cluster/ring", `{"add":["n4"]}`),
		} {
			assert.Contains(t, response.Body, "no protocol version in common")
			assert.Regexp(t, "start (n4|it) with the members. build", response.Body)
			assert.NotContains(t, response.Body, stopOlderNodes)
			assert.NotContains(t, response.Body, "RONDO_ADVERTISE")
		}
		assert.NotContains(t, a.callPath("n4", http.MethodGet, "/metrics", "").Body, `cause="incompatible"`)
		assert.Equal(t, health.Healthy, a.healthSeenBy("n2").Status)
		a.ok("n2", http.MethodGet, "cluster/safe-to-stop?node=n1", "")
	})
}

func TestUpgradeWithoutCommonProtocol(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/orders/1?w=all", "1")
		a.s.configureNode = useIncompatibleBuild
		a.do("drain n1", "wait 20s", "start n1", "wait 30s")

		for name, want := range map[string]string{
			"n1": "n2 and n3 are incompatible; run the same version on all nodes.",
			"n2": "Degraded: n1 is incompatible;",
		} {
			message := a.healthSeenBy(name).Message
			assert.Contains(t, message, want)
			assert.Contains(t, message, restartOnlyN1)
			assert.NotContains(t, message, stopOlderNodes)
			assert.NotContains(t, message, "RONDO_ADVERTISE")
		}
		a.wantOnlyWarning(api.WarningVersionMismatch, restartOnlyN1, "n1")
		readiness := a.callPath("n1", http.MethodGet, "/readyz", "").Body
		assert.Contains(t, readiness, "no protocol version in common with n2, n3")
		assert.NotContains(t, readiness, "check the network")

		a.do("drain n3", "wait 20s")
		assert.Contains(t, a.healthSeenBy("n2").Message, "bring n3 back")
		assert.Contains(t, a.healthSeenBy("n2").Message, stopOlderNodes, "no build has a majority")

		a.do("drain n2", "wait 20s", "start n2", "start n3", "wait 30s")
		a.wantHealthyWithoutWarnings()
		a.ok("n1", http.MethodGet, "kv/orders/1?r=all", "")

		a.do("closed n2", "wait 20s")
		assert.NotContains(t, a.healthSeenBy("n1").Message, "protocol", "a later failure has its own cause")
	})
}

func TestSafeToStopWaitsForIndexBuilds(t *testing.T) {
	withAPI(t, []string{"cluster 4", "must remove n4", "settled n1 n2 n3"}, func(t *testing.T, a *apiTest) {
		for i := range 20 {
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/tasks/", i, "?w=all"), `{"team":1}`)
		}
		a.do("drain n3", "start n3", "wait 30s") // moves the keys into tables
		resumeBuild := a.s.hosts[2].disk.Inject(func(op memdisk.Op, _ leveldb.FileDesc) error {
			if op == memdisk.OpRead && bytes.Contains(debug.Stack(), []byte("backfillIndex")) {
				return syscall.EIO
			}
			return nil
		})
		a.ok("n1", http.MethodPatch, "buckets/tasks", `{"index":["team"]}`)
		a.do("wait 2s")
		refusal := a.call("n1", http.MethodGet, "cluster/safe-to-stop?node=n2", "")
		assert.Equal(t, http.StatusConflict, refusal.Status)
		assert.Contains(t, refusal.Body, "n3 is building the index team of bucket tasks")
		a.ok("n1", http.MethodGet, "cluster/safe-to-stop?node=n3", "")
		a.ok("n1", http.MethodGet, "cluster/safe-to-stop?node=n4", "") // it owns nothing

		resumeBuild()
		a.do("wait 2m")
		a.ok("n1", http.MethodGet, "cluster/safe-to-stop?node=n2", "")
	})
}

func TestSafeToStopAskedOfAnUnreachableNode(t *testing.T) {
	withAPI(t, []string{"cluster 3", "closed n2", "wait 20s"}, func(t *testing.T, a *apiTest) {
		response := a.call("n2", http.MethodGet, "cluster/safe-to-stop?node=n1", "")
		assert.Equal(t, http.StatusConflict, response.Status)
		assert.Contains(t, response.Body, "n2, as seen by n3: it cannot be reached")

		a.ok("n2", http.MethodGet, "cluster/safe-to-stop?node=n2", "")
	})
}

func TestAdviceForNodeDownAndFullDisk(t *testing.T) {
	withAPI(t, []string{"cluster 3", "puts n1 key 10 value"}, func(t *testing.T, a *apiTest) {
		a.do("crash n2", "wait 10s")
		assert.Contains(t, a.healthSeenBy("n1").Message, "start an empty node with the same name")
		a.do("wipe n2 for 1s", "wait 1m")
		a.wantHealthyWithoutWarnings()

		a.do("full n3 for 30s", "puts n1 key 10 value", "wait 20s")
		assert.Contains(t, a.healthSeenBy("n1").Message, "Enlarge")
		a.do("wait 1m")
		a.wantHealthyWithoutWarnings()
	})
}

// The nodes are up and have lost nothing, so nothing else in the health report explains the failures.
func TestUnreadableDisksAreAnOutage(t *testing.T) {
	withAPI(t, []string{"cluster 3", "puts n1 k 4 v w=all"}, func(t *testing.T, a *apiTest) {
		a.do("drain n2 n3", "start n2 n3", "wait 3s") // moves the keys into tables
		a.do("unreadable n2 n3 for 10s")
		a.want("gets n1 k 4", "4 times 503 quorum_unavailable")
		a.do("wait 2s")
		summary := a.healthSeenBy("n1")
		assert.Equal(t, health.Unavailable, summary.Status)
		assert.Equal(t, []string{"n2 disk_failed", "n3 disk_failed"}, causesIn(summary))

		a.do("wait 30s")
		a.wantHealthyWithoutWarnings()
	})
}

func TestReadOnlyModeIsAWarning(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"migration"}`)
		a.wantOnlyWarning(api.WarningReadOnly, "The cluster is read-only: migration.", []string{}...)

		a.ok("n1", http.MethodDelete, "cluster/read-only", "")
		a.wantHealthyWithoutWarnings()
	})
}

func TestUnknownSettingsAreWarnings(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
		a.s.configureNode = func(c *Config) { c.UnknownVariables = []string{"RONDO_JION (did you mean RONDO_JOIN?)"} }
		a.do("crash n2", "start n2")
		a.do("crash n3", "start n3")
		a.do("wait 5s")
		a.wantOnlyWarning(api.WarningUnknownSetting, "On n2 and n3: the unknown setting RONDO_JION (did you mean RONDO_JOIN?)", "n2", "n3")

		a.s.configureNode = nil
		a.do("crash n2", "start n2")
		a.do("crash n3", "start n3")
		a.do("wait 20s")
		a.wantHealthyWithoutWarnings()
	})
}

func TestSecurityMismatchOfANodeOutsideTheRing(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.s.configureNode = func(c *Config) {
			c.AutoJoin = "false"
			c.Audit = "none"
		}
		require.NoError(t, a.s.boot(a.s.add()))
		a.do("wait 5s")
		a.wantOnlyWarning(api.WarningSecurityMismatch, "RONDO_AUDIT is changes on n1, n2 and n3, but none on n4.", "n4")
		a.wantPage("n1", "/metrics", `rondo_warnings{code="security_mismatch"} 1`)

		a.s.configureNode = func(c *Config) { c.AutoJoin = "false" }
		a.do("crash n4", "start n4", "wait 10s")
		a.wantHealthyWithoutWarnings()
	})
}

// Other releases read these bytes.
func TestSecuritySummary(t *testing.T) {
	for want, config := range map[string]Config{
		"84 map[anonymous:none audit:changes insecure:false plain-http:false]": {SecretFile: "s", Audit: "changes"},
		"a3 map[anonymous:admin audit:none insecure:false plain-http:true]":    {SecretFile: "s", Audit: "none", Anonymous: "admin", PlainHTTP: true},
		"bb map[anonymous:admin audit:writes insecure:true plain-http:true]":   {SecretFile: "s", Audit: "writes", Insecure: true},
		"bd map[anonymous:read audit:all insecure:true plain-http:true]":       {Audit: "all", Anonymous: "read"},
	} {
		summary := config.securitySummary()
		assert.Equal(t, want, fmt.Sprintf("%x %v", summary, describeSecurity(summary)))
	}
	assert.Nil(t, describeSecurity(0))
}

// forbiddenLocation cannot be listed until it is allowed.
type forbiddenLocation struct {
	store.Store
	isAllowed atomic.Bool
}

func (l *forbiddenLocation) List(ctx context.Context, dir string) ([]store.File, error) {
	if !l.isAllowed.Load() {
		return nil, syscall.EACCES
	}
	return l.Store.List(ctx, dir)
}

func TestEachNodeChecksTheBackupLocation(t *testing.T) {
	withJobs(t, nil, func(_ *testing.T, j *jobTest) {
		restartWith := func(name string, location store.Store, nodes ...string) {
			j.s.configureJobs = func(c *jobs.Config) {
				c.Location = name
				c.Store = location
				c.Pace = func(context.Context, time.Duration) error { return nil }
			}
			for _, node := range nodes {
				j.do("crash "+node, "start "+node)
			}
			j.do("wait 5s")
		}
		j.ok("n1", http.MethodPut, "kv/carts/alice", "1")
		j.run("backups", "", api.JobSucceeded)

		forbidden := &forbiddenLocation{Store: j.location}
		restartWith("/backups", forbidden, "n3")
		j.wantOnlyWarning(api.WarningBackupLocation, "permission denied", "n3")
		forbidden.isAllowed.Store(true)
		j.do("wait 20s")
		j.wantHealthyWithoutWarnings()

		restartWith("/backups", newSimLocation(), "n1", "n2", "n3")
		j.wantOnlyWarning(api.WarningBackupLocation, `POST /v1/backups and the body {"force":true}`, "n1", "n2", "n3")
		j.run("backups", `{"force":true}`, api.JobSucceeded)
		j.do("wait 20s")
		j.wantHealthyWithoutWarnings()

		restartWith("/elsewhere", newSimLocation(), "n1", "n2", "n3")
		j.wantOnlyWarning(api.WarningBackupLocation, "lacks the last backup, which was written to /backups", "n1", "n2", "n3")
		j.run("backups", "", api.JobSucceeded)
		j.do("wait 20s")
		j.wantHealthyWithoutWarnings()
	})
}

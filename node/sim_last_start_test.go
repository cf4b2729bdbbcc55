package node

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The original is down, so nothing but the copy's settings keeps the two apart.
func TestCopyDialsOnlyItsSeeds(t *testing.T) {
	for name, c := range map[string]struct {
		blockLevel bool
		join       []string
	}{
		"files, with itself as seed":  {false, []string{simSubnet + "4:7072"}},
		"files, without seeds":        {false, nil},
		"blocks, with itself as seed": {true, []string{simSubnet + "4:7072"}},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 3", "wait 2s"}, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
				a.do("drain n3")
				original := a.s.hosts[2]
				a.copyVolume(original, a.s.add(), c.blockLevel) // the others do not have its address as a seed
				a.s.applyLinkFaults()
				a.s.configureNode = func(config *Config) {
					config.Join = c.join
					config.Founders = nil
				}
				for range 2 {
					a.do("start n4", "wait 15s")
					assert.False(t, a.s.hosts[0].running().members.Alive(original.id), "the cluster sees the copy")
					assert.Equal(t, http.StatusServiceUnavailable, a.call("n4", http.MethodDelete, "buckets/b?drop=true", "").Status)
					a.do("crash n4")
				}
				a.wantValue("n1", "kv/b/k", "1")

				// One seed is enough to make it a move.
				a.s.configureNode = func(config *Config) { config.Join = []string{simSubnet + "1:7072"} }
				a.do("start n4", "wait 30s")
				a.wantValue("n4", "kv/b/k?r=all", "1")
			})
		})
	}
}

func TestCopyAtTheAddressOfItsOriginalNeedsItsCluster(t *testing.T) {
	withAPI(t, []string{"cluster 3", "wait 2s"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.do("drain n3", "snapshot n3", "restore n3")
		for _, join := range [][]string{nil, {simSubnet + "3:7072"}} {
			a.s.configureNode = func(config *Config) {
				config.Join = join
				config.Founders = nil
			}
			require.ErrorContains(t, a.s.boot(a.s.hosts[2]), `--join="10.0.0.1:7072,10.0.0.2:7072,10.0.0.3:7072"`)
		}

		a.s.configureNode = func(config *Config) { config.Join = []string{simSubnet + "1:7072"} }
		a.do("start n3", "wait 30s")
		a.wantValue("n3", "kv/b/k?r=all", "1")
	})
}

// Two members may both have started from snapshots that lack a change to siblings.
func TestMinorityDiscardsNoSiblingsAfterARestart(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"resolve":"lww"}`)
		a.do("wait 2s", "crash all", "start n1 n2", "wait 20s")
		buckets := &a.s.hosts[0].running().storeBuckets
		assert.False(t, buckets.LastWriteWins("b"), "with two of five")
		a.do("start n3", "wait 20s")
		assert.True(t, buckets.LastWriteWins("b"), "with three of five")
	})
}

func TestDamagedNodeIDIsRefused(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		a.do("crash n1")
		n1 := a.s.hosts[0]
		replaceID := func(old, next string) {
			path := filepath.Join(n1.dir, identityFile)
			content, err := os.ReadFile(path)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(content), old, next, 1)), 0o600))
		}
		damaged := strings.Repeat("a", 32)
		replaceID(string(n1.id), damaged)
		require.ErrorContains(t, a.s.boot(n1), "the database belongs to "+string(n1.id))

		replaceID(damaged, string(n1.id))
		a.http.CloseIdleConnections()
		a.restart("n1")
		a.wantValue("n1", "kv/b/k", "1")
	})
}

func TestChangedSettingIsNotIgnored(t *testing.T) {
	withAPI(t, []string{"cluster 3", "drain n3"}, func(t *testing.T, a *apiTest) {
		n3 := a.s.hosts[2]
		a.s.configureNode = func(config *Config) { config.Partitions = 64 }
		require.ErrorContains(t, a.s.boot(n3), "start this node with --partitions 16")
		a.s.configureNode = nil
		n3.weight = 2
		require.ErrorContains(t, a.s.boot(n3), "rondo ring set n3 --weight 2")

		n3.weight = 1
		n3.zone = "b"
		a.restart("n3")
		assert.Contains(t, a.s.log.String(), "differs from --zone")
		a.wantRingResponse("n1", `{"set":{"n3":{"weight":2}}}`, http.StatusAccepted)
		a.do("wait 30s", "drain n3")
		n3.weight = 2
		require.NoError(t, a.s.boot(n3))

		a.do("wait 10s")
		a.wantRingResponse("n1", `{"set":{"n3":{"weight":3}}}`, http.StatusAccepted)
		a.do("wait 30s", "drain n3")
		require.NoError(t, a.s.boot(n3), "a ring change overrides an unchanged setting")
	})
}

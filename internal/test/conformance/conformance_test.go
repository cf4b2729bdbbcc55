//go:build system && linux

package conformance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/clients"
	"github.com/rondodb/rondo/internal/test/poll"
)

// scenarios maps names to scenarios.
type scenarios map[string]func(*scenario)

// suite is what all tests share, to save time.
type suite struct {
	*cluster
	clients []implementation
}

func TestConformance(t *testing.T) {
	balancer.Need(t)
	s := suite{clients: installClients(t), cluster: startCluster(t)}
	t.Run("scenarios", s.testScenarios)
	t.Run("planted bugs", s.testPlantedBugs)
	t.Run("languages", s.testLanguages)
	t.Run("burst", s.testBurst)
	t.Run("upload", s.testUpload)
	t.Run("kill", func(t *testing.T) { s.testOutage(t, (*proc.Process).Kill) })
	t.Run("pause", func(t *testing.T) { s.testOutage(t, (*proc.Process).Pause) })
	t.Run("shop", s.testShops)
	t.Run("sync guide", s.testSyncGuide)
	t.Run("web", s.testWebApplications)
}

// testScenarios runs the scenarios that leave the nodes alone. Each group has its own driver.
func (s suite) testScenarios(t *testing.T) {
	direct := s.nodes[0].URL()
	groups := []struct {
		name, url string
		scenarios scenarios
	}{
		{"features", direct, featureScenarios},
		{"applications", direct, applicationScenarios},
		{"retries", direct, retryScenarios()},
		{"overload", direct, overloadScenarios},
		{"changes", direct, scenarios{"resume": (*scenario).resumedChanges}},
		{"history", direct, scenarios{"past": (*scenario).past}},
		{"leases", direct, scenarios{"renewal": (*scenario).renewedLock, "stolen lock": (*scenario).stolenLock}},
		{"nginx", s.startBalancer(t, balancer.Nginx), scenarios{"awkward keys": (*scenario).awkwardKeys, "conditions": (*scenario).conditions}},
	}
	for _, impl := range s.clients {
		for _, group := range groups {
			t.Run(impl.name+"/"+group.name, func(t *testing.T) {
				t.Parallel()
				d := s.startDriver(t, impl)
				for _, name := range slices.Sorted(maps.Keys(group.scenarios)) {
					t.Run(name, func(t *testing.T) {
						run := s.newScenario(t, d)
						run.open(group.url)
						group.scenarios[name](run)
					})
				}
			})
		}
	}
}

// testLanguages runs the tests that need the values or the runtime of one language.
func (s suite) testLanguages(t *testing.T) {
	clients.NeedModules(t, "anyio", "hypothesis")
	for name, line := range map[string][]string{
		"python":     {clients.Python(), "test_python.py"},
		"typescript": {"node", "test_typescript.mjs"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
			defer cancel()
			mustRun(t, s.application(ctx, line...))
		})
	}
}

// testBurst makes far more concurrent calls than a driver has file descriptors.
func (s suite) testBurst(t *testing.T) {
	const calls = 10_000
	for _, impl := range s.clients {
		t.Run(impl.name, func(t *testing.T) {
			t.Parallel()
			run := s.newScenario(t, s.startDriver(t, impl))
			run.patience = 5 * patience
			open := run.openCommand(s.nodes[0].URL())
			open.TimeoutMS = run.patience.Milliseconds()
			run.do(open)
			burst := run.command("burst", siblings, "v")
			burst.Calls = calls
			assert.Equal(t, calls, run.do(burst).Calls)
		})
	}
}

// startBalancer runs a supplied configuration, and returns its URL.
func (s suite) startBalancer(t *testing.T, config balancer.Config) string {
	var addresses []string
	for _, node := range s.nodes {
		addresses = append(addresses, fmt.Sprint(node.Host, ":", node.HTTP))
	}
	return "https://" + balancer.Start(t, config, addresses, s.secret).Address
}

// testOutage makes a node fail while all clients use it: directly, and through a load balancer.
func (s suite) testOutage(t *testing.T, fail func(*proc.Process) error) {
	const writes = 10 // enough for the Go client to open a pipeline
	victim := s.nodes[0]
	balanced := s.startBalancer(t, balancer.Nginx)
	runs := map[string]*scenario{}
	for _, impl := range s.clients {
		// With the balancer listed several times, safe requests are retried there.
		for route, urls := range map[string][]string{"direct": s.urls(), "nginx": {balanced, balanced, balanced}} {
			run := s.newScenario(t, s.startDriver(t, impl))
			poll.Until(t, "a client that starts at the victim", patience, time.Millisecond, func() error {
				run.open(urls...)
				return poll.Equal(victim.Name, run.do(run.command("get", siblings, "")).Receipt.Coordinator)
			})
			for range writes {
				run.do(run.incrementOnce())
			}
			runs[impl.name+"/"+route] = run
		}
	}

	t.Cleanup(func() { require.NoError(t, s.heal()) })
	require.NoError(t, fail(victim))
	const writesInOutage = 3 // the balancer takes the nodes in turn
	t.Run("during", func(t *testing.T) {
		for name, run := range runs {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				run := *run
				run.TB = t
				for range writesInOutage {
					run.do(run.incrementOnce())
				}
			})
		}
	})

	// A paused node now finds the abandoned attempts in its sockets.
	require.NoError(t, s.heal())
	for name, run := range runs {
		want := fmt.Sprintf(`{"n":%d}`, writes+writesInOutage)
		assert.Equal(t, []string{want}, run.stored(linearizable, run.key), name)
	}
}

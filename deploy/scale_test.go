//go:build system

package deploy_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// changeTime is the timeout for a ring change, including the cleanup of the old replicas.
const changeTime = 2 * time.Minute

// nodeName returns the name of a container's node, which is its host name.
func (p *project) nodeName(t *testing.T, container string) string {
	t.Helper()
	return p.run(t, "docker", "inspect", "-f", "{{.Config.Hostname}}", container)
}

// nodes returns the containers' operator endpoints.
func (p *project) nodes(t *testing.T, containers []string) (all []inspect.Node) {
	t.Helper()
	for _, c := range containers {
		all = append(all, inspect.Node{Name: p.nodeName(t, c), URL: p.url(t, c)})
	}
	return all
}

// settled waits until exactly these nodes own the ring, all of them know it, and no work is
// pending.
func settled(t *testing.T, all []inspect.Node) {
	t.Helper()
	var names []string
	for _, n := range all {
		names = append(names, n.Name)
	}
	err := poll.WaitContext(t.Context(), changeTime, 100*time.Millisecond, func(ctx context.Context) error {
		_, err := inspect.Settled(ctx, all, names...)
		return err
	})
	require.NoError(t, err, "waiting for the ring to settle")
}

// load is a continuous read and write workload that records its history.
type load struct {
	t     *testing.T
	v     *verify.Verifier
	stop  context.CancelFunc
	ended chan error
}

func newLoad(t *testing.T, nodes []inspect.Node) *load {
	t.Helper()
	config := verify.Config{Clients: 6, Pace: 20 * time.Millisecond, Seed: 1}
	for _, n := range nodes {
		config.Nodes, config.Names = append(config.Nodes, n.URL), append(config.Names, n.Name)
		if n.As != nil {
			config.Client = *n.As
		}
	}
	v, err := verify.New(config)
	require.NoError(t, err)
	t.Cleanup(v.Close)
	require.NoError(t, v.Prepare(t.Context()))
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t, v, cancel, make(chan error, 1)}
	go func() { l.ended <- v.GenerateLoad(ctx) }()
	return l
}

// finish stops the clients and checks that no guarantee was violated. It allows a given share of
// the requests to fail, or the few that were in flight when a node was killed.
func (l *load) finish(oneIn int) {
	l.t.Helper()
	l.stop()
	require.NoError(l.t, <-l.ended)
	failed := 0
	history := l.v.History()
	for _, o := range history {
		if !o.WasServed() {
			failed++
		}
	}
	result, err := l.v.Finish(l.t.Context())
	require.NoError(l.t, err)
	l.t.Logf("%s: %d of %d requests failed; %s", result.Verdict(), failed, len(history), result.Report)
	if got, want := result.Verdict(), "PASS"; got != want {
		for _, e := range result.Events {
			l.t.Log(e)
		}
		l.t.Errorf("verdict: got %q, want %q", got, want)
	}
	assert.LessOrEqual(l.t, failed, max(len(history)/oneIn, 6), "failed requests, of %d", len(history))
}

// leaveCommands returns the commands from the Docker Compose guide that scale five nodes down to four.
func leaveCommands(t *testing.T) string {
	t.Helper()
	_, section, _ := strings.Cut(read(t, guides+"docker-compose.md"), "\n## Scale down\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllStringSubmatch(section, -1)
	require.Len(t, blocks, 1, `command blocks of the section "Scale down"`)
	require.Contains(t, blocks[0][1], "leave", `command blocks of the section "Scale down"`)
	return blocks[0][1]
}

// shell runs a script for this project, and maps "docker compose" to the installed Compose command.
func (p *project) shell(t *testing.T, script string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*changeTime)
	defer cancel()
	prelude := fmt.Sprintf("docker() { [ \"$1\" = compose ]; shift; %s \"$@\"; }\n",
		strings.Join(append([]string{"command"}, p.compose...), " "))
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", prelude+script)
	cmd.Env = append(append(os.Environ(), p.env...), "COMPOSE_PROJECT_NAME="+p.name, "COMPOSE_FILE="+p.file)
	cmd.WaitDelay = 5 * time.Second
	out, err := cmd.CombinedOutput()
	t.Logf("%s%s", script, out)
	require.NoError(t, err)
}

// F28: under load, a cluster scales from three containers to five, replaces a container that was
// lost with its volume, and scales back to three by having each node leave before it stops. No data
// is lost.
func TestComposeScaleChanges(t *testing.T) {
	t.Parallel()
	p := newEngine(t).up(t, "compose.scale.yaml", "n1", "n2", "n3")
	three := slices.Concat(p.containers(t, "n1"), p.containers(t, "n2"), p.containers(t, "n3"))
	for _, c := range three {
		p.waitReady(t, c)
	}
	settled(t, p.nodes(t, three))
	p.put(t, three[0], "alice", "1")
	for _, c := range three {
		p.knows(t, three[1], p.nodeName(t, c))
		p.get(t, c, "alice", "1")
	}
	l := newLoad(t, p.nodes(t, three))

	scale := func(count int) []string {
		p.run(t, p.command("up", "-d", "--no-build", "--no-recreate", "--scale", fmt.Sprint("rondo=", count-len(three)))...)
		all := slices.Concat(three, p.containers(t, "rondo"))
		if len(all) != count {
			t.Fatalf("%d containers run, want %d", len(all), count)
		}
		return all
	}
	five := scale(5)
	settled(t, p.nodes(t, five))
	for _, c := range five {
		p.waitReady(t, c)
		p.get(t, c, "alice", "1")
	}

	lost := five[3]
	p.run(t, "docker", "rm", "-f", "-v", lost)
	rest := slices.DeleteFunc(slices.Clone(five), func(c string) bool { return c == lost })
	p.dead(t, rest[0], lost[:12])
	five = scale(5)
	fresh := five[slices.IndexFunc(five, func(c string) bool { return !slices.Contains(rest, c) })]
	p.knows(t, rest[0], fresh[:12])
	p.run(t, "docker", "exec", rest[0], "/rondo", "ring", "replace", lost[:12], fresh[:12], "--yes", "--wait")
	settled(t, p.nodes(t, five))

	last := five[len(five)-1]
	number := p.run(t, "docker", "inspect", "-f", `{{index .Config.Labels "com.docker.compose.container-number"}}`, last)
	p.shell(t, strings.ReplaceAll(leaveCommands(t), "--index=2", "--index="+number))
	four := slices.Concat(three, p.containers(t, "rondo"))
	require.Len(t, four, 4, "running containers, of %v", five)
	require.NotContains(t, four, last, "running containers, of %v", five)
	settled(t, p.nodes(t, four))
	last = four[len(four)-1]
	p.run(t, "docker", "exec", last, "/rondo", "leave")
	now := scale(3)
	require.NotContains(t, now, last, "Compose removed another container")
	settled(t, p.nodes(t, now))
	l.finish(1000)
	for _, c := range now {
		p.get(t, c, "alice", "1")
	}
}

// dead waits until a node has declared another one dead.
func (p *project) dead(t *testing.T, by, name string) { p.health(t, by, name, "dead") }

// knows waits until a node sees another one alive.
func (p *project) knows(t *testing.T, by, name string) { p.health(t, by, name, "alive") }

func (p *project) health(t *testing.T, by, name, want string) {
	t.Helper()
	poll.Until(t, name+" to be "+want, time.Minute, 200*time.Millisecond, func() error {
		status, body, err := request(http.MethodGet, p.url(t, by)+"/v1/cluster", "")
		if err != nil {
			return err
		}
		type member struct{ Name, Health string }
		var page struct{ Members []member }
		if err := json.Unmarshal([]byte(body), &page); err != nil {
			return fmt.Errorf("got %d %s: %w", status, body, err)
		}
		return poll.Expect(slices.Contains(page.Members, member{name, want}), "got %d %s", status, body)
	})
}

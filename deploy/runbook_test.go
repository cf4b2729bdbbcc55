//go:build system

package deploy_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/examples"
	"github.com/rondodb/rondo/internal/test/poll"
)

// F28: the commands for one machine, and the runbook's requests, work as written. A client behind the
// load balancer, which never retries, sees no failure and loses no write. The operator is not root, and
// has umask 077.
func TestRunbook(t *testing.T) {
	t.Parallel()
	r := newRunbook(t)
	page := oneMachineGuide(t)
	routine := newGuide(read(t, guides+"runbook.md"))
	outages := newGuide(read(t, guides+"outages.md"))

	page.follow(t, "Start a secured cluster", r.shell)
	assert.NotContains(t, r.shell(t, printEnvironments), "RONDO_FOUNDERS=n")
	assert.NotRegexp(t, "level=ERROR|did you mean|world-readable", r.shell(t, "docker compose logs"))
	assert.Equal(t, "401", r.shell(t, "curl -s --cacert .secrets/ca.pem -o /dev/null -w '%{http_code}' https://localhost:7060/v1/cluster"))
	r.login = page.section(t, "Log in")
	routine.follow(t, "Check the cluster", r.shell)
	routine.follow(t, "Add a user", r.shell)

	shop := r.newShop(t)
	stopWriting := shop.startWriting(t)
	routine.follow(t, "Change a bucket setting", r.shell)
	started := r.startTimes(t, "n1 n2 n3")
	page.follow(t, "Start monitoring", r.shell)
	page.follow(t, "Grow to five nodes", r.shell)
	routine.follow(t, "Back up", r.shell)
	r.shell(t, "echo RONDO_SLOW=invalid >> .env")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh --settings 2>&1"), "does not run with these settings")
	r.shell(t, "sed -i /^RONDO_SLOW=/d .env")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh 2>&1"), "give the new image")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh rondo:latest 2>&1"), "already run")
	r.shell(t, "! sh compose-upgrade.sh rondo-test:missing")
	require.Equal(t, started, r.startTimes(t, "n1 n2 n3"), "new profiles and refused upgrades must restart no node")

	// The upgrade leaves n1 down, because its port is taken. The page's commands must undo it, or finish it.
	started = r.startTimes(t, "n2 n3 n4 n5")
	const failingUpgrade = "! RONDO_PORT_1=$RONDO_PORT_LB sh compose-upgrade.sh rondo:0.1.1 2>&1"
	assert.Contains(t, r.shell(t, failingUpgrade), "n1 did not become ready")
	page.follow(t, "Go back after the first node", r.shell)
	assert.NotEqual(t, r.newImageID, r.shell(t, "docker inspect -f '{{.Image}}' $(docker compose ps -q n1)"))
	assert.Contains(t, r.shell(t, failingUpgrade), "n1 did not become ready")
	assert.Contains(t, r.shell(t, "! docker compose up -d 2>&1"), "UNFINISHED UPGRADE")
	require.Equal(t, started, r.startTimes(t, "n2 n3 n4 n5"), "up must restart no node during an upgrade")

	const five = "n1 n2 n3 n4 n5"
	started = r.startTimes(t, "prometheus")
	r.shell(t, "docker tag rondo:0.1.1 rondo:latest")
	page.follow(t, "Upgrade or change a setting", r.shell)
	assert.NotEqual(t, started, r.startTimes(t, "prometheus"), "Prometheus must load the new alerts")
	images := r.shell(t, "docker inspect -f '{{.Image}}' $(docker compose ps -q "+five+")")
	assert.Equal(t, slices.Repeat([]string{r.newImageID}, 5), strings.Fields(images))
	started = r.startTimes(t, five)
	r.shell(t, "docker compose up -d; COMPOSE_PROFILES= docker compose up -d")
	require.Equal(t, started, r.startTimes(t, five), "up must restart no node, with or without the profiles")

	page.follow(t, "Replace a node", r.shell)
	routine.follow(t, "Drop a bucket and restore it", r.shell)
	routine.follow(t, "Export and import a bucket", r.shell)
	routine.follow(t, "Repair and inspect replicas", r.shell)
	r.waitForScrapes(t, 5)
	page.follow(t, "Shrink to three nodes", r.shell)
	orders := stopWriting()
	t.Logf("%d writes were acknowledged", len(orders))
	require.NotEmpty(t, orders)
	shop.checkOrders(t, orders)

	r.checkNewBundle(t)
	page.follow(t, "Copy the backups off the machine", r.shell)
	page.follow(t, "Delete the cluster", r.shell)
	assert.Empty(t, r.run(t, "docker", "volume", "ls", "-q", "--filter", "label=com.docker.compose.project="+r.name))
	r.shell(t, "docker volume rm rondo_backups; rm -r .env .secrets") // fails unless "down -v" has kept the volume
	page.follow(t, "Copy the backups to a new machine", r.shell)
	page.follow(t, "Form the cluster again", r.shell)
	outages.follow(t, "Restore the whole cluster", r.shell)
	assert.NotContains(t, r.shell(t, printEnvironments), "RONDO_FOUNDERS=n")
	shop.checkOrders(t, orders) // with the CA and the password of the old cluster
	assert.Empty(t, page.unused(), "commands that this test does not run")
}

// oneMachineGuide returns the steps of the secured cluster on one machine.
func oneMachineGuide(t *testing.T) *guide {
	steps := regexp.MustCompile(`(?s)\n## Start a secured cluster\n.*\n## Settings\n`)
	return newGuide(steps.FindString(read(t, guides+"docker-compose.md")))
}

// checkNewBundle moves the running cluster to another copy of the shipped files, with new settings.
func (r *runbook) checkNewBundle(t *testing.T) {
	t.Helper()
	previous := r.dir
	r.unpack(t, "next")
	r.shell(t, "! docker compose up -d")
	r.shell(t, "cp -Rp "+previous+"/{.env,.secrets} .")
	r.shell(t, `printf '%s\n' RONDO_SLOW=7s RONDO_BACKUP_KEEP=9d RONDO_BACKUP_ENCRYPT=x >> .env
		echo 'services: {n2: {environment: {RONDO_AUDIT: writes}}}' > compose.override.yaml`)
	output := r.shell(t, "sh compose-upgrade.sh --settings")
	assert.Regexp(t, `n3: rondo \S+ -> rondo \S+`, output)
	assert.Regexp(t, "Warning: .*RONDO_BACKUP_ENCRYPT", output)
	require.NoError(t, os.RemoveAll(previous))

	settings := r.shell(t, "docker compose exec -T n2 rondo config print")
	for _, setting := range []string{`slow\W+7s`, `backup-keep\W+9d`, `audit\W+writes`} {
		assert.Regexp(t, setting, settings)
	}
	assert.Contains(t, r.shell(t, "api /v1/backups --retry 10 --retry-all-errors"), `"carts"`)
	r.shell(t, "api '/v1/backups?wait=2m' -X POST")
}

// printEnvironments prints the variables with which Docker would restart the containers.
const printEnvironments = "docker inspect -f '{{.Config.Env}}' $(docker compose ps -q)"

// runbook runs the commands for one machine in a copy of this directory.
type runbook struct {
	*engine
	home       string // of the operator
	dir        string
	asOperator []string          // precedes every command, to give up root
	name       string            // of the Compose project
	address    string            // of the load balancer
	newImageID string            // to upgrade to
	adapt      *strings.Replacer // from the names on the page to those of this test
	login      string            // precedes every script
}

func newRunbook(t *testing.T) *runbook {
	t.Helper()
	e := newEngine(t)
	ports, err := proc.FreePorts(1)
	require.NoError(t, err)
	home, err := os.MkdirTemp("", "runbook") // only its owner can enter the parent of t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(home)) })
	r := &runbook{
		engine:  e,
		home:    home,
		name:    fmt.Sprint("rondo", os.Getpid(), "runbook"),
		address: fmt.Sprint("localhost:", ports[0]),
	}
	if os.Getuid() == 0 {
		e.run(t, "chown", "54321:54321", home)
		docker := e.run(t, "stat", "-L", "-c", "%g", "/var/run/docker.sock")
		r.asOperator = []string{"setpriv", "--reuid=54321", "--regid=54321", "--groups=" + docker, "env", "HOME=" + home}
	}
	r.adapt = strings.NewReplacer("localhost:7060", r.address, "rondo_", r.name+"_", "rondo:", r.name+":", "~/", home+"/")
	e.run(t, "docker", "tag", sharedImage(t), r.name+":latest")
	t.Cleanup(func() {
		tags := e.run(t, "docker", "images", "--format", "{{.Repository}}:{{.Tag}}", r.name)
		e.run(t, append([]string{"docker", "rmi"}, strings.Fields(tags)...)...)
	})
	container := e.run(t, "docker", "create", sharedImage(t))
	r.newImageID = e.run(t, "docker", "commit", container, r.name+":0.1.1") // the same program, with another image ID
	e.run(t, "docker", "rm", "-v", container)
	e.env = slices.Concat(freeNodePorts, []string{
		"COMPOSE_PROJECT_NAME=" + r.name,
		"HAPROXY_IMAGE=" + e.imageOf(t, "haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"),
		"PROMETHEUS_IMAGE=" + e.imageOf(t, "prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"),
		"PROMETHEUS_PORT=",
		fmt.Sprint("RONDO_PORT_LB=", ports[0]),
	})

	r.unpack(t, "first")
	r.shell(t, "echo RONDO_BACKUP_INTERVAL=off > .env") // at midnight, a scheduled backup would get in the way of the others
	t.Cleanup(func() {
		if t.Failed() {
			printDetail(t, r.shell(t, "docker compose logs --tail=60"))
		}
		r.shell(t, "COMPOSE_PROFILES=lb,monitoring,scale docker compose down -v -t 0; docker volume rm -f rondo_backups")
	})
	return r
}

// unpack copies the shipped files to a new directory, which only the operator can read, and changes to it.
func (r *runbook) unpack(t *testing.T, name string) {
	t.Helper()
	r.dir = filepath.Join(r.home, name)
	require.NoError(t, os.Mkdir(r.dir, 0o700))
	r.run(t, "cp", "-R", "compose.yaml", "compose-upgrade.sh", "compose", "prometheus", r.dir)
	r.run(t, "chown", "-R", "--reference", r.home, r.dir)
	r.shell(t, `chmod -R go= .; sed -i '/^  grafana:/,$s/\[monitoring]/[not-in-debian]/' compose.yaml`)
}

// imageOf builds an image that runs an installed program without root, as its official image does.
// The tests pull no images.
func (e *engine) imageOf(t *testing.T, program string, args ...string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		effort.Missing(t, program+" is not installed")
	}
	entrypoint, err := json.Marshal(append([]string{path}, args...))
	require.NoError(t, err)
	name := fmt.Sprintf("rondo-test-%s:%d-%s", program, os.Getpid(), t.Name())
	const script = `cd "$1"
		cp --parents "$2" $(ldd "$2" | grep -o '/[^ ]*') .
		mkdir "$(basename "$2")" # for its data
		tar --owner=65534 --mode=a+rX -c . | docker import -c "USER 65534" -c "ENTRYPOINT $3" - "$4"`
	e.run(t, "bash", "-euo", "pipefail", "-c", script, "bash", t.TempDir(), path, string(entrypoint), name)
	t.Cleanup(func() { e.run(t, "docker", "rmi", name) })
	return name
}

// shell runs a script that must succeed, and returns its standard output.
func (r *runbook) shell(t *testing.T, script string) string {
	t.Helper()
	command := []string{"env", "-C", r.dir, "bash", "-euo", "pipefail", "-c", "umask 077\n" + r.adapt.Replace(r.login+script)}
	return r.run(t, slices.Concat(r.asOperator, command)...)
}

// startTimes returns the names and start times of the services' running containers.
func (r *runbook) startTimes(t *testing.T, services string) string {
	t.Helper()
	return r.shell(t, "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker compose ps -q "+services+") | sort")
}

// waitForScrapes waits until Prometheus has scraped this many nodes, and checks that it has the alerts.
func (r *runbook) waitForScrapes(t *testing.T, nodes int) {
	t.Helper()
	base := "http://" + r.shell(t, "docker compose port prometheus 9090") + "/api/v1/"
	query := url.QueryEscape(`max_over_time(up{job="rondo",instance=~"n.:7070"}[1h]) == 1`)
	poll.Until(t, "Prometheus to scrape all nodes", 3*time.Minute, time.Second, func() error {
		_, body, err := request(http.MethodGet, base+"query?query="+query, "")
		if err != nil {
			return err
		}
		return poll.Expect(strings.Count(body, `"instance"`) == nodes, "got %s, want %d instances", body, nodes)
	})
	_, rules, err := request(http.MethodGet, base+"rules", "")
	require.NoError(t, err)
	assert.Contains(t, rules, "RondoNodeDown")
}

// shop is an application with the runbook's user. It knows only one address.
type shop struct {
	client   *http.Client
	url      string
	password string
}

func (r *runbook) newShop(t *testing.T) *shop {
	t.Helper()
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(read(t, filepath.Join(r.dir, ".secrets/ca.pem")))))

	// Like curl, it connects for each request, so it uses every node that the load balancer offers.
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &shop{
		client:   &http.Client{Transport: transport, Timeout: time.Minute},
		url:      "https://" + r.address,
		password: r.shell(t, "cat .secrets/checkout-password"),
	}
}

// send makes one request, and returns the body of a successful response.
func (s *shop) send(method, path, value string) (string, error) {
	req, err := http.NewRequest(method, s.url+path, strings.NewReader(value))
	if err != nil {
		return "", err
	}
	req.SetBasicAuth("checkout", s.password)
	response, err := s.client.Do(req)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", response.Status, body)
	}
	return string(body), err
}

// startWriting writes orders, each with its key as its value, and reports every failure. stop returns
// the acknowledged keys.
func (s *shop) startWriting(t *testing.T) (stop func() []string) {
	ctx, cancel := context.WithCancel(t.Context())
	var acknowledged []string
	var writer sync.WaitGroup
	writer.Go(func() {
		pace := time.Tick(100 * time.Millisecond)
		for i := 0; ctx.Err() == nil; i++ {
			key := fmt.Sprint(i)
			if _, err := s.send(http.MethodPut, "/v1/kv/orders/"+key+"?timeout=30s", key); err != nil {
				t.Errorf("%s write %s: %v", time.Now().Format(time.TimeOnly), key, err)
			} else {
				acknowledged = append(acknowledged, key)
			}
			<-pace
		}
	})
	t.Cleanup(writer.Wait)
	return func() []string {
		cancel()
		writer.Wait()
		return acknowledged
	}
}

// checkOrders checks that the cluster has each of these orders.
func (s *shop) checkOrders(t *testing.T, keys []string) {
	t.Helper()
	export, err := s.send(http.MethodGet, "/v1/export/orders", "")
	require.NoError(t, err)
	stored := map[string]string{}
	for line := range strings.Lines(export) {
		var record struct {
			Key   string
			Value json.RawMessage
		}
		require.NoError(t, json.Unmarshal([]byte(line), &record), line)
		stored[record.Key] = string(record.Value)
	}
	for _, key := range keys {
		require.Equal(t, key, stored[key], "value of order %s", key)
	}
}

// guide has the code blocks of a page, and remembers which of them a test has used.
type guide struct {
	blocks map[string][]string // by heading
	output map[string]string   // that the page shows, by heading
	used   map[string]bool     // by the block's text
}

var headingOrBlock = regexp.MustCompile("(?ms)^##+ (.*?)$|^```(sh|yaml|text)\n(.*?)^```$")

func newGuide(text string) *guide {
	g := &guide{blocks: map[string][]string{}, output: map[string]string{}, used: map[string]bool{}}
	heading := ""
	for _, match := range headingOrBlock.FindAllStringSubmatch(text, -1) {
		switch {
		case match[1] != "":
			heading = match[1]
		case match[2] == "text":
			g.output[heading] += match[3]
		default:
			g.blocks[heading] = append(g.blocks[heading], match[3])
		}
	}
	return g
}

// block returns one of the blocks under a heading, counted from 0.
func (g *guide) block(t *testing.T, heading string, index int) string {
	t.Helper()
	require.Less(t, index, len(g.blocks[heading]), "blocks under %q", heading)
	text := g.blocks[heading][index]
	g.used[text] = true
	return text
}

// section returns all blocks under a heading.
func (g *guide) section(t *testing.T, heading string) string {
	t.Helper()
	require.NotEmpty(t, g.blocks[heading], "blocks under %q", heading)
	script := ""
	for i := range g.blocks[heading] {
		script += g.block(t, heading, i)
	}
	return script
}

// follow runs all blocks under a heading in a shell. They must print what the page shows.
func (g *guide) follow(t *testing.T, heading string, shell func(*testing.T, string) string) {
	t.Helper()
	printDetail(t, heading)
	section := examples.Block{Commands: g.section(t, heading), Output: g.output[heading]}
	require.NoError(t, section.CheckOutput(shell(t, section.Commands)), heading)
}

func (g *guide) unused() []string {
	var unused []string
	for _, blocks := range g.blocks {
		for _, text := range blocks {
			if !g.used[text] {
				unused = append(unused, text)
			}
		}
	}
	return unused
}

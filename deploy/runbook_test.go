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

// F28: every command of the runbook works as written. A client behind the load balancer, which never
// retries, sees no failure and loses no write. The operator is not root, and has umask 077.
func TestRunbook(t *testing.T) {
	t.Parallel()
	r := newRunbook(t)

	r.follow(t, "Start a secured cluster")
	assert.NotContains(t, r.shell(t, printEnvironments), "RONDO_FOUNDERS=n")
	assert.NotRegexp(t, "level=ERROR|did you mean|world-readable", r.shell(t, "docker compose logs"))
	assert.Equal(t, "401", r.shell(t, "curl -s --cacert .secrets/ca.pem -o /dev/null -w '%{http_code}' https://localhost:7060/v1/cluster"))
	r.login = r.follow(t, "Log in")
	r.follow(t, "Check the cluster")
	r.follow(t, "Add a user")

	shop := r.newShop(t)
	stopWriting := shop.startWriting(t)
	r.follow(t, "Change a bucket setting")
	started := r.startTimes(t, "n1 n2 n3")
	r.follow(t, "Start monitoring")
	r.follow(t, "Grow to five nodes")
	r.follow(t, "Back up")
	r.shell(t, "echo RONDO_SLOW=invalid >> .env")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh --settings 2>&1"), "does not run with these settings")
	r.shell(t, "sed -i /^RONDO_SLOW=/d .env")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh 2>&1"), "give the new image")
	assert.Contains(t, r.shell(t, "! sh compose-upgrade.sh rondo:latest 2>&1"), "already run")
	r.shell(t, "! sh compose-upgrade.sh rondo-test:missing")
	require.Equal(t, started, r.startTimes(t, "n1 n2 n3"), "new profiles and refused upgrades must restart no node")

	// The upgrade leaves n1 down, because its port is taken. The runbook's command must then finish it.
	started = r.startTimes(t, "n2 n3 n4 n5")
	assert.Contains(t, r.shell(t, "! RONDO_PORT_1=$RONDO_PORT_LB sh compose-upgrade.sh rondo:0.1.1 2>&1"), "n1 did not become ready")
	assert.Contains(t, r.shell(t, "! docker compose up -d 2>&1"), "UNFINISHED UPGRADE")
	require.Equal(t, started, r.startTimes(t, "n2 n3 n4 n5"), "up must restart no node during an upgrade")

	const five = "n1 n2 n3 n4 n5"
	started = r.startTimes(t, "prometheus")
	r.follow(t, "Upgrade")
	assert.NotEqual(t, started, r.startTimes(t, "prometheus"), "Prometheus must load the new alerts")
	images := r.shell(t, "docker inspect -f '{{.Config.Image}}' $(docker compose ps -q "+five+")")
	assert.Equal(t, slices.Repeat([]string{r.newImage}, 5), strings.Fields(images))
	started = r.startTimes(t, five)
	r.shell(t, "docker compose up -d; COMPOSE_PROFILES= docker compose up -d")
	require.Equal(t, started, r.startTimes(t, five), "up must restart no node, with or without the profiles")

	r.follow(t, "Replace a node")
	r.follow(t, "Drop a bucket and restore it")
	r.follow(t, "Export and import a bucket")
	r.follow(t, "Repair and inspect replicas")
	r.waitForScrapes(t, 5)
	r.follow(t, "Shrink to three nodes")
	orders := stopWriting()
	t.Logf("%d writes were acknowledged", len(orders))
	require.NotEmpty(t, orders)
	shop.checkOrders(t, orders)

	r.checkNewBundle(t)
	r.follow(t, "Copy the backups off the machine")
	r.follow(t, "Delete the cluster")
	assert.Empty(t, r.run(t, "docker", "volume", "ls", "-q", "--filter", "label=com.docker.compose.project="+r.name))
	r.shell(t, "docker volume rm rondo_backups; rm -r .env .secrets") // fails unless "down -v" has kept the volume
	r.follow(t, "Copy the backups to a new machine")
	r.follow(t, "Restore the whole cluster")
	assert.NotContains(t, r.shell(t, printEnvironments), "RONDO_FOUNDERS=n")
	shop.checkOrders(t, orders) // with the CA and the password of the old cluster
	assert.Empty(t, r.sections, "sections that this test does not run")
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

// outagesHeading begins the second half of the runbook, which TestOneNodePerHost runs.
const outagesHeading = "\n## Something is broken\n"

// runbook runs the sections of the runbook in a copy of this directory.
type runbook struct {
	*engine
	home       string // of the operator
	dir        string
	asOperator []string          // precedes every command, to give up root
	name       string            // of the Compose project
	address    string            // of the load balancer
	newImage   string            // to upgrade to
	adapt      *strings.Replacer // from the names on the page to those of this test
	sections   []string          // those that have not run yet, each starting with its heading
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
	page, _, _ := strings.Cut(read(t, guides+"runbook.md"), outagesHeading)
	r := &runbook{
		engine:   e,
		home:     home,
		name:     fmt.Sprint("rondo", os.Getpid(), "runbook"),
		address:  fmt.Sprint("localhost:", ports[0]),
		sections: strings.Split(page, "\n## ")[1:],
	}
	if os.Getuid() == 0 {
		e.run(t, "chown", "54321:54321", home)
		docker := e.run(t, "stat", "-L", "-c", "%g", "/var/run/docker.sock")
		r.asOperator = []string{"setpriv", "--reuid=54321", "--regid=54321", "--groups=" + docker, "env", "HOME=" + home}
	}
	r.adapt = strings.NewReplacer("localhost:7060", r.address, "rondo_", r.name+"_", "ghcr.io/rondodb/rondo:", r.name+":", "rondo:", r.name+":", "~/", home+"/")
	r.newImage = r.name + ":0.1.1"
	e.run(t, "docker", "tag", sharedImage(t), r.name+":latest")
	t.Cleanup(func() {
		tags := e.run(t, "docker", "images", "--format", "{{.Repository}}:{{.Tag}}", r.name)
		e.run(t, append([]string{"docker", "rmi"}, strings.Fields(tags)...)...)
	})
	container := e.run(t, "docker", "create", sharedImage(t))
	e.run(t, "docker", "commit", container, r.newImage) // the same program, with another image ID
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

// follow runs the next section, which must have this heading, and returns its commands. They must
// print what the page shows.
func (r *runbook) follow(t *testing.T, heading string) string {
	t.Helper()
	require.NotEmpty(t, r.sections, "the runbook ends before %q", heading)
	found, text, _ := strings.Cut(r.sections[0], "\n")
	require.Equal(t, heading, found)
	r.sections = r.sections[1:]

	blocks, err := examples.Parse(text)
	require.NoError(t, err, heading)
	section := examples.Join(blocks)
	require.NotEmpty(t, section.Commands, heading)
	printDetail(t, heading)
	require.NoError(t, section.CheckOutput(r.shell(t, section.Commands)), heading)
	return section.Commands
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

// shop is the runbook's user. It knows only the load balancer.
type shop struct {
	client   *http.Client
	url      string
	password string
}

func (r *runbook) newShop(t *testing.T) *shop {
	t.Helper()
	var user struct{ Password string }
	require.NoError(t, json.Unmarshal([]byte(read(t, filepath.Join(r.dir, ".secrets/shop.json"))), &user))
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(read(t, filepath.Join(r.dir, ".secrets/ca.pem")))))

	// Like curl, it connects for each request, so it uses every node that the load balancer offers.
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &shop{
		client:   &http.Client{Transport: transport, Timeout: time.Minute},
		url:      "https://" + r.address,
		password: user.Password,
	}
}

// send makes one request, and returns the body of a successful response.
func (s *shop) send(method, path, value string) (string, error) {
	req, err := http.NewRequest(method, s.url+path, strings.NewReader(value))
	if err != nil {
		return "", err
	}
	req.SetBasicAuth("shop", s.password)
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

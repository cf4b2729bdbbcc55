//go:build system

package deploy_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// I1: an operator without root sets up three hosts, follows the runbook, and gets through every
// outage, with only the commands in the documentation.
func TestOneNodePerHost(t *testing.T) {
	t.Parallel()
	d := newDrill(t, "deploy/host")
	page := newGuide(read(t, guides+"one-node-per-host.md"))
	c := &threeHosts{drill: d, page: page}
	c.serveS3(t)
	c.setUp(t)
	c.blockUDP(t, func() {
		c.addApplication(t)
		c.beginRunbook(t)
	})
	d.startWriters(t, "10.0.0.1:7070", "10.0.0.2:7070", "10.0.0.3:7070", "10.0.0.4:7070")
	c.addAndRemoveNode(t)
	d.routine.follow(t, "Back up", d.nodes["n1"].run)
	c.upgrade(t)
	d.routine.follow(t, "Drop a bucket and restore it", d.nodes["n1"].run)
	d.routine.follow(t, "Export and import a bucket", d.nodes["n1"].run)
	d.routine.follow(t, "Repair and inspect replicas", d.nodes["n1"].run)

	d.oneNodeDown(t, func() { c.runApplication(t) })
	c.powerCut(t)
	d.twoNodesDown(t)
	d.diskFull(t, "the disk of n2 is full")
	c.checkMonitoring(t)

	printDetail(t, "A host is lost")
	d.nodes["n3"].powerOff(t)
	d.waitForHealth(t, "n1", "Degraded: n3 is down")
	c.startOnNewHost(t, "n3", 3)
	d.waitForReplacement(t, "n3")

	lost := d.nodes["n3"]
	d.twoVolumesLost(t, func() { lost.powerOff(t) }, func() { c.startOnNewHost(t, "n3", 4) })
	c.returnOfLostNode(t, lost)

	d.passwordLost(t)
	c.saveSecrets(t)
	d.everythingLost(t, func() {
		for _, n := range d.nodes {
			n.powerOff(t)
		}
		for i, name := range founders {
			c.startOnNewHost(t, name, i+1)
		}
		c.formCluster(t)
	})
	d.routine.follow(t, "Delete the cluster", d.nodes["n1"].run)

	assert.Empty(t, d.routine.unused(), "commands that this test does not run")
	assert.Empty(t, page.unused(), "commands that this test does not run")
	assert.Empty(t, d.outages.unused(), "commands that this test does not run")
}

// The same procedures work with all nodes on one machine, behind the load balancer.
func TestOutagesOnOneMachine(t *testing.T) {
	effort.Require(t, effort.Nightly)
	t.Parallel()
	d := newDrill(t, "deploy")
	page := oneMachineGuide(t)
	haproxy := d.engine.imageOf(t, "haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg")
	newMachine := func() *member {
		h := d.newHost(t, 1)
		d.loadImage(t, h, haproxy, "haproxy:3.2-alpine")
		for _, name := range founders {
			d.nodes[name] = &member{host: h, drill: d, service: name}
		}
		return d.nodes["n1"]
	}
	n1 := newMachine()
	n1.addSettings(t, "RONDO_LB_ADDRESS=0.0.0.0", "RONDO_HTTP_NAMES=10.0.0.1", distantBackupTime())
	n1.run(t, page.section(t, "Start a secured cluster"))
	d.login = page.section(t, "Log in")
	n1.run(t, d.routine.section(t, "Add a user"))
	d.startWriters(t, "10.0.0.1:7060")

	d.oneNodeDown(t, func() {})
	d.twoNodesDown(t)
	d.diskFull(t, "the disks of n1, n2 and n3 are full")
	d.emptyVolume(t, "n3")
	d.waitForReplacement(t, "n3")
	d.twoVolumesLost(t, func() { d.nodes["n3"].kill(t) }, func() { d.emptyVolume(t, "n3") })
	d.passwordLost(t)
	d.everythingLost(t, func() {
		n1.run(t, page.section(t, "Copy the backups off the machine"))
		n1.powerOff(t)
		newMachine().run(t, "cp "+n1.home+"/rondo-*.tar ~\n"+page.section(t, "Copy the backups to a new machine"))
		d.nodes["n1"].run(t, page.section(t, "Form the cluster again"))
	})
}

// distantBackupTime returns a setting that keeps the nightly backup out of the way of the test's own.
func distantBackupTime() string {
	return "RONDO_BACKUP_TIME=" + time.Now().UTC().Add(12*time.Hour).Format("15:04")
}

// threeHosts has the steps that are specific to one node per host.
type threeHosts struct {
	*drill
	page    *guide
	secrets string // the path of the saved rondo-secrets.tar
}

const s3Address = siteAddress + ":9000"

func (c *threeHosts) serveS3(t *testing.T) {
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket("my-bucket"))
	var listener net.Listener
	require.NoError(t, c.site.inNetwork(func() (err error) {
		listener, err = net.Listen("tcp", s3Address)
		return err
	}))
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: gofakes3.New(backend).Server()}}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections() // their hosts are gone
		server.Close()
	})
}

func (c *threeHosts) setUp(t *testing.T) {
	printDetail(t, "Set up")
	n1 := c.addNode(t, "n1", 1)
	n1.run(t, c.page.block(t, "Create the settings and the secrets", 0))
	n1.addSettings(t, "AWS_ENDPOINT_URL=http://"+s3Address, "RONDO_AUTO_REPLACE=5s", distantBackupTime())
	c.saveSecrets(t)
	c.checkMistakes(t)
	c.start(t, "n1", n1.address())
	c.startOnNewHost(t, "n2", 2)
	c.startOnNewHost(t, "n3", 3)
	c.checkStartKeepsEdits(t)
	c.formCluster(t)

	c.login = c.page.section(t, "Log in")
	require.Contains(t, n1.run(t, c.page.section(t, "Check the cluster and the backups")), `"state":"succeeded"`)
	c.waitUntilHealthy(t)
	assert.NotRegexp(t, "level=ERROR|chmod", n1.run(t, "docker compose logs"))
	const status = "curl -s -o /dev/null -w '%{http_code}' --cacert .secrets/ca.pem "
	assert.Equal(t, "401", n1.run(t, status+"https://10.0.0.2:7070/v1/cluster"))
	assert.Equal(t, "400", n1.run(t, status+"http://10.0.0.2:7070/v1/cluster"))
}

// checkMistakes checks that a node says why it does not start.
func (c *threeHosts) checkMistakes(t *testing.T) {
	n1 := c.nodes["n1"]
	const serve = " RONDO_NAME=n1 docker compose run --rm -T node 2>&1"
	assert.Contains(t, n1.run(t, "!"+serve), "set it in .env to the IP address of this host")
	assert.Contains(t, n1.run(t, "! RONDO_ADVERTISE=10.0.0.1"+serve), "chmod -R a+rX")
	n1.run(t, "chmod -R a+rX .secrets/nodes")
	assert.Contains(t, n1.run(t, "! RONDO_ADVERTISE=10.0.0.2"+serve), "this machine does not have that address")
}

func (c *threeHosts) checkStartKeepsEdits(t *testing.T) {
	n2 := c.nodes["n2"]
	edited := n2.run(t, "echo '# edited' >> .env; cat .env")
	c.start(t, "n2", "10.0.0.9")
	require.Equal(t, edited, n2.run(t, "cat .env"))
}

// blockUDP calls meanwhile while a firewall lacks the rule for UDP, and checks that health says so.
func (c *threeHosts) blockUDP(t *testing.T, meanwhile func()) {
	const rule = " INPUT -p udp --dport 7072 -j DROP"
	c.nodes["n3"].asRoot(t, "iptables -A"+rule)
	meanwhile()
	c.waitForHealth(t, "n1", "(?s)Healthy: 3 of 3.*udp_blocked.*n3")
	c.nodes["n3"].asRoot(t, "iptables -D"+rule)
}

func (c *threeHosts) saveSecrets(t *testing.T) {
	n1 := c.nodes["n1"]
	n1.run(t, c.page.block(t, "Create the settings and the secrets", 1))
	c.secrets = n1.home + "/rondo-secrets.tar"
}

func (c *threeHosts) addNode(t *testing.T, name string, hostNumber int) *member {
	c.nodes[name] = &member{host: c.newHost(t, hostNumber), drill: c.drill, service: "node"}
	return c.nodes[name]
}

func (c *threeHosts) start(t *testing.T, name, address string) {
	variables := strings.NewReplacer("n1", name, "10.0.0.1", address).Replace(c.page.block(t, "Start each node", 0))
	c.nodes[name].run(t, variables+c.page.block(t, "Start each node", 1))
}

func (c *threeHosts) startOnNewHost(t *testing.T, name string, hostNumber int) {
	n := c.addNode(t, name, hostNumber)
	n.run(t, "cp "+c.secrets+" ~")
	c.start(t, name, n.address())
}

// formCluster checks that empty nodes wait for this step, and that no container keeps the founders.
func (c *threeHosts) formCluster(t *testing.T) {
	for _, name := range founders {
		c.nodes[name].waitForOutput(t, "! docker compose exec -T node rondo health --ready 2>&1 < /dev/null", "has no --founders")
		c.nodes[name].run(t, c.page.block(t, "Form the cluster", 0))
	}
	for _, name := range founders {
		c.nodes[name].run(t, c.page.block(t, "Form the cluster", 1))
		assert.NotContains(t, c.nodes[name].run(t, printEnvironments), "RONDO_FOUNDERS=n")
	}
}

func (c *threeHosts) addApplication(t *testing.T) {
	n1 := c.nodes["n1"]
	c.loadImage(t, n1.host, c.engine.imageOf(t, "curl"), "curlimages/curl")
	n1.run(t, c.page.block(t, "Run an application beside it", 0))
	n1.run(t, "cat > ~/shop/compose.yaml <<'END'\n"+c.page.block(t, "Run an application beside it", 1)+"END")
	c.runApplication(t)
}

func (c *threeHosts) runApplication(t *testing.T) {
	require.Contains(t, c.nodes["n1"].run(t, c.page.block(t, "Run an application beside it", 2)), `"key":"alice"`)
}

// beginRunbook follows the runbook until monitoring runs.
func (c *threeHosts) beginRunbook(t *testing.T) {
	n1 := c.nodes["n1"]
	require.Equal(t, c.login, c.routine.section(t, "Log in"))
	c.routine.follow(t, "Check the cluster", n1.run)
	c.routine.follow(t, "Add a user", n1.run)
	c.routine.follow(t, "Add a user", n1.run) // must keep the password
	c.routine.follow(t, "Change a bucket setting", n1.run)

	prometheus := c.engine.imageOf(t, "prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus")
	const images = "docker compose -f monitoring.yaml --profile monitoring config --images "
	c.loadImage(t, n1.host, prometheus, n1.run(t, images+"prometheus"))
	c.loadImage(t, n1.host, c.engine.imageOf(t, "sleep", "infinity"), n1.run(t, images+"grafana")) // Debian has no Grafana
	c.routine.follow(t, "Start monitoring", n1.run)
}

// addAndRemoveNode also checks that Prometheus follows the members.
func (c *threeHosts) addAndRemoveNode(t *testing.T) {
	n1 := c.nodes["n1"]
	updateTargets := func(count string) {
		n1.run(t, "docker kill rondo-monitoring-grafana-1") // sleep would ignore SIGTERM
		c.routine.follow(t, "Start monitoring", n1.run)
		require.Equal(t, count, n1.run(t, "jq '.[0].targets | length' .secrets/targets.json"))
	}
	c.startOnNewHost(t, "n4", 4)
	n4 := c.nodes["n4"]
	c.routine.follow(t, "Add a node", n4.run)
	updateTargets("4")
	c.routine.follow(t, "Remove a node", n4.run)
	n4.powerOff(t)
	delete(c.nodes, "n4")
	updateTargets("3")
}

// checkMonitoring checks that Prometheus has the alerts, and scrapes every node.
func (c *threeHosts) checkMonitoring(t *testing.T) {
	const get = "curl -fsS http://127.0.0.1:9090/api/v1/"
	n1 := c.nodes["n1"]
	n1.waitForOutput(t, get+"targets | jq -c '[.data.activeTargets[].health]'", `^\["up","up","up"\]$`)
	assert.Contains(t, n1.run(t, get+"rules"), "RondoNodeDown")
}

// upgrade checks that only the node that is being restarted fails requests.
func (c *threeHosts) upgrade(t *testing.T) {
	printDetail(t, "Upgrade")
	for _, name := range founders {
		n := c.nodes[name]
		began := time.Now()
		newImage := n.run(t, "docker commit $(docker create rondo) rondo:latest")
		require.Contains(t, n.run(t, c.routine.section(t, "Upgrade or change a setting")), `"version"`)
		require.Equal(t, newImage, n.run(t, "docker inspect -f '{{.Image}}' rondo-node-1"))
		n.run(t, c.routine.block(t, "Upgrade or change a setting", 0))
		assert.NotEqual(t, n.run(t, "cat .env"), n.run(t, "cat .env.bak"), "a second run must keep the previous image")
		for _, other := range c.nodes {
			if other != n {
				require.NoError(t, c.writes.failuresSince(began, other.address()+":7070"), "during the upgrade of %s", name)
			}
		}
	}
	c.checkRecovered(t)
}

// powerCut checks that a node returns with its host, without an operator.
func (c *threeHosts) powerCut(t *testing.T) {
	printDetail(t, "A host reboots")
	c.nodes["n2"].powerOff(t)
	c.nodes["n2"].powerOn(t)
	c.checkRecovered(t)
}

// returnOfLostNode starts a host that a rebuild has given up. One writer still has its address.
func (c *threeHosts) returnOfLostNode(t *testing.T, lost *member) {
	printDetail(t, "A lost node returns")
	lost.powerOn(t)
	lost.waitForOutput(t, "! api /readyz", "fenced")
	c.writes.waitForMore(t)
	lost.run(t, c.outages.block(t, "Two volumes are lost", 2))
	require.Contains(t, lost.run(t, "cat ~/carts-salvaged.ndjson"), `["tea"]`)
	lost.run(t, c.outages.block(t, "Two volumes are lost", 3))
	lost.powerOff(t)
	c.checkRecovered(t)
}

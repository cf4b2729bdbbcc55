//go:build system

package deploy_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

var founders = []string{"n1", "n2", "n3"}

// drill takes a cluster through the procedures of outages.md.
type drill struct {
	engine    *engine // the real one, which only builds images
	site      *site
	directory string // of the Compose file, in the bundle
	routine   *guide // runbook.md
	outages   *guide // outages.md
	nodes     map[string]*member
	login     string // precedes every script

	shop   *shop // reads from n1
	writes writeLog
}

func newDrill(t *testing.T, directory string) *drill {
	return &drill{
		engine:    newEngine(t),
		site:      newSite(t),
		directory: directory,
		routine:   newGuide(read(t, guides+"runbook.md")),
		outages:   newGuide(read(t, guides+"outages.md")),
		nodes:     map[string]*member{},
	}
}

// newHost starts a host that has the image and the deployment files.
func (d *drill) newHost(t *testing.T, number int) *host {
	h := d.site.newHost(t, number)
	h.powerOn(t)
	t.Cleanup(func() {
		if t.Failed() && h.sandbox != nil {
			out, err := h.try("cd " + d.directory + "; docker compose logs --tail=40")
			printDetail(t, fmt.Sprintf("log of %s (error: %v):\n%s", h.address(), err, out))
		}
	})
	d.loadImage(t, h, sharedImage(t), "rondo:latest")
	const unpack = `mkdir "$1"
		cp -R --parents compose.yaml compose prometheus grafana host/compose.yaml host/defaults.env host/monitoring.yaml host/prometheus.yml "$1"
		chown -R "$2" "$1"`
	d.engine.run(t, "sh", "-ec", unpack, "sh", h.home+"/deploy", operatorID)
	return h
}

// loadImage copies an image from the real engine to a host, where it gets another name.
func (d *drill) loadImage(t *testing.T, h *host, image, name string) {
	archive := filepath.Join(d.site.dir, image+".tar")
	if _, err := os.Stat(archive); err != nil {
		d.engine.run(t, "docker", "save", "-o", archive, image)
		require.NoError(t, os.Chmod(archive, 0o644))
	}
	out, err := h.try(fmt.Sprintf("docker load -q -i %s; docker tag %s %s", archive, image, name))
	require.NoError(t, err, out)
}

// oneNodeDown calls meanwhile while n1 is down.
func (d *drill) oneNodeDown(t *testing.T, meanwhile func()) {
	printDetail(t, "One node is down")
	d.nodes["n1"].kill(t)
	d.waitForHealth(t, "n2", "Degraded: n1 is down")
	d.writes.waitForMore(t)
	meanwhile()
	d.nodes["n1"].run(t, d.outages.section(t, "One node is down"))
	d.checkRecovered(t)
}

func (d *drill) twoNodesDown(t *testing.T) {
	printDetail(t, "Two nodes are down")
	n1 := d.nodes["n1"]
	d.nodes["n2"].kill(t)
	d.nodes["n3"].kill(t)
	d.waitForHealth(t, "n1", "Unavailable: .*n2 and n3 are down.*bring members back until 2 are up")
	require.Contains(t, n1.run(t, "! api /v1/kv/carts/alice"), "quorum_unavailable")
	require.Regexp(t, `"two nodes are down"$`, n1.run(t, d.outages.section(t, "Two nodes are down")))

	d.nodes["n2"].run(t, d.outages.section(t, "One node is down"))
	d.writes.waitForMore(t)
	d.nodes["n3"].run(t, d.outages.section(t, "One node is down"))
	d.checkRecovered(t)
	require.Equal(t, `"two nodes are down"`, n1.run(t, "api '/v1/kv/notes/outage?raw=true&r=all&timeout=30s'"))
}

// diskFull leaves n2's disk with less than the reserve, which deleting an unused image restores.
func (d *drill) diskFull(t *testing.T, symptom string) {
	printDetail(t, "A disk is full")
	n2 := d.nodes["n2"]
	n2.run(t, "touch unused-layer; tar -c unused-layer | docker import -")
	n2.asRoot(t, fmt.Sprintf(`cd %s
		free=$(df --output=avail -m . | tail -n 1)
		fallocate -l $((free - 20))M "$(find . -ignore_readdir_race -name unused-layer)"`, n2.disk))
	d.waitForHealth(t, "n1", symptom)
	n2.run(t, "api '/v1/kv/carts/alice?timeout=30s'")
	n2.run(t, d.outages.section(t, "A disk is full"))
	d.checkRecovered(t)
}

func (d *drill) emptyVolume(t *testing.T, name string) {
	d.nodes[name].run(t, d.outages.block(t, "A host is lost", 0))
}

func (d *drill) waitForReplacement(t *testing.T, name string) {
	d.nodes[name].run(t, d.outages.block(t, "A host is lost", 1))
	d.checkRecovered(t)
}

// twoVolumesLost destroys the data of n2, and lets the caller do so for n3.
func (d *drill) twoVolumesLost(t *testing.T, loseN3, startEmptyN3 func()) {
	printDetail(t, "Two volumes are lost")
	n1 := d.nodes["n1"]

	// The preview announces the loss of what the survivor has missed. After the repair, that can only
	// be later writes. And once n3 is gone, every quorum includes the survivor.
	repaired := time.Now()
	require.Contains(t, n1.run(t, "api '/v1/repair?node=n1' -X POST"), `"ok":true`)
	loseN3()
	d.writes.allowLoss(repaired, time.Now())
	d.writes.waitForMore(t)
	d.nodes["n2"].kill(t)

	d.emptyVolume(t, "n2")
	startEmptyN3()
	d.waitForHealth(t, "n1", "Unavailable: .*POST /v1/cluster/ring.*rebuild")
	preview := n1.run(t, d.outages.block(t, "Two volumes are lost", 0))
	require.Regexp(t, `(?s)only n2 and n3 are lost.*"\ntrue$`, preview)
	n1.run(t, d.outages.block(t, "Two volumes are lost", 1))
	d.checkRecovered(t)
}

func (d *drill) passwordLost(t *testing.T) {
	printDetail(t, "The admin password is lost")
	const file = ".secrets/nodes/admin-password"
	n1 := d.nodes["n1"]
	old := n1.run(t, "cat "+file+"; rm "+file)
	require.Contains(t, n1.run(t, "! api /v1/whoami"), "unauthenticated")
	n1.kill(t) // it cannot start without the file
	require.Contains(t, n1.run(t, d.outages.section(t, "The admin password is lost")), `"name":"admin"`)
	require.Contains(t, n1.run(t, "! api /v1/whoami -u admin:"+old), "unauthenticated")
	password := n1.run(t, "cat "+file)
	for _, n := range d.nodes {
		n.run(t, "echo "+password+" > "+file)
	}
	d.checkRecovered(t)
}

// everythingLost makes a backup, and restores it after replaceHosts has formed an empty cluster.
func (d *drill) everythingLost(t *testing.T, replaceHosts func()) {
	printDetail(t, "Everything is lost")
	backedUp := time.Now()
	require.Contains(t, d.nodes["n1"].run(t, "api '/v1/backups?wait=2m' -X POST"), `"state":"succeeded"`)
	replaceHosts()
	d.writes.allowLoss(backedUp, time.Now())
	d.outages.follow(t, "Restore the whole cluster", d.nodes["n1"].run)
	d.checkRecovered(t)
}

// waitForHealth waits until the page's health check, on the host of a node, matches a pattern.
func (d *drill) waitForHealth(t *testing.T, name, pattern string) {
	t.Helper()
	d.nodes[name].waitForOutput(t, d.outages.section(t, "Find out what is broken"), pattern)
}

func (d *drill) waitUntilHealthy(t *testing.T) {
	t.Helper()
	for _, name := range founders {
		d.waitForHealth(t, name, `"Healthy: 3 of 3 .*\s*"warnings": \[\]`)
	}
}

// checkRecovered checks that the cluster becomes healthy, accepts writes, and has the earlier ones.
func (d *drill) checkRecovered(t *testing.T) {
	t.Helper()
	d.waitUntilHealthy(t)
	d.writes.waitForMore(t)
	keys := d.writes.mustSurvive()
	d.shop.checkOrders(t, keys)
	printDetail(t, fmt.Sprintf("healthy, with all of %d writes", len(keys)))
}

// startWriters starts a client for each address, which writes at quorum and never retries. The
// first address must lead to n1.
func (d *drill) startWriters(t *testing.T, addresses ...string) {
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(d.nodes["n1"].run(t, "cat .secrets/ca.pem"))))
	transport := &http.Transport{
		DialContext: func(_ context.Context, network, address string) (net.Conn, error) {
			conn, err := d.site.dial(t.Context(), network, address)
			if err == nil {
				// The end of the test must not wait for a response from a host that is off.
				context.AfterFunc(t.Context(), func() { conn.Close() })
			}
			return conn, err
		},
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
	}
	password := d.nodes["n1"].run(t, "cat .secrets/checkout-password")
	client := &http.Client{Transport: transport, Timeout: time.Minute}
	d.shop = &shop{client: client, url: "https://" + addresses[0], password: password}

	var writers sync.WaitGroup
	t.Cleanup(writers.Wait)
	for i, address := range addresses {
		writer := &shop{client: client, url: "https://" + address, password: password}
		writers.Go(func() {
			pace := time.Tick(200 * time.Millisecond)
			for number := i; t.Context().Err() == nil; number += len(addresses) {
				w := write{key: fmt.Sprint(number), address: address, began: time.Now()}
				_, w.err = writer.send(http.MethodPut, "/v1/kv/orders/"+w.key+"?timeout=30s", w.key)
				w.ended = time.Now()
				d.writes.add(w)
				<-pace
			}
		})
	}
}

// member is a node: a Compose service on a host.
type member struct {
	*host
	drill   *drill
	service string
}

// inShell returns a script that runs commands in the shell that the runbook assumes.
func (n *member) inShell(commands string) string {
	return fmt.Sprintf("cd %s; service=%s\n%s%s", n.drill.directory, n.service, n.drill.login, commands)
}

// run runs commands that must succeed, and returns their standard output.
func (n *member) run(t *testing.T, commands string) string {
	t.Helper()
	out, err := n.try(n.inShell(commands))
	if err != nil {
		t.Fatalf("on %s: %v\n%s\n%s", n.address(), errors.Unwrap(err), commands, out)
	}
	return out
}

func (n *member) waitForOutput(t *testing.T, commands, pattern string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	poll.Until(t, n.address()+" to print "+pattern, 2*time.Minute, 500*time.Millisecond, func() error {
		out, err := n.try(n.inShell(commands))
		return poll.Expect(err == nil && wanted.MatchString(out), "got %s (error: %v)", out, errors.Unwrap(err))
	})
}

func (n *member) addSettings(t *testing.T, settings ...string) {
	n.run(t, `printf '%s\n' `+strings.Join(settings, " ")+" >> .env")
}

// kill ends the node with SIGKILL. Docker does not restart it.
func (n *member) kill(t *testing.T) {
	n.run(t, `docker kill "rondo-$service-1"`)
}

// write is one request of a writer.
type write struct {
	key, address string
	began, ended time.Time
	err          error
}

// period is a span of time, including its ends.
type period struct{ from, to time.Time }

// writeLog records the writes of all writers. It is safe for concurrent use.
type writeLog struct {
	mu     sync.Mutex
	writes []write
	atRisk []period // the writes that overlap these may be lost
}

func (l *writeLog) add(w write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes = append(l.writes, w)
}

func (l *writeLog) allowLoss(from, to time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.atRisk = append(l.atRisk, period{from, to})
}

// mustSurvive returns the keys of the acknowledged writes whose loss is not allowed.
func (l *writeLog) mustSurvive() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var keys []string
	for _, w := range l.writes {
		overlaps := func(p period) bool { return !w.ended.Before(p.from) && !w.began.After(p.to) }
		if w.err == nil && !slices.ContainsFunc(l.atRisk, overlaps) {
			keys = append(keys, w.key)
		}
	}
	return keys
}

// failuresSince returns the errors of the writes to an address that began after a time.
func (l *writeLog) failuresSince(since time.Time, address string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var failures []error
	for _, w := range l.writes {
		if w.address == address && w.began.After(since) {
			failures = append(failures, w.err)
		}
	}
	return errors.Join(failures...)
}

// waitForMore waits until more writes are acknowledged than can be in flight.
func (l *writeLog) waitForMore(t *testing.T) {
	t.Helper()
	want := len(l.mustSurvive()) + 10
	poll.Until(t, "writes at quorum to succeed", 3*time.Minute, 100*time.Millisecond, func() error {
		got := len(l.mustSurvive())
		return poll.Expect(got >= want, "got %d writes, want %d", got, want)
	})
}

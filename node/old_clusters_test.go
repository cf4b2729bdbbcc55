package node

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/internal/test/race"
)

// oldCluster is the content of reads.json: what the processes of an earlier commit have served.
//
// The clusters of formats 1 and 2 were secured and read-only, and were adding n4 under a transfer limit. n3 was
// dead and had missed writes, for which the others held hints of both kinds. Only n1 stopped cleanly.
type oldCluster struct {
	Time    time.Time // when it stopped
	Nodes   []string
	Cluster oldReads
	Backup  oldReads // when the last backup was made

	// A single node lacks these.
	Secret         string
	Password       string // of alice
	IdempotencyKey string // of the last addition to regs/counter
	Revision       string // of regs/counter, as an ETag

	dir string
}

type oldReads struct {
	Values   map[string]string // by key: the start of the value's SHA-256, or the status 404
	Listings map[string]string // the sorted keys
}

func TestOldClustersServeWhatTheyServed(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	startSignalHandling()
	for _, dir := range golden.DirectoriesWith(t, "reads.json") {
		old := &oldCluster{dir: dir}
		require.NoError(t, json.Unmarshal(golden.ReadFile(t, filepath.Join(dir, "reads.json")), old))
		for name, check := range map[string]func(*apiTest){"directories": old.checkDirectories, "backups": old.checkBackups} {
			t.Run(filepath.Base(dir)+"-"+name, func(t *testing.T) {
				t.Parallel()
				simulatedAPI(t, func(a *apiTest) {
					time.Sleep(time.Until(old.Time) + 10*time.Second)
					a.s.began = time.Now()
					check(a)
				})
			})
		}
	}
}

func (old *oldCluster) start(a *apiTest) {
	s := a.s
	s.realFiles = true
	s.configureNode = func(c *Config) { c.Cluster = "rondo" }
	if old.Secret != "" {
		s.secretFile = filepath.Join(s.dir, "secret")
		require.NoError(a.t, os.WriteFile(s.secretFile, []byte(old.Secret), 0o600))
	}
	dirs := golden.Extract(a.t, filepath.Join(old.dir, "cluster.zip"))
	for _, name := range old.Nodes {
		removeFromIdentity(a.t, filepath.Join(dirs, name), "inode", "born")
		s.add().dir = filepath.Join(dirs, name)
	}
	s.founders = old.Nodes
	s.applyLinkFaults()
	for _, h := range s.hosts {
		require.NoError(a.t, s.open(h))
	}
	a.want("reconnected", "within a minute")
	if err := s.awaitReady(time.Minute); err != nil {
		a.t.Fatalf("%v\n%s", err, s.log.tail(50))
	}
}

func (old *oldCluster) checkDirectories(a *apiTest) {
	t := a.t
	a.do("set collection=off")
	old.start(a)
	a.do("wait 2s") // for the indexes
	if len(old.Nodes) == 1 {
		a.wantOldReads("n1", old.Cluster)
		return
	}

	a.wantBodyWith("cluster/ring", `"limit_bytes_per_s":1024`)
	a.wantBodyWith("cluster", `"last_backup":"2027-`)
	assert.Contains(t, a.call("n3", http.MethodPut, "kv/plain/new", "1").Detail, "an upgrade", "the cluster is read-only")
	a.ok("n1", http.MethodDelete, "cluster/read-only", "")
	a.want("delivered", "within a minute")
	a.want("settled", "ring of n1 n2 n3 n4")
	a.want("digests", "within a minute")
	for _, node := range old.Nodes {
		a.wantOldReads(node, old.Cluster)
	}
	a.wantOldSettings()
	a.wantFields(a.ok("n3", http.MethodGet, "whoami", "", "Authorization", "Bearer "+old.Password), `{"name":"alice","grants":["read plain/a/","write docs"]}`)

	// New backups go on in the old location.
	location := old.extractBackups(t)
	a.rondo(shell.ExitOK, "backed up", "backup", location)
	target := a.target()
	target.rondo(shell.ExitOK, "restored", "restore", location, "--skip-users") // it has another secret
	target.do("wait 2s")
	target.wantOldReads("n1", old.Cluster)

	const addOne = `{"n":{"$add":1}}`
	assert.True(t, a.ok("n2", http.MethodPatch, "kv/regs/counter", addOne, "Idempotency-Key", old.IdempotencyKey).Replayed)
	a.ok("n2", http.MethodPatch, "kv/regs/counter", addOne, "If-Match", old.Revision)
	a.wantValue("n3", "kv/regs/counter", `{"n":4}`)
	a.ok("n2", http.MethodPut, "kv/regs/a/3", "1", "If-None-Match", "*")
	for key, want := range map[string]string{
		"counter":   `{"in":{"n":-19},"n":23}`,
		"reset":     `{"in":{"n":0},"n":111}`,
		"removed":   `{"in":{"n":-13},"n":8}`,
		"recreated": `{"in":{"n":-5},"n":9}`,
		"expired":   `{"n":4}`,
	} {
		for _, node := range old.Nodes {
			a.ok(node, http.MethodPatch, "kv/docs/"+key, addOne)
		}
		a.wantValue("n3", "kv/docs/"+key, want)
	}
}

func (old *oldCluster) extractBackups(t *testing.T) string {
	return filepath.Join(golden.Extract(t, filepath.Join(old.dir, "backups.zip")), "plain")
}

func (old *oldCluster) checkBackups(a *apiTest) {
	location := old.extractBackups(a.t)
	a.do("cluster 1")
	a.rondo(shell.ExitOK, "no damage found", "backup", "verify", location)
	a.rondo(shell.ExitOK, "restored", "restore", location)
	a.do("wait 2s") // for the indexes
	a.wantOldReads("n1", old.Backup)
	if len(old.Nodes) > 1 {
		a.wantOldSettings()
	}
}

func (a *apiTest) wantOldReads(node string, want oldReads) {
	got := oldReads{Values: map[string]string{}, Listings: map[string]string{}}
	for key := range want.Values {
		response := a.call(node, http.MethodGet, "kv/"+key+"?raw=true", "")
		got.Values[key] = strconv.Itoa(response.Status)
		if response.Status == http.StatusOK {
			got.Values[key] = fmt.Sprintf("%.8x", sha256.Sum256([]byte(response.Body)))
		}
	}
	for listing := range want.Listings {
		keys := a.keysFrom(node, "kv/"+listing, "")
		slices.Sort(keys)
		got.Listings[listing] = strings.Join(keys, " ")
	}
	assert.Equal(a.t, want, got, "through %s", node)
}

// wantOldSettings checks the buckets, siblings and expiry times of the clusters of formats 1 and 2.
func (a *apiTest) wantOldSettings() {
	for bucket, settings := range map[string]string{
		"lww":    `{"resolve":"lww","ttl":"87600h","r":1,"w":"all","dw":0}`,
		"docs":   `{"resolve":"merge","index":["city"]}`,
		"regs":   `{"consistency":"linearizable"}`,
		"groups": `{"group":"/"}`,
		"single": `{"n":2,"sloppy":true}`,
		"unused": `{"n":1}`,
		"reset":  `{"sloppy":false}`,
	} {
		a.wantFields(a.ok("n1", http.MethodGet, "buckets/"+bucket, ""), settings)
	}
	a.wantVersions("n1", "plain/siblings", `application/json "other" | application/json "base"`)
	for _, key := range []string{"plain/ttl", "docs/ttl", "regs/ttl"} {
		assert.Contains(a.t, a.versionsOf("n1", key), "until 2037-01-02", key)
	}
}

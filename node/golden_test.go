package node

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// This build must serve the data directories, and restore the backups, of every release. All of it
// happens in virtual time, which begins in the year 2000, so nothing in the files ever expires.
//
// The expectations in this file hold for all releases. Those for a new feature must be skipped for the
// releases that lack it.
func TestGoldenCluster(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	startSignalHandling()
	output := golden.Output(t)
	if !t.Run("write", func(t *testing.T) { simulatedAPI(t, func(a *apiTest) { writeGoldenCluster(a, output) }) }) {
		return
	}
	for _, release := range append(golden.DirectoriesWith(t, "cluster.json"), output) {
		name := filepath.Base(release)
		t.Run(name+"-directories", func(t *testing.T) { withGoldenFacts(t, release, checkGoldenDirectories) })
		t.Run(name+"-backups", func(t *testing.T) { withGoldenFacts(t, release, checkGoldenBackups) })
	}
}

// goldenFacts is the content of cluster.json: everything that was random or computed when the files were
// written.
type goldenFacts struct {
	Time        time.Time // when the cluster stopped
	FirstBackup string    // a value for --at that selects the first backups

	Secret        string // the content of the secret file
	CA            string // in PEM
	AdminPassword string
	Password      string // of alice
	OldPassword   string // of alice; still valid

	SiblingContext string            // covers only the first sibling of plain/siblings
	ETag           string            // of plain/json
	IdempotencyKey string            // of the last addition to registers/counter
	Revision       string            // of registers/counter, as an ETag
	Cursors        map[string]string // after the first key of each listing in goldenSecondPages

	Placement   map[string]string // by key: token, partition and preference list
	MerkleRoots map[string]string // by node, partition and n

	// The oldest files lack these.
	HasTransaction   bool   // it is committed, and still has locks on registers/from and registers/to
	HasInheritedKeys bool   // the third backups inherit keys from the second
	HasKeptBackup    bool   // the first backups are kept until goldenKeepUntil
	HasRedo          bool   // the backup in "redo" has the key b/k only in a redo range, which also deletes a/k
	HasLargeValue    bool   // large/k has goldenLargeValue, and is in no backup
	ResumeToken      string // of the bucket b, from before a key has expired

	// Past has the value of past/k at each time, as apiResponse.value returns it.
	Past map[string]string

	dir string // of the release
}

const (
	goldenFillerKeys = 40
	goldenHintedKeys = 8
	goldenKeepUntil  = "2009-01-01T00:00:00Z"

	// goldenItem has every type of DynamoDB. It expires in 2009.
	goldenItem = `{"pk":{"S":"p"},"sk":{"N":"-2.5"},"tag":{"B":"AP8="},"until":{"N":"1230768000"},"yes":{"BOOL":true},"null":{"NULL":true},
		"list":{"L":[{"S":"x"},{"M":{"n":{"N":"1"}}}]},"strings":{"SS":["a","b"]},"numbers":{"NS":["1","2"]},"blobs":{"BS":["AQ=="]}}`
)

var (
	goldenNodes      = []string{"n1", "n2", "n3", "n4"}
	goldenLargeValue = `"` + strings.Repeat("0123456789", 20_000) + `"` // takes two parts
	goldenExports    = []string{"plain", "registers"}
)

var goldenBuckets = map[string]string{
	"lww":       `{"resolve":"lww","ttl":"87600h","sloppy":true,"r":1,"w":"all","dw":1}`,
	"wide":      `{"n":4}`,
	"documents": `{"resolve":"merge"}`,
	"registers": `{"consistency":"linearizable"}`,
	"groups":    `{"group":"/"}`,
	"people":    `{"index":["address.city,age","admin"]}`,
}

// goldenValues has the versions of each key in the form of apiTest.versionsOf.
var goldenValues = map[string]string{
	"plain/json":       `application/json {"b": 1.50, "a": [12345678901234567890]}`,
	"plain/text":       "text/plain; charset=utf-8 grüße",
	"plain/binary":     "image/png \x00\xff\x01",
	"plain/empty":      "application/octet-stream ",
	"plain/%FF%00/key": "application/json 1",
	"plain/changed":    `application/json "after"`,
	"plain/ttl":        "application/json 1 until 2009-12-29",
	"plain/siblings":   `application/json "second" until 2009-12-29 | application/json "first"`,
	"plain/deleted":    "404 key_not_found",
	"plain/collected":  "404 key_not_found",
	"plain/expired":    "404 key_not_found",

	"lww/k":              `application/json "wins" until 2009-12-29`,
	"wide/k":             "application/json 1",
	"documents/k":        `application/json {"list":[1,2],"name":"tea","nested":{"kept":true},"visits":5}`,
	"registers/counter":  `application/json {"n":2}`,
	"registers/lease":    `application/json "holder" until 2009-12-29`,
	"registers/released": "404 key_not_found",
	"groups/room/1":      "application/json 1",
	"groups/room/2":      "application/json 1",
	"groups/room/3":      "application/json 1",
	"groups/other/1":     "application/json 1",
	"people/ada":         `application/json {"address":{"city":"London"},"age":36,"admin":true}`,
	"people/bob":         `application/json {"address":{"city":"Paris"},"age":-1.5,"admin":false}`,
	"people/eve":         `application/json {"address":{"city":"Paris"},"age":8}`,
	"dropped/old":        "404 key_not_found",
	"dropped/new":        "application/json 2",
}

// goldenListings has the keys that each listing returns.
var goldenListings = map[string]string{
	"kv/dropped?":                                 "new",
	"kv/groups?prefix=room/":                      "room/1 room/2 room/3",
	"kv/people?by=address.city,age":               "ada bob eve",
	"kv/people?by=address.city,age&is=Paris&to=0": "bob",
	"kv/people?by=admin&is=true":                  "ada",
	"kv/people?by=admin&is=false":                 "bob",
}

// goldenSecondPages has the number of keys that follow the first one in each listing.
var goldenSecondPages = map[string]int{
	"kv/filler?prefix=k":                  goldenFillerKeys - 1,
	"kv/groups?prefix=room/&reverse=true": 2,
	"kv/people?by=address.city,age":       2,
}

// withGoldenFacts runs a check in a simulation whose clock is a minute past the end of a release's cluster.
func withGoldenFacts(t *testing.T, release string, check func(*apiTest, *goldenFacts)) {
	t.Parallel()
	facts := &goldenFacts{dir: release}
	require.NoError(t, json.Unmarshal(golden.ReadFile(t, filepath.Join(release, "cluster.json")), facts))
	simulatedAPI(t, func(a *apiTest) {
		time.Sleep(time.Until(facts.Time) + time.Minute)
		check(a, facts)
	})
}

func checkGoldenDirectories(a *apiTest, facts *goldenFacts) {
	t := a.t
	archive := filepath.Join(facts.dir, "cluster.zip")
	if got := merkleRootsOf(t, archive); !reflect.DeepEqual(got, facts.MerkleRoots) {
		t.Errorf("the Merkle roots are %v, want %v", got, facts.MerkleRoots)
	}

	// Without anti-entropy, only the stored hints can bring n4 up to date.
	a.do("set exchange=off collection=off")
	a.startGoldenCluster(archive, facts)
	isJoiner := func(m ring.Member) bool { return m.Name == "n4" && m.Zone == "b" && m.Weight == 2 }
	members := a.s.newestRing().Members()
	assert.Len(t, members, len(goldenNodes))
	assert.True(t, slices.ContainsFunc(members, isJoiner), "n4 is missing or has changed: %+v", members)
	a.want("delivered", "within a minute")
	a.want("digests", "within a minute")
	if got := a.placementOfGoldenKeys(); !reflect.DeepEqual(got, facts.Placement) {
		t.Errorf("the keys are placed at %v, want %v", got, facts.Placement)
	}

	a.wantGoldenContents("n4")
	a.wantGoldenPast("n4", facts)
	a.wantGoldenUser(facts.Password)
	a.wantGoldenUser(facts.OldPassword)
	a.wantAdminOverTLS(facts)
	a.wantBodyWith("kv/plain/deleted", `"reason":"deleted"`)
	a.wantBodyWith("kv/plain/collected", `"reason":"never_written"`)
	a.wantBodyWith("cluster", `"last_backup":"2000-01-01T`)
	a.wantBodyWith("events", `"kind":"ring_changed"`)
	a.wantGoldenClientState(facts)
	if facts.ResumeToken != "" {
		consumer := feedConsumer{a: a, token: facts.ResumeToken}
		assert.Equal(t, map[string]int{"expired": 0}, consumer.poll("n2").values)
	}
	if facts.HasLargeValue {
		a.wantValue("n4", "kv/large/k?r=all", goldenLargeValue)
	}
	if facts.HasTransaction {
		a.wantValue("n2", "kv/registers/from", "1")
		a.wantValue("n3", "kv/registers/to", "2")
	}

	// The cluster goes on: new writes build on the old ones, and the ring and the backups can change.
	a.ok("n2", http.MethodPatch, "kv/documents/k", `{"visits":{"$add":10}}`)
	a.wantVersions("n3", "documents/k", `application/json {"list":[1,2],"name":"tea","nested":{"kept":true},"visits":15}`)
	a.ok("n2", http.MethodPut, "kv/people/ada", `{"admin":false}`)
	a.wantKeys("n3", "kv/people?by=admin&is=false", "ada bob")
	a.ok("n2", http.MethodPut, "kv/plain/collected?w=all", "2")
	a.wantVersions("n3", "plain/collected", "application/json 2")
	a.ok("n2", http.MethodPost, "txn", `[{"bucket":"registers","patch":"counter","value":{"n":{"$add":1}}},{"bucket":"registers","delete":"lease"}]`)
	a.wantVersions("n3", "registers/counter", `application/json {"n":4}`)
	a.createBucket("new", mergeSettings)

	backups := golden.Extract(t, filepath.Join(facts.dir, "backups.zip"))
	plain := filepath.Join(backups, "plain")
	a.rondo(shell.ExitOK, "backed up", "backup", plain)
	a.rondo(shell.ExitOK, "no damage found", "backup", "verify", plain)

	encrypted := filepath.Join(backups, "encrypted")
	keyFile := filepath.Join(backups, "key.txt")
	identities, err := backup.ReadIdentities(keyFile)
	require.NoError(t, err)
	publicKey := identities[0].(*age.X25519Identity).Recipient().String()
	a.rondo(shell.ExitOK, "backed up", "backup", encrypted, "--encrypt-to", publicKey)
	a.rondo(shell.ExitOK, "no damage found", "backup", "verify", encrypted, "--identity", keyFile)
}

// startGoldenCluster starts the nodes of an archive, and waits until they are ready.
func (a *apiTest) startGoldenCluster(archive string, facts *goldenFacts) {
	s := a.s
	s.realFiles = true
	s.secretFile = filepath.Join(s.dir, "secret")
	require.NoError(a.t, os.WriteFile(s.secretFile, []byte(facts.Secret), 0o600))
	dirs := extractDataDirectories(a.t, archive)
	for _, name := range goldenNodes {
		s.add().dir = filepath.Join(dirs, name)
	}
	s.founders = nodeNames(len(s.hosts))
	s.applyLinkFaults()
	for _, h := range s.hosts {
		require.NoError(a.t, s.open(h))
	}
	a.want("reconnected", "within a minute")
	if err := s.awaitReady(time.Minute); err != nil {
		a.t.Fatalf("%v\n%s", err, s.log.tail(50))
	}
}

// extractDataDirectories extracts cluster.zip. It removes the inode and birth time from each node.json,
// or the nodes would notice that they run on copies, and distrust their data.
func extractDataDirectories(t *testing.T, archive string) string {
	dirs := golden.Extract(t, archive)
	for _, node := range goldenNodes {
		removeFromIdentity(t, filepath.Join(dirs, node), "inode", "born")
	}
	return dirs
}

// removeFromIdentity removes fields from the node.json of a stopped node.
func removeFromIdentity(t *testing.T, dir string, fields ...string) {
	path := filepath.Join(dir, identityFile)
	var identity map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(golden.ReadFile(t, path), &identity))
	for _, field := range fields {
		delete(identity, field)
	}
	content, err := json.Marshal(identity)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, content, 0o600))
}

// merkleRootsOf opens the stores in an archive, checks that they find nothing to repair, and returns the
// roots of their Merkle trees. Nodes of two releases must compute the same ones.
func merkleRootsOf(t *testing.T, archive string) map[string]string {
	roots := map[string]string{}
	dirs := extractDataDirectories(t, archive)
	var nodesWithHints []string
	for _, node := range goldenNodes {
		store, err := storage.Open(storage.Config{
			Dir:         filepath.Join(dirs, node),
			CacheBytes:  minCache,
			WriteBuffer: 64 << 10,
			Buckets:     &storeBuckets{}, // the replica counts stay as stored
		})
		require.NoError(t, err, "open %s", node)
		synctest.Wait()
		for _, group := range store.Trees().Groups() {
			roots[fmt.Sprintf("%s %d %d", node, group.Partition, group.N)] = fmt.Sprintf("%016x", store.Trees().Root(group))
			result, err := store.Trees().Scrub(group.Partition, func(int) error { return nil })
			assert.NoError(t, err, "scrub partition %d of %s", group.Partition, node)
			assert.Zero(t, result.Corrupt, "scrub partition %d of %s", group.Partition, node)
			assert.Zero(t, result.WrongLeaves, "scrub partition %d of %s", group.Partition, node)
		}
		stats := store.Stats()
		assert.Equal(t, node != "n4", stats.UncleanStart, "%s: unclean start", node)
		assert.False(t, stats.SkippedRecords, "%s: skipped records", node)
		assert.Zero(t, stats.RecoveringGroups, "%s: recovering groups", node)
		if hints, _ := store.Hints().HintStats(); len(hints) > 0 {
			nodesWithHints = append(nodesWithHints, node)
		}
		require.NoError(t, store.Close())
	}
	// Which nodes hold the hints for n4 depends on the placement, and thus on the random node IDs.
	assert.NotEmpty(t, nodesWithHints)
	assert.NotContains(t, nodesWithHints, "n4")
	return roots
}

func (a *apiTest) placementOfGoldenKeys() map[string]string {
	placement := map[string]string{}
	for _, key := range []string{"plain/json", "plain/%FF%00/key", "wide/k", "groups/room/1", "groups/room/2", "dropped/new"} {
		var explanation api.Explanation
		a.decode(a.ok("n1", http.MethodGet, "explain/"+key, ""), &explanation)
		placement[key] = fmt.Sprint(explanation.Token, " ", explanation.Partition, " ", explanation.Preference)
	}
	return placement
}

// wantGoldenContents checks all settings, keys, indexes and items through one node.
func (a *apiTest) wantGoldenContents(node string) {
	for bucket, settings := range goldenBuckets {
		a.wantFields(a.ok(node, http.MethodGet, "buckets/"+bucket, ""), settings)
	}
	for key, want := range goldenValues {
		a.wantVersions(node, key, want)
	}
	for i := range goldenFillerKeys {
		a.wantValue(node, fmt.Sprint("kv/filler/k", i), strconv.Itoa(i*i))
	}
	for i := range goldenHintedKeys {
		a.wantValue(node, fmt.Sprint("kv/hinted/k", i), "1")
	}
	for listing, want := range goldenListings {
		a.wantKeys(node, listing, want)
	}

	const key = `{"pk":{"S":"p"},"sk":{"N":"-2.5"}}`
	a.wantFields(a.onTableOK(node, "GetItem", `"Key":`+key), `{"Item":`+goldenItem+`}`)
	a.wantFields(a.onTableOK(node, "Query", `"KeyConditionExpression":"pk = :p","ExpressionAttributeValues":{":p":{"S":"p"}},"ProjectionExpression":"sk"`),
		`{"Items":[{"sk":{"N":"-2.5"}},{"sk":{"N":"10"}}]}`)
	a.wantFields(a.onTableOK(node, "Query", `"IndexName":"by-tag","KeyConditionExpression":"tag = :t","ExpressionAttributeValues":{":t":{"B":"AP8="}}`),
		`{"Items":[{"pk":{"S":"p"},"sk":{"N":"-2.5"},"tag":{"B":"AP8="}}]}`)
	a.wantFields(a.onTableOK(node, "DescribeTimeToLive", ""), `{"TimeToLiveDescription":{"TimeToLiveStatus":"ENABLED","AttributeName":"until"}}`)
}

func (a *apiTest) wantGoldenPast(node string, facts *goldenFacts) {
	if facts.Past == nil {
		return
	}
	for at, want := range facts.Past {
		a.wantValue(node, "kv/past/k?at="+at, want)
	}
	assert.Equal(a.t, []string{"deleted", "1"}, a.timeline(node, "past/deleted", ""))
	assert.Empty(a.t, a.timeline(node, "past/erased", ""))
}

func (a *apiTest) wantGoldenUser(password string) {
	a.t.Helper()
	login := []string{"Authorization", "Bearer " + password}
	a.wantFields(a.ok("n1", http.MethodGet, "whoami", "", login...), `{"name":"alice","grants":["read plain/t","write documents"],"expires":"2009-01-01T00:00:00Z"}`)
	a.ok("n1", http.MethodGet, "kv/plain/text", "", login...)
	got := a.call("n1", http.MethodGet, "kv/plain/json", "", login...)
	assert.Equal(a.t, http.StatusForbidden, got.Status, "alice reads a key without a grant: %s", got.summary())
}

// wantAdminOverTLS connects with the CA certificate and the password that the release derived.
func (a *apiTest) wantAdminOverTLS(facts *goldenFacts) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(facts.CA))
	client := &http.Client{Transport: &http.Transport{
		DialContext:       a.s.dialFromClients,
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
	}}
	response, err := client.Get("https://admin:" + facts.AdminPassword + "@" + a.s.hosts[0].ip + ":7070/v1/whoami")
	require.NoError(a.t, err)
	defer response.Body.Close()
	var user api.User
	assert.NoError(a.t, json.NewDecoder(response.Body).Decode(&user), response.Status)
	assert.Equal(a.t, "admin", user.Name, response.Status)
}

// wantGoldenClientState uses the tokens that clients received from the release.
func (a *apiTest) wantGoldenClientState(facts *goldenFacts) {
	t := a.t
	for listing, want := range goldenSecondPages {
		if got := a.keysFrom("n2", listing, facts.Cursors[listing]); len(got) != want {
			t.Errorf("%s continues with %q, want %d keys", listing, got, want)
		}
	}
	if got := a.call("n2", http.MethodGet, "kv/plain/json", "", "If-None-Match", facts.ETag); got.Status != http.StatusNotModified {
		t.Errorf("a read with the old ETag returns %s, want status 304", got.summary())
	}
	a.ok("n2", http.MethodPut, "kv/plain/siblings", `"third"`, "Rondo-Context", facts.SiblingContext)
	a.wantVersions("n3", "plain/siblings", `application/json "third" | application/json "second" until 2009-12-29`)

	got := a.addToGoldenCounter(facts.IdempotencyKey)
	assert.True(t, got.Replayed, "the addition was applied again: %s", got.Body)
	assert.Equal(t, `{"n":2}`, got.value())
	a.ok("n2", http.MethodPut, "kv/registers/counter", `{"n":3}`, "If-Match", facts.Revision)
}

func (a *apiTest) addToGoldenCounter(idempotencyKey string) apiResponse {
	return a.ok("n1", http.MethodPatch, "kv/registers/counter?return=value", `{"n":{"$add":1}}`, "Idempotency-Key", idempotencyKey)
}

func checkGoldenBackups(a *apiTest, facts *goldenFacts) {
	t := a.t
	dir := golden.Extract(t, filepath.Join(facts.dir, "backups.zip"))
	plain := filepath.Join(dir, "plain")
	encrypted := filepath.Join(dir, "encrypted")
	assert.Contains(t, readManifest(t, plain, 2), `"changes"`, "the second backup must have a delta")
	if facts.HasInheritedKeys {
		assert.Contains(t, readManifest(t, plain, 3), `"removed"`)
		assert.Contains(t, readManifest(t, encrypted, 3), `"removed"`)
	}

	a.do("cluster 1")
	if facts.HasKeptBackup {
		a.rondo(shell.ExitOK, "kept until "+goldenKeepUntil, "backup", "list", plain)
		a.rondo(shell.ExitOK, "kept until "+goldenKeepUntil, "backup", "list", encrypted)
	}
	a.wantGoldenRestore(facts, plain)
	a.target().wantGoldenRestore(facts, encrypted, "--identity", filepath.Join(dir, "key.txt"))

	if facts.HasRedo {
		a.rondo(shell.ExitOK, "restored 1 key", "restore", filepath.Join(dir, "redo"))
		a.wantVersions("n1", "a/k", "404 key_not_found")
		a.wantVersions("n1", "b/k", "application/json 1")
	}

	a.createBucket("imported-registers", linearizableSettings)
	for _, bucket := range goldenExports {
		a.rondo(shell.ExitOK, "imported", "import", "imported-"+bucket, filepath.Join(dir, bucket+".jsonl"))
	}
	for key, want := range goldenValues {
		if bucket, _, _ := strings.Cut(key, "/"); slices.Contains(goldenExports, bucket) {
			a.wantVersions("n1", "imported-"+key, want)
		}
	}
}

// readManifest returns the text of the manifest at a position, from 1.
func readManifest(t *testing.T, location string, position int) string {
	t.Helper()
	manifests, err := filepath.Glob(filepath.Join(location, "backups", "*Z-*.json"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(manifests), position)
	return string(golden.ReadFile(t, manifests[position-1]))
}

// wantGoldenRestore restores the last backup of a location into an empty cluster, and one bucket of the
// first. source is the location and its flags.
func (a *apiTest) wantGoldenRestore(facts *goldenFacts, source ...string) {
	a.rondo(shell.ExitOK, "no damage found", append([]string{"backup", "verify"}, source...)...)
	restore := []string{"restore", "--users"}
	if facts.Secret != "" { // since format 4, it seals the users
		secretFile := filepath.Join(a.t.TempDir(), "secret")
		require.NoError(a.t, os.WriteFile(secretFile, []byte(facts.Secret), 0o600))
		restore = append(restore, "--old-secret-file", secretFile)
	}
	a.rondo(shell.ExitOK, "restored 1 user", append(restore, source...)...)
	a.do("wait 2s") // for the indexes
	a.wantGoldenContents("n1")
	a.wantGoldenPast("n1", facts)
	a.wantGoldenUser(facts.Password)

	a.rondo(shell.ExitOK, "restored", append([]string{"restore", "--at", facts.FirstBackup, "--bucket", "plain", "--as", "first"}, source...)...)
	a.wantVersions("n1", "first/changed", `application/json "before"`)
	a.wantVersions("n1", "first/deleted", "application/json 1")
}

// versionsOf describes the versions of a key, newest first: their types, bytes and days of expiry.
func (a *apiTest) versionsOf(node, key string) string {
	response := a.call(node, http.MethodGet, "kv/"+key, "")
	if response.Status != http.StatusOK {
		return response.summary()
	}
	var object struct{ Values []api.Value }
	a.decode(response, &object)
	var versions []string
	for _, value := range object.Values {
		version := value.ContentType + " " + string(value.Data)
		if !value.Expires.IsZero() {
			version += " until " + value.Expires.UTC().Format(time.DateOnly)
		}
		versions = append(versions, version)
	}
	return strings.Join(versions, " | ")
}

func (a *apiTest) wantVersions(node, key, want string) {
	a.t.Helper()
	if got := a.versionsOf(node, key); got != want {
		a.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

// keysFrom returns the keys of a listing from a cursor to its end. listing must have a query.
func (a *apiTest) keysFrom(node, listing, cursor string) (keys []string) {
	a.t.Helper()
	for {
		path := listing
		if cursor != "" {
			path += "&cursor=" + cursor
		}
		var page api.Page[api.Key]
		a.decode(a.ok(node, http.MethodGet, path, ""), &page)
		for _, key := range page.Keys {
			keys = append(keys, string(key))
		}
		if page.Cursor == "" {
			return keys
		}
		cursor = page.Cursor
	}
}

func (a *apiTest) wantKeys(node, listing, want string) {
	a.t.Helper()
	if got := strings.Join(a.keysFrom(node, listing, ""), " "); got != want {
		a.t.Errorf("%s returns %q, want %q", listing, got, want)
	}
}

// wantFields checks that a response has all fields of a JSON object. It may have others.
func (a *apiTest) wantFields(response apiResponse, want string) {
	a.t.Helper()
	var gotFields, wantFields map[string]any
	a.decode(response, &gotFields)
	a.decode(apiResponse{Body: want}, &wantFields)
	for name, value := range wantFields {
		if !reflect.DeepEqual(gotFields[name], value) {
			a.t.Errorf("%s is %v, want %v, in %s", name, gotFields[name], value, response.Body)
		}
	}
}

func (a *apiTest) wantBodyWith(path, want string) {
	a.t.Helper()
	if got := a.call("n1", http.MethodGet, path, ""); !strings.Contains(got.Body, want) {
		a.t.Errorf("%s lacks %s: %s", path, want, got.Body)
	}
}

func (a *apiTest) decode(response apiResponse, into any) {
	a.t.Helper()
	require.NoError(a.t, json.Unmarshal([]byte(response.Body), into), "decode %s", response.Body)
}

package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/storage/record"
)

// goldenWriter makes a cluster store every kind of data, and writes the golden files of this build.
type goldenWriter struct {
	*apiTest
	facts     goldenFacts
	backups   string // the directory that becomes backups.zip
	backupKey string // the public key of the encrypted backups

	txnMessages txnWiretap // of all nodes
}

// writeGoldenCluster writes cluster.zip, cluster.json and backups.zip into the directory output. In
// cluster.zip, n4 has shut down cleanly, and the others are as after kill -9: their latest writes,
// including hints for n4, are only in their journals.
func writeGoldenCluster(a *apiTest, output string) {
	t := a.t
	w := &goldenWriter{apiTest: a, backups: t.TempDir()}
	publicKey, keyFile := newBackupKey(t)
	w.backupKey = publicKey
	golden.WriteFile(t, filepath.Join(w.backups, "key.txt"), golden.ReadFile(t, keyFile))

	w.backUpDuringTransaction()

	a.s.realFiles = true
	a.s.adjustTxns = func(_ *simHost, c *txn.Config) { c.Registers = tappedRegisters{c.Registers, &w.txnMessages} }
	a.do("secret", "cluster 3 spare=1")
	w.writeSettings()
	w.writeEarlyKeys()
	a.do("start zone=b weight=2 n4", "wait 3s", "join n4")
	a.want("settled", "ring of n1 n2 n3 n4")
	a.want("collect", "within a minute")
	w.backUpTwice("read all keys: there is no previous backup", "--keep-until", goldenKeepUntil)
	w.facts.HasKeptBackup = true
	w.facts.FirstBackup = time.Now().Add(time.Second).UTC().Format(time.RFC3339)

	// A restart moves the journal into a table.
	a.do("set collection=off")
	for _, h := range a.s.hosts {
		a.s.drain(h)
		if h.name == "n2" {
			removeFromIdentity(t, h.dir, "stopped") // as after a crash, which leaves records of its own
		}
		require.NoError(t, a.s.reopen(h))
		a.want("reconnected", "within a minute")
	}
	w.writeLateKeys()
	w.writePast()
	a.want("digests", "within a minute")
	a.do("drain n4", "wait 10s")
	w.writeKeysWithoutN4()
	w.backUpTwice("read all keys: ")
	w.backUpOneChange()
	for _, bucket := range goldenExports {
		a.rondo(shell.ExitOK, "exported", "export", bucket, filepath.Join(w.backups, bucket+".jsonl"))
	}
	w.writeChangeLog()
	w.put("large/k", goldenLargeValue, "Content-Type", "application/json")
	w.facts.HasLargeValue = true
	w.recordClientState()
	w.commitWithoutReleasingLocks()

	a.do("wait 5s")
	synctest.Wait() // no node is writing, so a copy shows the files as kill -9 would leave them
	dirs := t.TempDir()
	for _, h := range a.s.hosts {
		require.NoError(t, os.CopyFS(filepath.Join(dirs, h.name), os.DirFS(h.dir)))
	}
	archive := filepath.Join(output, "cluster.zip")
	golden.Archive(t, archive, dirs)
	golden.Archive(t, filepath.Join(output, "backups.zip"), w.backups)
	checkRecordKinds(t, golden.Extract(t, archive))

	w.facts.Time = time.Now().UTC()
	w.facts.MerkleRoots = merkleRootsOf(t, archive)
	facts, err := json.MarshalIndent(w.facts, "", "  ")
	require.NoError(t, err)
	golden.WriteFile(t, filepath.Join(output, "cluster.json"), append(facts, '\n'))
}

func (w *goldenWriter) put(path, value string, header ...string) apiResponse {
	w.t.Helper()
	return w.ok("n1", http.MethodPut, "kv/"+path, value, header...)
}

func (w *goldenWriter) writeSettings() {
	for _, name := range slices.Sorted(maps.Keys(goldenBuckets)) {
		w.ok("n1", http.MethodPut, "buckets/"+name, goldenBuckets[name])
	}
	w.onTableOK("n1", "CreateTable", `"BillingMode":"PAY_PER_REQUEST","DeletionProtectionEnabled":true,
		"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],
		"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"N"},{"AttributeName":"tag","AttributeType":"B"}],
		"GlobalSecondaryIndexes":[{"IndexName":"by-tag","KeySchema":[{"AttributeName":"tag","KeyType":"HASH"}],"Projection":{"ProjectionType":"KEYS_ONLY"}}]`)
	w.onTableOK("n1", "UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"until"}`)

	password := func(method, path, body string) string {
		var user api.User
		w.decode(w.ok("n1", method, path, body), &user)
		return user.Password
	}
	w.facts.OldPassword = password(http.MethodPost, "users/alice", `{"grants":["read plain/t","write documents"],"expires":"2009-01-01T00:00:00Z"}`)
	w.facts.Password = password(http.MethodPut, "users/alice/password", `{"keep":"24h"}`)
	w.do("wait 2s")
}

// writeEarlyKeys writes what the first backups contain, and what ends up in tables.
func (w *goldenWriter) writeEarlyKeys() {
	w.put("plain/json", `{"b": 1.50, "a": [12345678901234567890]}`)
	w.put("plain/text", "grüße", "Content-Type", "text/plain; charset=utf-8")
	w.put("plain/binary", "\x00\xff\x01", "Content-Type", "image/png")
	w.put("plain/empty", "", "Content-Type", "application/octet-stream")
	w.put("plain/%FF%00/key", "1")
	w.put("plain/changed", `"before"`)
	w.put("plain/deleted", "1")
	w.put("plain/ttl?ttl=87600h", "1")
	w.put("plain/collected", "1")
	w.ok("n1", http.MethodDelete, "kv/plain/collected", "")
	w.facts.SiblingContext = w.put("plain/siblings", `"first"`, "Rondo-Context", "none").Context
	w.ok("n2", http.MethodPut, "kv/plain/siblings?ttl=87600h", `"second"`, "Rondo-Context", "none")
	for i := range goldenFillerKeys {
		w.put(fmt.Sprint("filler/k", i), strconv.Itoa(i*i))
	}

	w.put("lww/k", `"loses"`, "Rondo-Context", "none")
	w.ok("n2", http.MethodPut, "kv/lww/k", `"wins"`, "Rondo-Context", "none")
	w.put("wide/k", "1")

	w.put("documents/k", `{"name":"tea","nested":{"kept":true,"removed":1},"list":[1,2]}`)
	for _, node := range []string{"n1", "n2", "n3"} {
		w.ok(node, http.MethodPatch, "kv/documents/k", `{"visits":{"$add":2},"gone":{"$add":1}}`)
	}
	w.put("registers/counter", `{"n":1}`, "If-None-Match", "*")
	w.put("registers/lease?ttl=87600h", `"holder"`)

	for _, key := range []string{"room/3", "room/1", "room/2", "other/1"} {
		w.put("groups/"+key, "1")
	}
	w.put("people/ada", `{"address":{"city":"London"},"age":36,"admin":true}`)
	w.put("people/bob", `{"address":{"city":"Paris"},"age":-1.5,"admin":false}`)
	w.put("people/eve", `{"address":{"city":"London"},"age":7}`)

	w.onTableOK("n1", "PutItem", `"Item":`+goldenItem)
	w.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"p"},"sk":{"N":"10"}}`)
	w.put("dropped/old", "1")
}

// writeLateKeys writes to the journals of all nodes.
func (w *goldenWriter) writeLateKeys() {
	w.put("plain/changed", `"after"`)
	w.ok("n1", http.MethodDelete, "kv/plain/deleted", "")
	w.put("plain/expired?ttl=1s", "1")
	w.ok("n2", http.MethodPatch, "kv/documents/k", `{"visits":{"$add":-1},"gone":null,"nested":{"removed":null}}`)
	w.facts.IdempotencyKey = uuidAt(time.Now())
	w.facts.Revision = w.addToGoldenCounter(w.facts.IdempotencyKey).Header.Get("ETag")
	w.put("registers/released", "1")
	w.ok("n1", http.MethodDelete, "kv/registers/released", "")
	w.put("people/eve", `{"address":{"city":"Paris"},"age":8}`)
}

// writePast leaves a history with the longest window.
func (w *goldenWriter) writePast() {
	w.createBucket("past", `{"keep_history":"87600h"}`)
	w.facts.Past = map[string]string{markTime(): "404 key_not_found"}
	for _, value := range []string{"1", "2", "3"} {
		w.put("past/k", value)
		w.facts.Past[markTime()] = value
	}
	w.put("past/deleted", "1")
	w.put("past/erased", "1")
	w.do("wait 1s")
	w.ok("n1", http.MethodDelete, "kv/past/deleted", "")
	w.ok("n1", http.MethodDelete, "kv/past/erased?erase=true", "")
}

// writeKeysWithoutN4 leaves hints for n4, and leaves it with the keys of a dropped bucket.
func (w *goldenWriter) writeKeysWithoutN4() {
	for i := range goldenHintedKeys {
		w.put(fmt.Sprint("hinted/k", i), "1")
	}
	w.put("hinted/"+w.keyOf("hinted", "n4")+"?w=all&sloppy=true", "1")
	w.ok("n1", http.MethodDelete, "buckets/dropped?drop=true", "")
	w.put("dropped/new", "1")
	w.do("wait 10s") // until the replicas have purged the dropped keys
}

// backUpOneChange makes backups that inherit all other keys.
func (w *goldenWriter) backUpOneChange() {
	w.put("dropped/new", "2")
	w.backUpTwice("incremental: ")
	w.facts.HasInheritedKeys = true
}

// backUpDuringTransaction makes a backup of another cluster, in which a redo range moves a/k to b/k.
func (w *goldenWriter) backUpDuringTransaction() {
	b := &backupTest{apiTest: w.target(), location: newSimLocation()}
	b.createBucket("a", linearizableSettings)
	b.createBucket("b", linearizableSettings)
	b.put("a/k", "1")
	b.afterPages = []func(){func() {}, func() {
		b.ok("n1", http.MethodPost, "txn", `[{"bucket":"a","delete":"k"},{"bucket":"b","put":"k","value":1}]`)
	}}
	b.backUp()
	for name, content := range b.location.files {
		golden.WriteFile(w.t, filepath.Join(w.backups, "redo", name), content)
	}
	w.facts.HasRedo = true
}

// writeChangeLog leaves a token, and an expiry after it.
func (w *goldenWriter) writeChangeLog() {
	w.createBucket("b", keepChanges)
	w.facts.ResumeToken = newFeedConsumer(w.apiTest, "").token
	w.put("b/expired?ttl=1s", "1")
}

// commitWithoutReleasingLocks leaves a transaction whose writes are only in its slot.
func (w *goldenWriter) commitWithoutReleasingLocks() {
	w.txnMessages.lose("release", "read")
	response := w.call("n1", http.MethodPost, "txn?timeout=1s", `[{"bucket":"registers","put":"from","value":1},{"bucket":"registers","put":"to","value":2}]`)
	require.Equal(w.t, "200", response.summary())
	w.facts.HasTransaction = true
}

// backUpTwice makes a plain and an encrypted backup. Both must print wantOutput.
func (w *goldenWriter) backUpTwice(wantOutput string, flags ...string) {
	plain := []string{"backup", filepath.Join(w.backups, "plain"), "--users"}
	w.rondo(shell.ExitOK, wantOutput, append(plain, flags...)...)

	encrypted := []string{"backup", filepath.Join(w.backups, "encrypted"), "--users", "--encrypt-to", w.backupKey}
	w.rondo(shell.ExitOK, wantOutput, append(encrypted, flags...)...)
}

// recordClientState records what clients may still hold when the cluster is upgraded.
func (w *goldenWriter) recordClientState() {
	w.facts.Secret = string(golden.ReadFile(w.t, w.s.secretFile))
	secret := w.s.hosts[0].node.secret
	w.facts.AdminPassword = secret.AdminPassword()
	w.facts.CA = string(secret.CACertificates())
	w.facts.ETag = w.ok("n1", http.MethodGet, "kv/plain/json", "").Header.Get("ETag")
	w.facts.Placement = w.placementOfGoldenKeys()

	w.facts.Cursors = map[string]string{}
	for listing := range goldenSecondPages {
		var page api.Page[api.Key]
		w.decode(w.ok("n1", http.MethodGet, listing+"&limit=1", ""), &page)
		w.facts.Cursors[listing] = page.Cursor
	}
}

// recordsNotInCluster are the kinds of records that only faults or brief states leave. Package record
// has samples of their keys.
var recordsNotInCluster = []string{
	"MetaRecovering", // storage.TestOpensPinnedDirectory has one
	"MetaRegrouping",
	"SpaceFormerCallerMetadata", // the directories of earlier formats have it
	"MetaDivergent",
	"MetaLogGeneration",
	"MetaSiblingExpiries", // written only while somebody watches
	// Written only during a ring change that has lost a majority.
	"MetaWaiver",
}

// checkRecordKinds checks that the data directories have a record of every key space and every kind of
// metadata that package record declares, and both tables and journals.
func checkRecordKinds(t *testing.T, dirs string) {
	missing := recordPrefixes(t)
	for _, name := range recordsNotInCluster {
		delete(missing, name)
	}
	for _, node := range goldenNodes {
		dir := filepath.Join(dirs, node, "db")
		for _, pattern := range []string{"*.ldb", "*.log"} {
			files, err := filepath.Glob(filepath.Join(dir, pattern))
			require.NoError(t, err, "%s of %s", pattern, node)
			require.NotEmpty(t, files, "%s of %s", pattern, node)
			assert.NotEmpty(t, golden.ReadFile(t, files[0]), "%s of %s", pattern, node)
		}
		db, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		records := db.NewIterator(nil, nil)
		for records.Next() {
			maps.DeleteFunc(missing, func(_, prefix string) bool { return strings.HasPrefix(string(records.Key()), prefix) })
		}
		records.Release()
		require.NoError(t, errors.Join(records.Error(), db.Close()))
	}
	for name := range missing {
		t.Errorf("no data directory has a record of the kind record.%s: make writeGoldenCluster store one", name)
	}
}

// recordPrefixes returns how the keys of each kind of record begin, by the name of its constant.
func recordPrefixes(t *testing.T) map[string]string {
	prefixes := map[string]string{}
	for _, path := range []string{"../storage/record/keys.go", "../storage/record/metadata.go"} {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			constant, ok := node.(*ast.ValueSpec)
			if !ok || len(constant.Values) != 1 {
				continue
			}
			literal, ok := constant.Values[0].(*ast.BasicLit)
			if !ok {
				continue
			}
			text := strings.Trim(literal.Value, `"'`)
			switch name := constant.Names[0].Name; {
			case strings.HasPrefix(name, "Space"):
				prefixes[name] = text
			case strings.HasPrefix(name, "Meta"):
				prefixes[name] = string(record.MetadataKey(text))
			}
		}
	}
	require.NotEmpty(t, prefixes["SpaceData"], "found only these kinds of records")
	require.NotEmpty(t, prefixes["MetaPromise"], "found only these kinds of records")
	return prefixes
}

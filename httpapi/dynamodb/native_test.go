package dynamodb_test

import (
	"bufio"
	"encoding/base64"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

// rondo runs a command of the CLI, and returns its output and whether it succeeded.
func (c client) rondo(args ...string) (output string, ok bool) {
	env := func(name string) (string, bool) {
		if name == "RONDO_NODE" {
			return "http://" + c.cluster.nodes[c.node].HTTPAddr(), true
		}
		return "", false
	}
	var out logBuffer
	code := cli.Main(c.Context(), args, strings.NewReader(""), &out, &out, env)
	return out.String(), code == 0
}

func (c client) rondoOK(args ...string) string {
	c.Helper()
	output, ok := c.rondo(args...)
	if !ok {
		c.Fatalf("rondo %v: %s", args, output)
	}
	return output
}

func TestNativeAPIOnATable(t *testing.T) {
	c := newTable(t, simpleTable)
	stream, err := httpClient.Get("http://" + c.cluster.nodes[1].HTTPAddr() + "/v1/watch/" + c.table)
	require.NoError(t, err)
	defer stream.Body.Close()
	lines := bufio.NewScanner(stream.Body)
	lines.Scan() // the watch has begun

	c.ok("PutItem", `"Item":{"pk":{"S":"a"},"n":{"N":"1"}}`)
	for lines.Scan() && !strings.Contains(lines.Text(), `"value"`) {
		// The first replica can report the key before the write is committed, when it has no value yet.
	}
	wantContains(t, lines.Text(), `"key":"a/"`, `{"n":1,"pk":"a"}`)
	wantContains(t, c.rondoOK("export", c.table), `{"n":1,"pk":"a"}`)

	c.nativeOK(http.MethodPut, "/v1/kv/$T/a/", `{"pk":"a","n":2,"l":["x",1.50]}`)
	c.want("GetItem", keyA, `{"Item":{"pk":{"S":"a"},"n":{"N":"2"},"l":{"L":[{"S":"x"},{"N":"1.5"}]}}}`)
}

func TestNativeWritesMustLeaveItems(t *testing.T) {
	c := newTable(t, tableWith(attributes("pk:S", "g:S"), keySchema("pk"), `"GlobalSecondaryIndexes":[`+index("byG", "ALL", "g")+`]`))
	const refusal = "is a DynamoDB table"
	tooLarge := `{"pk":"a","s":"` + strings.Repeat("x", 400<<10) + `"}`
	for _, value := range []string{`{"pk":"other"}`, `{"age":3}`, `"text"`, "[1]", `{"pk":"a","n":1e999}`, tooLarge} {
		c.nativeFails(http.MethodPut, "/v1/kv/$T/a/", value, http.StatusBadRequest, refusal)
		wantContains(t, c.nativeOK(http.MethodPost, "/v1/kv/$T", `[{"put":"a/","value":`+value+`}]`), refusal)
		wantContains(t, c.nativeOK(http.MethodPost, "/v1/kv/$T", `[{"restore":"a/","values":[{"value":`+value+`}]}]`), refusal)
	}
	c.nativeFails(http.MethodPut, "/v1/kv/$T/a/", `{"pk":"a","g":1}`, http.StatusBadRequest, "byG")
	c.nativeFails(http.MethodPut, "/v1/kv/$T/a/?ttl=1h", `{"pk":"a"}`, http.StatusBadRequest, "omit ttl")
	c.nativeFails(http.MethodPatch, "/v1/kv/$T/a/", `{"pk":"a"}`, http.StatusBadRequest, "UpdateItem")
	c.withHeader("Content-Type", "text/plain").nativeFails(http.MethodPut, "/v1/kv/$T/a/", `{"pk":"a"}`, http.StatusBadRequest, "not JSON")
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/kv/$T", ""), `"keys":[]`)

	// An item may be older than an index that it violates.
	c.nativeOK(http.MethodPost, "/v1/kv/$T", `[{"restore":"a/","values":[{"value":{"pk":"a","g":1}}]}]`)
	c.want("GetItem", keyA, `{"Item":{"pk":{"S":"a"},"g":{"N":"1"}}}`)
}

func TestImportDerivesTheKeysOfItems(t *testing.T) {
	c := newTable(t, sortedTable)
	file := filepath.Join(t.TempDir(), "lines")
	require.NoError(t, os.WriteFile(file, []byte(`{"pk":"a/b","sk":3}`+"\n"+`{"pk":"no sort key"}`), 0o600))
	output, _ := c.rondo("import", c.table, file, "--key-field", "sk")
	wantContains(t, output, `use --key-field pk,`)
	output, _ = c.rondo("import", c.table, file, "--key-field", "pk")
	wantContains(t, output, "imported 1 record", "line 2")
	c.want("Scan", "", `{"Count":1,"ScannedCount":1,"Items":[{"pk":{"S":"a/b"},"sk":{"N":"3"}}]}`)
}

func TestCopiedTableIsANewTableWithoutTTL(t *testing.T) {
	c := newTable(t, simpleTable)
	c.ok("UpdateTimeToLive", enableTTL)
	c.ok("PutItem", `"Item":{"pk":{"S":"a"}}`)
	c.nativeFails(http.MethodPut, "/v1/buckets/u2", c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""), http.StatusBadRequest, "u2")

	copied := c.withNewName()
	wantContains(t, c.rondoOK("copy", c.table, copied.table), "TTL is disabled")
	copied.want("DescribeTimeToLive", "", `{"TimeToLiveDescription":{"TimeToLiveStatus":"DISABLED"}}`)
	id := decode[struct{ Table struct{ TableID string } }](t, c.ok("DescribeTable", "")).Table.TableID
	if description := copied.ok("DescribeTable", ""); strings.Contains(description, id) {
		t.Errorf("the copy is %s, want another ID than %q", description, id)
	}

	copied.ok("UpdateTimeToLive", enableTTL)
	wantContains(t, c.rondoOK("copy", c.table, copied.table), "has TTL enabled")
}

func TestBucketSettingsOfATable(t *testing.T) {
	c := newTable(t, tableWith(attributes("<&:S"), keySchema("<&")))
	c.ok("UpdateTable", createIndex("g:S"))

	c.rondoOK("buckets", "set", c.table, "--index", "g", "--index", "extra")
	output, _ := c.rondo("buckets", "set", c.table, "--drop-index", "g")
	wantContains(t, output, `needs the index "g"`)
	output, _ = c.rondo("buckets", "set", c.table, "--ttl", "1h")
	wantContains(t, output, "cannot have a default ttl")
	wantContains(t, c.native(http.MethodPut, "/v1/buckets/$T", `{"consistency":"linearizable","group":"/"}`).body, "is a DynamoDB table")
	wantContains(t, c.native(http.MethodPut, "/v1/buckets/$T", "{}").body, "is a DynamoDB table")

	c.ok("UpdateTimeToLive", enableTTL)
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""), `"index":["expires","extra","g"]`)
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/events?limit=1000", ""), "(TTL attribute from none to expires; added index expires)")
	wantContains(t, c.ok("DescribeTable", ""), "by-g")
	c.ok("DeleteTable", "")
}

func TestSchemaWithAnInvalidTimeIsRefused(t *testing.T) {
	const settings = `{"consistency":"linearizable","group":"/","table":{"id":"1","created":"2026-01-01T00:00:00+24:00","key":{"partition":{"name":"pk","type":"S"}},"billing_mode":"PAY_PER_REQUEST"}}`
	newClient(t).nativeFails(http.MethodPut, "/v1/buckets/$T", settings, http.StatusBadRequest, "2026-01-01T00:00:00+24:00")
}

func TestRestoreRecreatesATable(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c := newOwnCluster(t) // a backup includes all tables
	c.ok("CreateTable", tableWith(attributes("pk:S", "sk:B", "g:N"), keySchema("pk", "sk"), `"GlobalSecondaryIndexes":[`+index("byG", "ALL", "g")+`]`))
	longest := `"pk":{"S":"` + strings.Repeat("k", 2048) + `"},"sk":{"B":"` + base64.StdEncoding.EncodeToString([]byte(strings.Repeat("\xff", 1024))) + `"}`
	c.ok("PutItem", `"Item":{`+longest+`,"g":{"N":"1.0000000000000000000000000000000000001"},"s":{"SS":["<a>"]}}`)
	items := c.ok("Scan", `"IndexName":"byG"`)
	settings := decode[any](t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""))

	dir := filepath.Join(t.TempDir(), "backup")
	c.rondoOK("backup", dir)
	c.ok("DeleteTable", "")
	c.ok("CreateTable", simpleTable)
	output, _ := c.rondo("restore", dir)
	wantContains(t, output, "table key=pk:S instead of pk:S,sk:B")

	c.ok("DeleteTable", "")
	c.rondoOK("restore", dir)
	c.via(1).want("Scan", `"IndexName":"byG"`, items)
	if restored := decode[any](t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", "")); !reflect.DeepEqual(restored, settings) {
		t.Errorf("the settings are %v, want %v", restored, settings)
	}
	c.ok("UpdateItem", `"Key":{`+longest+`},"UpdateExpression":"ADD n :one",`+one)
}

func TestReadOnlyCluster(t *testing.T) {
	c := newTable(t, simpleTable)
	c.nativeOK(http.MethodPut, "/v1/cluster/read-only", `{"reason":"maintenance"}`)
	defer c.nativeOK(http.MethodDelete, "/v1/cluster/read-only", "")
	for operation, fields := range map[string]string{
		"PutItem":          `"Item":{"pk":{"S":"a"}}`,
		"UpdateItem":       keyA,
		"BatchWriteItem":   `"RequestItems":{"$T":[{"DeleteRequest":{` + keyA + `}}]}`,
		"CreateTable":      simpleTable,
		"UpdateTimeToLive": enableTTL,
		"DeleteTable":      "",
	} {
		c.fails(operation, fields, "AccessDeniedException", "maintenance")
	}
	c.want("GetItem", keyA, `{}`)
}

func TestPrefixGrants(t *testing.T) {
	admin := newTable(t, tableWith(attributes("pk:S", "sk:S", "g:S"), keySchema("pk", "sk"),
		`"LocalSecondaryIndexes":[`+index("local", "ALL", "pk", "g")+`]`, `"GlobalSecondaryIndexes":[`+index("global", "ALL", "g")+`]`))
	user := decode[api.User](t, admin.nativeOK(http.MethodPost, "/v1/users/$T", `{"grants":["write $T/a/","read $T/b/open"]}`))
	c := admin.withHeader("Authorization", "Bearer "+user.Password)
	key := func(partition, sort string) string {
		return `{"pk":{"S":"` + partition + `"},"sk":{"S":"` + sort + `"}}`
	}
	denied := func(operation, fields string) {
		t.Helper()
		c.fails(operation, fields, "AccessDeniedException", "may not")
	}

	c.ok("PutItem", `"Item":`+key("a", "x"))
	c.ok("GetItem", `"Key":`+key("b", "open1"))
	denied("PutItem", `"Item":`+key("a/", "x"))
	denied("UpdateItem", `"Key":`+key("b", "open1"))
	denied("GetItem", `"Key":`+key("b", "closed"))
	denied("BatchGetItem", `"RequestItems":{"$T":{"Keys":[`+key("a", "x")+`,`+key("c", "x")+`]}}`)
	denied("BatchWriteItem", `"RequestItems":{"$T":[{"DeleteRequest":{"Key":`+key("a", "x")+`}},{"DeleteRequest":{"Key":`+key("c", "x")+`}}]}`)

	inB := func(condition string) string {
		return `"KeyConditionExpression":"pk = :b AND ` + condition + `","ExpressionAttributeValues":{":b":{"S":"b"},":s":{"S":"open"}}`
	}
	c.want("Query", inA+`,"Select":"COUNT"`, `{"Count":1,"ScannedCount":1}`)
	c.ok("Query", inA+`,"IndexName":"local"`)
	c.ok("Query", inB("begins_with(sk, :s)"))
	denied("Query", inB("sk >= :s"))
	denied("Query", inB("g = :s")+`,"IndexName":"local"`)
	denied("Query", strings.Replace(inA, "pk", "g", 1)+`,"IndexName":"global"`)
	denied("Scan", "")
	denied("DeleteTable", "")

	// The user cannot tell whether other tables exist.
	c.want("ListTables", "", `{"TableNames":["$T"]}`)
	c.withNewName().fails("DescribeTable", "", "AccessDeniedException", "may not")

	audited := func(operation, key, outcome string) bool {
		return strings.Contains(c.cluster.log.String(), `action="POST DynamoDB.`+operation+`" bucket=`+c.table+" key="+key+" outcome="+outcome)
	}
	c.await("the audit records", func() error {
		return errors.Join(
			poll.Expect(audited("PutItem", "a/x", "ok"), "PutItem is missing"),
			poll.Expect(audited("BatchWriteItem", "c/x", "permission_denied"), "BatchWriteItem is missing"),
			poll.Expect(audited("CreateTable", `""`, "ok"), "CreateTable is missing"),
		)
	})
}

func TestErrorsBeforeTheBodyHaveDynamoDBsForm(t *testing.T) {
	c := newTable(t, simpleTable)
	madeUpKey := c.withHeader("Authorization", "AWS4-HMAC-SHA256 Credential=x/20260101/local/dynamodb/aws4_request")
	madeUpKey.ok("GetItem", keyA)

	madeUpKey.withHeader("Host", "rebound.example.com").fails("GetItem", keyA, "AccessDeniedException", "DNS rebinding")
	madeUpKey.withHeader("Origin", "https://example.com").fails("GetItem", keyA, "AccessDeniedException", "another site")
	c.withHeader("Authorization", "Bearer wrong").fails("GetItem", keyA, "UnrecognizedClientException", "incorrect")
	c.withHeader("Content-Encoding", "gzip").invalid("GetItem", keyA, "Content-Encoding")
	if r := c.withHeader("Expect", "100-continue").try("CreateTable", strings.Repeat(" ", 256<<10)); r.status != http.StatusRequestEntityTooLarge {
		t.Errorf("a body over the limit: got %d %s, want 413", r.status, r.body)
	}
}

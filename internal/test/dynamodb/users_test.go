package dynamodb

import (
	"bufio"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// newRequest returns an unsigned request for an operation.
func newRequest(t *testing.T, c *cluster, operation, body string) *http.Request {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.nodes[0].URL()+"/", strings.NewReader(body))
	check(t, err)
	request.Header.Set("Content-Type", "application/x-amz-json-1.0")
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	return request
}

// sign signs a request as if it had this body.
func sign(t *testing.T, request *http.Request, body string, user *api.User, at time.Time) {
	t.Helper()
	keys := aws.Credentials{AccessKeyID: user.AccessKey, SecretAccessKey: user.Password}
	bodyHash := fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
	check(t, v4.NewSigner().SignHTTP(t.Context(), keys, request, bodyHash, "dynamodb", "local", at))
}

// readResponse returns the status and the body of a response.
func readResponse(t *testing.T, response *http.Response) (int, string) {
	t.Helper()
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(t, err)
	return response.StatusCode, string(body)
}

// testSignatures attacks a connection on which a user has just been authenticated.
func testSignatures(t *testing.T, c *cluster) {
	user := c.addUser(t, "signer", "admin")
	thief := &api.User{AccessKey: user.AccessKey, Password: user.AccessKey}
	stranger := &api.User{AccessKey: "signer_" + strings.Repeat("0", 64), Password: user.Password}
	transport := &http.Transport{TLSClientConfig: c.tls}
	defer transport.CloseIdleConnections()

	const body = "{}"
	send := func(prepare func(*http.Request)) (int, string) {
		request := newRequest(t, c, "ListTables", body)
		prepare(request)
		response, err := transport.RoundTrip(request)
		check(t, err)
		return readResponse(t, response)
	}
	signAs := func(user *api.User) func(*http.Request) {
		return func(request *http.Request) { sign(t, request, body, user, time.Now()) }
	}

	for _, attack := range []struct {
		name      string
		errorType string
		prepare   func(*http.Request)
	}{
		{"no signature", "MissingAuthenticationTokenException", func(*http.Request) {}},
		{"unknown access key", "UnrecognizedClientException", signAs(stranger)},
		{"only the access key", "InvalidSignatureException", signAs(thief)},
		{"other body", "InvalidSignatureException", func(r *http.Request) { sign(t, r, "[]", user, time.Now()) }},
		{"old request", "InvalidSignatureException", func(r *http.Request) { sign(t, r, body, user, time.Now().Add(-time.Hour)) }},
		{"other operation", "InvalidSignatureException", func(r *http.Request) {
			signAs(user)(r)
			r.Header.Set("X-Amz-Target", "DynamoDB_20120810.DescribeLimits")
		}},
		{"incomplete header", "IncompleteSignatureException", func(r *http.Request) {
			r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential="+user.AccessKey)
		}},
	} {
		if status, response := send(signAs(user)); status != http.StatusOK {
			t.Fatalf("a valid request: got %d %s, want status 200", status, response)
		}
		status, response := send(attack.prepare)
		assert.Equal(t, http.StatusBadRequest, status, attack.name)
		assert.Contains(t, response, "#"+attack.errorType+`"`, attack.name)
		assert.NoError(t, inspect.NoSecrets([]byte(response)), attack.name)
	}

	// The connection's signed session must not serve the native API.
	send(signAs(user))
	status, response := send(func(r *http.Request) {
		r.Method = http.MethodGet
		r.URL.Path = "/v1/users"
		r.Header = http.Header{"Authorization": {""}}
	})
	assert.Equal(t, http.StatusUnauthorized, status, "a native request without credentials: %s", response)

	testBodyOfStrangerIsNotRead(t, c, stranger)
}

// testBodyOfStrangerIsNotRead checks that a node rejects an unknown access key before it asks for the
// body.
func testBodyOfStrangerIsNotRead(t *testing.T, c *cluster, stranger *api.User) {
	request := newRequest(t, c, "PutItem", "")
	sign(t, request, "", stranger, time.Now())
	conn, err := tls.Dial("tcp", request.Host, c.tls)
	check(t, err)
	defer conn.Close()
	check(t, conn.SetDeadline(time.Now().Add(patience)))

	var head strings.Builder
	fmt.Fprintf(&head, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: 300000\r\nExpect: 100-continue\r\n", request.Host)
	check(t, request.Header.Write(&head))
	_, err = io.WriteString(conn, head.String()+"\r\n")
	check(t, err)

	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	check(t, err)
	if status, body := readResponse(t, response); !strings.Contains(body, "UnrecognizedClientException") {
		t.Errorf("a stranger who has sent no body yet: got %d %s, want UnrecognizedClientException", status, body)
	}
}

// testGrants checks that users can do what their grants say, and nothing more.
func testGrants(t *testing.T, c *cluster) {
	ctx := t.Context()
	owner := c.connect(t, 0, c.addUser(t, "owner", "admin"))
	for _, name := range []string{"writable", "readable", "hidden"} {
		createTable(t, owner, name)
	}
	db := c.connect(t, 0, c.addUser(t, "app", "write writable", "read readable"))
	key := item{"id": text("a")}
	want := func(what, wantType string, err error) {
		t.Helper()
		if errorType(err) != wantType {
			t.Errorf("%s: got %v, want %q", what, err, wantType)
		}
	}

	// A denial must not reveal whether the table exists.
	const denied = "AccessDeniedException"
	for _, test := range []struct{ table, read, write string }{
		{"writable", "", ""},
		{"readable", "", denied},
		{"hidden", denied, denied},
		{"absent", denied, denied},
	} {
		table := &test.table
		_, err := db.GetItem(ctx, &dynamodb.GetItemInput{TableName: table, Key: key})
		want("GetItem of "+*table, test.read, err)
		_, err = db.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{RequestItems: map[string]types.KeysAndAttributes{*table: {Keys: []item{key}}}})
		want("BatchGetItem of "+*table, test.read, err)
		_, err = db.Query(ctx, &dynamodb.QueryInput{TableName: table, KeyConditionExpression: new("id = :id"), ExpressionAttributeValues: item{":id": key["id"]}})
		want("Query of "+*table, test.read, err)
		_, err = db.Scan(ctx, &dynamodb.ScanInput{TableName: table})
		want("Scan of "+*table, test.read, err)
		_, err = db.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: table})
		want("DescribeTable of "+*table, test.read, err)

		_, err = db.PutItem(ctx, &dynamodb.PutItemInput{TableName: table, Item: item{"id": key["id"], "note": text(inspect.Hidden)}})
		want("PutItem in "+*table, test.write, err)
		_, err = db.UpdateItem(ctx, &dynamodb.UpdateItemInput{TableName: table, Key: key})
		want("UpdateItem in "+*table, test.write, err)
		_, err = db.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: table, Key: key})
		want("DeleteItem in "+*table, test.write, err)

		_, err = db.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: table})
		want("DeleteTable of "+*table, denied, err)
		_, err = db.UpdateTimeToLive(ctx, &dynamodb.UpdateTimeToLiveInput{TableName: table, TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: new("expires"), Enabled: new(true)}})
		want("UpdateTimeToLive of "+*table, denied, err)
	}

	put := []types.WriteRequest{{PutRequest: &types.PutRequest{Item: key}}}
	_, err := db.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: map[string][]types.WriteRequest{"writable": put, "readable": put}})
	want("BatchWriteItem in two tables", denied, err)
	written, err := owner.GetItem(ctx, &dynamodb.GetItemInput{TableName: new("writable"), Key: key})
	check(t, err)
	if written.Item != nil {
		t.Errorf("item of a denied batch: got %v, want nil", written.Item)
	}

	listed, err := db.ListTables(ctx, &dynamodb.ListTablesInput{})
	check(t, err)
	assert.Equal(t, []string{"readable", "writable"}, listed.TableNames)
}

// testRevocation checks that an access key ends with its password, also on an open connection.
func testRevocation(t *testing.T, c *cluster) {
	ctx := t.Context()
	want := func(when string, db *dynamodb.Client, wantType string) {
		t.Helper()
		if _, err := db.ListTables(ctx, &dynamodb.ListTablesInput{}); errorType(err) != wantType {
			t.Errorf("%s: got %v, want %q", when, err, wantType)
		}
	}
	const rejected = "UnrecognizedClientException"
	first := c.connect(t, 0, c.addUser(t, "rotated", "read *"))
	want("at first", first, "")

	user, err := admin.RotatePassword(ctx, c.admin, "rotated", time.Hour)
	check(t, err)
	second := c.connect(t, 0, user)
	want("in the grace period", first, "")
	want("with the second password", second, "")

	user, err = admin.RotatePassword(ctx, c.admin, "rotated", 0)
	check(t, err)
	third := c.connect(t, 0, user)
	want("after the grace period", first, rejected)
	want("after a rotation without a grace period", second, rejected)
	want("with the third password", third, "")

	_, err = admin.RemoveUser(ctx, c.admin, "rotated")
	check(t, err)
	want("after the removal", third, rejected)
}

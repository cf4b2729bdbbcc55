package dynamodb_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/poll"
)

// asUser returns a client of a new user with one grant.
func (c client) asUser(grant string) client {
	c.Helper()
	name := c.withNewName().table
	user := decode[api.User](c, c.nativeOK(http.MethodPost, "/v1/users/"+name, fmt.Sprintf(`{"grants":[%q]}`, grant)))
	return c.withHeader("Authorization", "Bearer "+user.Password)
}

// nativeFails sends a native request that must fail with a status, and a part of a message.
func (c client) nativeFails(method, path, body string, status int, message string) {
	c.Helper()
	r := c.native(method, path, body)
	if r.status != status {
		c.Errorf("%s %s %.100s: got %d %s, want status %d", method, path, body, r.status, r.body, status)
		return
	}
	if !strings.Contains(r.body, message) {
		c.Errorf("%s %s %.100s: got %s, want %q", method, path, body, r.body, message)
	}
}

func TestOnlyItsManagerChangesATable(t *testing.T) {
	admin := newClient(t)
	manager := admin.asUser("manage $T")
	others := []client{admin.asUser("write *"), admin.asUser("manage $T2"), admin.asUser("observe")}
	const resource = `"ResourceArn":"arn:aws:dynamodb:local:000000000000:table/$T",`

	for _, change := range []struct{ operation, fields string }{
		{"CreateTable", simpleTable},
		{"UpdateTable", createIndex("g:S")},
		{"UpdateTimeToLive", enableTTL},
		{"UpdateContinuousBackups", enableRecovery},
		{"TagResource", resource + `"Tags":[{"Key":"k","Value":"v"}]`},
		{"UntagResource", resource + `"TagKeys":["k"]`},
		{"DeleteTable", ""},
	} {
		for _, other := range others {
			other.fails(change.operation, change.fields, "AccessDeniedException", "may not")
		}
		manager.ok(change.operation, change.fields)
	}
	admin.await("the audit record", func() error {
		return poll.Expect(strings.Contains(admin.cluster.log.String(), `DynamoDB.DeleteTable" bucket=`+admin.table+` key="" outcome=ok`), "the change is missing")
	})
}

func TestCreateTableReportsATableToThoseWhoMaySeeIt(t *testing.T) {
	admin := newTable(t, simpleTable)
	for _, grant := range []string{"manage $T", "write $T", "read $T/a/"} {
		admin.asUser(grant).fails("CreateTable", simpleTable, "ResourceInUseException", "already exists")
	}
	admin.asUser("manage other").fails("CreateTable", simpleTable, "AccessDeniedException", "manage grant")
}

func TestManageGrantInTheNativeAPI(t *testing.T) {
	admin := newClient(t)
	admin.nativeFails(http.MethodPost, "/v1/users/$T", `{"grants":["manage $T/a"]}`, http.StatusBadRequest, "omit the prefix")
	admin.asUser("write $T").nativeFails(http.MethodDelete, "/v1/buckets/$T?drop=true", "", http.StatusForbidden, "manage grant")

	manager := admin.asUser("manage $T")
	manager.nativeFails(http.MethodPut, "/v1/buckets/$T", `{"n":2}`, http.StatusForbidden, "admin grant")
	admin.nativeOK(http.MethodPut, "/v1/buckets/$T", `{"n":2}`)
	manager.nativeOK(http.MethodPut, "/v1/buckets/$T", `{"n":2,"ttl":"1h"}`)
	manager.nativeOK(http.MethodDelete, "/v1/buckets/$T?drop=true", "")
	manager.nativeOK(http.MethodPut, "/v1/kv/$T/k", "v")
}

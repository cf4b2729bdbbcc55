package httpapi

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/httpapi/auth"
)

// signedRequest returns a request to DynamoDB's API with Signature Version 4.
func signedRequest(t *testing.T, user, password, operation, body string) string {
	t.Helper()
	accessKey, err := auth.AccessKey(user, password)
	if err != nil {
		t.Fatal(err)
	}
	const signedHeaders = "host;x-amz-target"
	target := "DynamoDB_20120810." + operation
	timestamp := time.Now().UTC().Format("20060102T150405Z")
	scope := timestamp[:8] + "/local/dynamodb/aws4_request"
	canonical := fmt.Appendf(nil, "POST\n/\n\nhost:x\nx-amz-target:%s\n\n%s\n%x", target, signedHeaders, sha256.Sum256([]byte(body)))
	signed := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", timestamp, scope, sha256.Sum256(canonical))

	signature := []byte("AWS4" + password)
	for _, text := range append(strings.Split(scope, "/"), signed) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(text))
		signature = mac.Sum(nil)
	}
	authorization := fmt.Sprintf("Authorization: AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", accessKey, scope, signedHeaders, signature)
	return rawRequest("", "POST /", body, authorization, "X-Amz-Date: "+timestamp, "X-Amz-Target: "+target)
}

// A signed request has the rights that its user has when the body is complete.
func TestRevocationDuringASignedUpload(t *testing.T) {
	const authorized = "ValidationException" // the request has no parameters
	for _, c := range []struct {
		name   string
		change func(t *testing.T, f *replica)
		want   string
	}{
		{"new password", func(t *testing.T, f *replica) { f.addUser(t, "alice", time.Time{}, "admin") }, "UnrecognizedClientException"},
		{"reduced", func(t *testing.T, f *replica) { f.regrant(t, time.Time{}, auth.Grant{Action: auth.Read}) }, "AccessDeniedException"},
		{"another user", func(t *testing.T, f *replica) { f.addUser(t, "bob", time.Time{}, "read b") }, authorized},
	} {
		f := newReplica(t)
		alice := f.addUser(t, "alice", time.Time{}, "admin")
		inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, _ *Server) {
			conn := p.hold(strings.TrimSuffix(signedRequest(t, "alice", alice, "DeleteTable", "{}"), "}"))
			defer conn.Close()
			c.change(t, f)
			time.Sleep(3 * time.Second)
			go io.WriteString(conn, "}")

			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			if err != nil || !strings.Contains(string(body), c.want) {
				t.Errorf("%s: got %s (%v), want %s", c.name, body, err, c.want)
			}
		})
	}
}

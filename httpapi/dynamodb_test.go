package httpapi

import (
	"bufio"
	"compress/gzip"
	"compress/zlib"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/budget"
)

// signedRequest returns a request to DynamoDB's API with Signature Version 4.
func signedRequest(t *testing.T, user, password, operation, body string) string {
	t.Helper()
	accessKey, err := auth.AccessKey(user, password)
	require.NoError(t, err)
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
	const authorized = "ResourceNotFoundException"
	for _, c := range []struct {
		name   string
		change func(t *testing.T, f *replica)
		want   string
	}{
		{"new password", func(t *testing.T, f *replica) { f.addUser(t, "alice", time.Time{}, "admin") }, "UnrecognizedClientException"},
		{"reduced", func(t *testing.T, f *replica) { f.regrant(t, time.Time{}) }, "AccessDeniedException"},
		{"another user", func(t *testing.T, f *replica) { f.addUser(t, "bob", time.Time{}, "read b") }, authorized},
	} {
		f := newReplica(t)
		alice := f.addUser(t, "alice", time.Time{}, "admin")
		inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, _ *Server) {
			conn := p.hold(strings.TrimSuffix(signedRequest(t, "alice", alice, "DeleteTable", `{"TableName":"missing"}`), "}"))
			defer conn.Close()
			c.change(t, f)
			time.Sleep(3 * time.Second)
			go io.WriteString(conn, "}")

			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			require.NoError(t, err)
			body, err := io.ReadAll(response.Body)
			require.NoError(t, err, c.name)
			assert.Contains(t, string(body), c.want, c.name)
		})
	}
}

func compress[W io.WriteCloser](newWriter func(io.Writer) W, text string) string {
	var compressed strings.Builder
	w := newWriter(&compressed)
	io.WriteString(w, text)
	w.Close()
	return compressed.String()
}

func TestCompressedSignedRequests(t *testing.T) {
	const served = "TableMaxReadCapacityUnits"
	small := compress(gzip.NewWriter, "{}")
	largest := small + strings.Repeat(compress(gzip.NewWriter, strings.Repeat(" ", 2<<20-1)), 2)
	tooLarge := largest + compress(gzip.NewWriter, " ")

	f := newReplica(t)
	password := f.addUser(t, "alice", time.Time{}, "admin")
	const memoryLimit = 96 << 20
	memory := budget.NewStage("test", memoryLimit)
	configure := func(c *Config) {
		c.Anonymous = 0
		c.Memory = memory
	}
	inBubble(t, f, configure, func(t *testing.T, p *pipes, _ *Server) {
		sign := func(body string) string { return signedRequest(t, "alice", password, "DescribeLimits", body) }
		check := func(name, encoding, request, want string) {
			t.Helper()
			conn := p.hold(strings.Replace(request, "\r\n", "\r\nContent-Encoding: "+encoding+"\r\n", 1))
			defer conn.Close()
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			require.NoError(t, err)
			body, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			if got := response.Status + " " + string(body); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %q", name, got, want)
			}
		}
		check("gzip", "gzip", sign(small), served)
		check("deflate", "Deflate", sign(compress(zlib.NewWriter, "{}")), served)
		check("at the limit", "gzip", sign(largest), served)
		check("over the limit", "gzip", sign(tooLarge), "413 ")
		check("truncated", "gzip", sign(small[:len(small)-1]), "does not match its Content-Encoding")
		check("trailing data", "deflate", sign(compress(zlib.NewWriter, "{}")+"x"), "data after the end")
		check("unknown encoding", "br", sign(small), "use gzip or deflate")
		check("wrong signature", "gzip", strings.Replace(sign(tooLarge), "DescribeLimits", "ListTables", 1), "InvalidSignatureException")

		others := memory.NewGrant("")
		defer others.Release()
		if !others.TryGrow(memoryLimit - 1<<20) {
			t.Fatalf("%d bytes are still in use, want 0", memory.Used())
		}
		check("out of memory before the limit", "gzip", sign(tooLarge), "ThrottlingException")
	})
}

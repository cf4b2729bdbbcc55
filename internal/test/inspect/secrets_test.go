package inspect

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/secret"
)

// A secret in a log line is found in every encoding that it can have. Ordinary log content is not
// reported.
func TestNoSecrets(t *testing.T) {
	line := strings.Repeat("0123456789abcdef", 4)
	cluster, err := secret.New([]byte(line))
	require.NoError(t, err)
	_, key := Certificate(t, cluster, "x")
	_, password := auth.User{}.WithRandomPassword(auth.User{}.Expires)
	for what, leak := range map[string]any{
		"line": line, "line as bytes": []byte(line), "key": string(key),
		"admin": cluster.AdminPassword(), "password": password, "password as bytes": []byte(password),
		"value": []byte(Hidden), "value of verify": `{"by":"c1-2","sum":"0123abcd"}`,
	} {
		var log strings.Builder
		slog.New(slog.NewTextHandler(&log, nil)).Info("careless", "what", leak)
		asJSON, err := json.Marshal(map[string]any{"what": leak})
		require.NoError(t, err)
		assert.Error(t, NoSecrets([]byte(log.String())), "%s in %s", what, log.String())
		assert.Error(t, NoSecrets(asJSON), "%s in %s", what, asJSON)
	}
	key32 := sha256.Sum256([]byte(line)) // as long as every derived key
	for _, text := range []string{
		hex.EncodeToString(key32[:]), base64.StdEncoding.EncodeToString(key32[:]),
		base64.URLEncoding.EncodeToString(key32[:]),
	} {
		if NoSecrets([]byte("key="+text)) == nil {
			t.Errorf("not found: %s", text)
		}
	}
	for _, name := range []string{"a", "al", "ali"} {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.SetBasicAuth(name, "rondo_1")
		text := fmt.Sprint(r.Header)
		_, encoded, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		require.Error(t, NoSecrets([]byte(text)), "not found")
		assert.Error(t, NoSecrets([]byte(encoded)), "not found")
	}
	uses, _ := cluster.Fingerprints()
	for _, text := range []string{
		uses, `level=INFO msg="node is up" id=` + line[:32] + " http=https://127.0.0.1:7070",
		`user=alice action="GET /v1/kv" key=a/b outcome=unauthenticated`, "basic settings",
		"file=/tmp/TestSomethingWithALongName3149463793/001/n3.secret",
	} {
		assert.NoError(t, NoSecrets([]byte(text)))
	}
}

// A node's status pages are checked for secrets, including error responses.
func TestStatusPagesAreChecked(t *testing.T) {
	for _, page := range statusPaths {
		path, _, _ := strings.Cut(page, "?")
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == path {
				http.Error(w, "rondo_0123456789abcdef", len(page)%2*300+200)
			}
		}))
		if NoSecrets(fetchStatusPages(client.Config{Nodes: []string{server.URL}})) == nil {
			t.Errorf("%s is not looked at", page)
		}
		server.Close()
	}
}

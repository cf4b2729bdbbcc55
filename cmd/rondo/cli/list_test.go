package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestListCount(t *testing.T) {
	responses := map[string]string{"": `{"count":2,"cursor":"x"}`, "x": `{"count":3}`}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "10", r.URL.Query().Get("from"))
		io.WriteString(w, responses[r.URL.Query().Get("cursor")])
	}))
	defer server.Close()
	f := &fake{url: server.URL}
	const command = "list players --count --by score --from 10 "

	for flags, want := range map[string]string{"": "5", "-o raw": "5", "-o json": `{"count":5}`} {
		stdout, stderr, _ := rondo(t, f, "", split(command+flags)...)
		assert.Equal(t, want+"\n", stdout, stderr)
	}
	for _, flags := range []string{"--limit 100", "--cursor x", "--reverse", "--values"} {
		_, _, code := rondo(t, f, "", split(command+flags)...)
		assert.Equal(t, shell.ExitUsage, code, flags)
	}
}

func TestNoMatchWithinAGrantedPrefixIsNotAnError(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("prefix") == "acme/" {
			io.WriteString(w, `{"keys":[],"count":0,"examined":3}`)
			return
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusForbidden)
		io.WriteString(w, `{"status":403,"code":"forbidden","detail":"no grant"}`)
	}))
	defer server.Close()

	for _, command := range []string{"list", "list --count", "export"} {
		args := append(split(command), "products", "--prefix", "acme/", "--where", `{"a":1}`)
		_, stderr, code := rondo(t, &fake{url: server.URL}, "", args...)
		assert.Equal(t, shell.ExitOK, code, "%s: %s", command, stderr)
	}
}

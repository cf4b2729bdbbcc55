package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestPatchReturnsValue(t *testing.T) {
	const (
		withValue = `{"context":"7","values":[{"value":{"visits":2},"content_type":"application/json"}]}` + "\n"
		forgotten = `{"context":"7","replayed":true,"result_expired":true}` + "\n"
	)
	for _, test := range []struct {
		name, flags, response string
		stdout, stderr        string
		code                  int
	}{
		{name: "value", response: withValue, stdout: `{"visits":2}` + "\n"},
		{name: "JSON", flags: "-o json", response: withValue, stdout: withValue},
		{name: "format without the value", flags: "-o raw", stderr: "omit -o", code: shell.ExitUsage},
		{name: "forgotten", flags: "--once", response: forgotten, stderr: "do not repeat the patch", code: shell.ExitFailure},
	} {
		t.Run(test.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Query().Get("return") != "value" {
					http.NotFound(w, r)
					return
				}
				w.Header().Set("Content-Type", "application/json")
				io.WriteString(w, test.response)
			}))
			defer server.Close()

			stdout, stderr, code := rondo(t, &fake{url: server.URL}, "", split("patch pages home {} --return-value "+test.flags)...)
			if code != test.code {
				t.Errorf("got exit code %d, want %d: %s", code, test.code, stderr)
			}
			if stdout != test.stdout {
				t.Errorf("got output %q, want %q", stdout, test.stdout)
			}
			if !strings.Contains(stderr, test.stderr) {
				t.Errorf("got error %q, want it to contain %q", stderr, test.stderr)
			}
		})
	}
}

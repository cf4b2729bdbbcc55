package cli

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestTxn(t *testing.T) {
	const (
		operations = `[{"bucket":"a","patch":"k","value":{"n": 1},"context":"7"},{"bucket":"b","get":"k"}]`
		committed  = `{"revision":"9","results":[{"context":"9"},{"context":"8","values":[{"value":42,"content_type":"application/json"}]}]}`
	)
	for _, test := range []struct {
		name, args, stdin string
		status            int
		response          string
		want              string // a pattern for all output
		code              int
	}{
		{name: "table", stdin: operations, response: committed, want: `(?s)revision 9.*patch +a +k +9.*get +b +k +8 +42`},
		{name: "JSON", args: "-o json", stdin: operations, response: committed, want: `^\{"revision":"9"`},
		{name: "replayed", stdin: operations, response: `{"revision":"9","replayed":true}`, want: "do not repeat", code: shell.ExitFailure},
		{name: "condition", stdin: operations, status: 412, response: `{"code":"precondition_failed","detail":"operation 0"}`, want: "operation 0", code: shell.ExitPreconditionFailed},
		{name: "bound", stdin: operations, status: 409, response: `{"code":"out_of_bounds","detail":"operation 0"}`, want: "smaller amount", code: shell.ExitPreconditionFailed},
		{name: "unknown", stdin: operations, status: 409, response: `{"code":"outcome_expired","outcome":"unknown"}`, want: "may have committed", code: shell.ExitFailure},
		{name: "no input", want: "must be a JSON array", code: shell.ExitUsage},
		{name: "file without @", args: "transfer.json", want: "use @FILE", code: shell.ExitUsage},
		{name: "misspelled", stdin: `[{"bucket":"a","delete":"k","contxt":"7"}]`, want: `operation 0: field "contxt"`, code: shell.ExitUsage},
	} {
		t.Run(test.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, err := io.ReadAll(r.Body)
				assert.NoError(t, err)
				assert.Equal(t, operations, string(body))
				w.WriteHeader(cmp.Or(test.status, http.StatusOK))
				io.WriteString(w, test.response)
			}))
			defer server.Close()

			stdout, stderr, code := rondo(t, &fake{url: server.URL}, test.stdin, split("txn "+test.args)...)
			assert.Equal(t, test.code, code, stderr)
			assert.Regexp(t, test.want, stdout+stderr)
		})
	}
}

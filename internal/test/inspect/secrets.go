package inspect

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// Hidden is a marker that tests put in values. It must never appear in a node's log or status
// pages.
const Hidden = "nobody-may-log-this"

// secretPatterns match each kind of secret, so that tests need not register the ones they create.
// Each pattern starts with a literal prefix, which makes the search fast.
var secretPatterns = map[string][]*regexp.Regexp{
	"a password":                mustCompileAll(`rondo_[0-9a-f]{16}`),
	"a key":                     mustCompileAll(`PRIVATE KEY`),
	"a header with credentials": append(inBase64("rondo_"), mustCompileAll(`Basic [0-9A-Za-z+/=]{20}`, `Bearer [^ ]{20}`)...),
	// the formats of the values that packages verify and load write
	"a value": append(inBase64(Hidden), mustCompileAll(Hidden, `sum":"`, `sum\\":\\"`, `stamp":"`, `stamp\\":\\"`)...),
}

func mustCompileAll(forms ...string) (out []*regexp.Regexp) {
	for _, f := range forms {
		out = append(out, regexp.MustCompile(f))
	}
	return out
}

// inBase64 returns patterns that match text inside base64-encoded data, one for each alignment.
func inBase64(text string) (forms []*regexp.Regexp) {
	for before := range 3 {
		whole := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("-", before) + text))
		// Keep only the characters that do not depend on the surrounding bytes.
		own := whole[(before*8+5)/6 : (before+len(text))*8/6]
		forms = append(forms, mustCompileAll(regexp.QuoteMeta(own))...)
	}
	return forms
}

// findKey returns the location of 32 bytes in hexadecimal or base64, such as a line of the cluster
// secret or a key derived from it. It returns nil if there is none.
func findKey(text []byte) []int {
	// The lengths of the runs of hexadecimal and base64 digits that end at the current byte.
	hex := 0
	base64 := 0
	for i, c := range text {
		lower := c | 0x20
		hex++
		if (c < '0' || c > '9') && (lower < 'a' || lower > 'f') {
			hex = 0
		}
		if hex == 64 || base64 >= 43 && c == '=' {
			return []int{i - 43, i + 1}
		}
		base64++
		if (c < '0' || c > '9') && (lower < 'a' || lower > 'z') &&
			!strings.ContainsRune("+/-_", rune(c)) {
			base64 = 0
		}
	}
	return nil
}

// caChecksum matches the checksum of the public CA certificate in a log, which looks like a key.
var caChecksum = regexp.MustCompile(`ca_sha256(=|":")[0-9a-f]{64}`)

// NoSecrets returns an error if text contains a password, a cryptographic key or a stored value.
func NoSecrets(text []byte) error {
	text = caChecksum.ReplaceAll(text, nil)
	var errs []error
	found := func(what string, at []int) {
		if at != nil {
			errs = append(errs, fmt.Errorf("%s is in %q", what, around(text, at[0], at[1])))
		}
	}
	found("a key", findKey(text))
	for what, forms := range secretPatterns {
		for _, f := range forms {
			found(what, f.FindIndex(text))
		}
	}
	return errors.Join(errs...)
}

// around returns text[from:to] with up to 200 bytes of context on each side, from the same line.
func around(text []byte, from, to int) []byte {
	const near = 200
	begin := max(from-near, 0)
	end := min(to+near, len(text))
	begin += bytes.LastIndexByte(text[begin:from], '\n') + 1
	if i := bytes.IndexByte(text[to:end], '\n'); i >= 0 {
		end = to + i
	}
	return text[begin:end]
}

// statusPaths are the endpoints on which a node reports its own state.
var statusPaths = []string{
	"/metrics", "/v1/node?merkle=true", "/v1/cluster", "/v1/cluster/ring", "/v1/hints",
	"/v1/tombstones", "/v1/buckets", "/v1/users",
}

// End kills the nodes that a test has started. The test fails if their logs or status pages contain
// a password, a cryptographic key or a stored value. If the test has failed, End prints the last
// lines of each log and saves the logs as artifacts.
func End(t testing.TB, nodes ...*proc.Process) {
	t.Helper()
	for _, p := range nodes {
		if !p.Running() || p.Paused() {
			continue
		}
		config, err := p.Client()
		if err == nil {
			err = NoSecrets(fetchStatusPages(config))
		}
		if err != nil {
			t.Errorf("what %s shows: %v", p.Name, err)
		}
	}
	if err := proc.KillAll(nodes); err != nil {
		t.Error(err)
	}
	for _, p := range nodes {
		if p.PID() == 0 {
			continue // it never ran
		}
		log, err := os.ReadFile(p.Log)
		if err == nil {
			err = NoSecrets(log)
		}
		if err != nil {
			t.Errorf("the log of %s: %v", p.Name, err)
		}
		if !t.Failed() {
			continue
		}
		t.Logf("last lines of %s:\n%s", p.Name, p.LogTail(60))
		artifact := filepath.Join(t.ArtifactDir(), p.Name+".log")
		if err := os.WriteFile(artifact, log, 0o644); err != nil {
			t.Error(err)
		}
	}
}

// fetchStatusPages returns the concatenated responses of statusPaths, including errors.
func fetchStatusPages(config client.Config) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	config.Timeout = time.Second // the test may have left the node broken
	c, err := client.New(config)
	if err != nil {
		return []byte(err.Error())
	}
	defer c.Close()
	var text []byte
	for _, page := range statusPaths {
		path, query, _ := strings.Cut(page, "?")
		values, err := url.ParseQuery(query)
		if err == nil {
			err = c.Do(ctx, client.Request{
				Path:  path,
				Query: values,
				Each: func(b []byte) error {
					text = append(append(text, b...), '\n')
					return nil
				},
			}, nil)
		}
		if err != nil {
			text = fmt.Appendln(text, err)
		}
	}
	return text
}

package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/rondodb/rondo/"

// root is the root of the source tree, relative to this package.
const root = "../../.."

// allowedImports are the imports of this module that each package's code may have. A package that
// is not here may have none. Test files may import any package of the module.
var allowedImports = map[string][]string{
	"storage/vclock":      {"internal/wire"},
	"antientropy":         {"api", "antientropy/gc", "antientropy/handoff", "antientropy/lag", "ring", "storage", "storage/vclock", "cluster/topology", "peer/message", "internal/pacing", "internal/wire"},
	"antientropy/lag":     {"ring", "peer/message", "internal/pacing", "internal/wire"},
	"antientropy/handoff": {"api", "storage/vclock", "ring", "storage", "peer/message", "internal/pacing", "internal/wire"},
	"antientropy/gc":      {"api", "ring", "storage", "peer/message", "internal/pacing", "internal/wire"},
	"ring":                nil,
	"storage/register":    {"storage/vclock", "ring", "internal/wire"},
	"peer":                {"ring", "peer/message", "storage/vclock", "internal/budget", "internal/buffers", "internal/pacing", "internal/preauth", "internal/rawtcp", "internal/wire"},
	"gossip":              {"ring", "internal/pacing", "internal/preauth"},
	"cluster/paxos":       {"internal/pacing", "internal/wire"},
	"cluster/topology":    {"api", "ring", "cluster/paxos", "internal/pacing", "internal/wire"},
	"api":                 {"internal/jsontext"},
	"cluster/history":     {"api", "internal/wire", "internal/humanize"},
	"httpapi/web":         nil,
	"cluster/watch":       {"peer", "ring", "internal/pacing", "internal/wire"},
	"httpapi":             {"api", "quorum/request", "ring", "internal/budget", "internal/logqueue", "internal/pacing", "internal/pipeline", "httpapi/advice", "cluster/auth", "httpapi/call", "httpapi/dynamodb", "httpapi/dynamodb/sigv4", "httpapi/kv", "httpapi/metrics", "httpapi/ops", "httpapi/port", "httpapi/problem", "httpapi/quota", "cluster/watch", "httpapi/web"},
	"httpapi/advice":      {"api", "quorum/request", "quorum/staleness", "ring", "internal/humanize", "cluster/auth", "httpapi/call"},
	"httpapi/call":        {"api", "quorum/request", "ring", "cluster/topology", "storage/vclock", "internal/budget", "internal/buffers", "internal/deadline", "internal/traceparent", "cluster/auth", "httpapi/port", "httpapi/problem", "httpapi/quota"},
	"httpapi/kv":          {"api", "quorum", "quorum/request", "ring", "storage/fields", "storage/register", "storage/vclock", "internal/budget", "internal/pacing", "internal/pipeline", "cluster/auth", "httpapi/call", "httpapi/dynamodb/item", "httpapi/dynamodb/schema", "httpapi/problem", "httpapi/quota", "cluster/watch"},
	"httpapi/metrics":     {"quorum", "api", "ring"},
	"httpapi/ops":         {"api", "quorum/request", "ring", "cluster/auth", "httpapi/call", "httpapi/kv", "httpapi/problem", "cluster/verdict"},
	"httpapi/problem":     {"api", "quorum/request"},
	"httpapi/quota":       {"quorum/request", "internal/budget", "cluster/watch"},
	"node":                {"api", "storage/vclock", "ring", "quorum", "quorum/request", "quorum/bucket", "quorum/replica", "quorum/staleness", "peer", "peer/message", "storage", "gossip", "cluster/history", "httpapi", "httpapi/dynamodb", "httpapi/kv", "httpapi/metrics", "httpapi/ops", "httpapi/port", "httpapi/advice", "antientropy", "antientropy/lag", "cluster/paxos", "cluster/topology", "cluster/watch", "cluster/auth", "internal/budget", "internal/logqueue", "internal/pacing", "internal/secret"},

	"httpapi/port": {"internal/rawtcp"},

	"httpapi/dynamodb": {
		"api", "quorum", "quorum/request", "ring", "storage/register", "storage/vclock", "internal/budget", "internal/pacing",
		"cluster/auth", "httpapi/call", "httpapi/kv", "httpapi/problem",
		"httpapi/dynamodb/expression", "httpapi/dynamodb/item", "httpapi/dynamodb/schema",
	},
	"httpapi/dynamodb/expression": {"httpapi/dynamodb/item"},
	"httpapi/dynamodb/item":       {"internal/jsontext"},
	"httpapi/dynamodb/schema":     {"api", "httpapi/dynamodb/item", "quorum/request", "storage/fields"},
	"httpapi/dynamodb/sigv4":      nil,

	"quorum": {
		"api", "storage/vclock", "ring", "storage/register", "storage/document", "peer/health", "quorum/tally",
		"quorum/bucket", "peer", "quorum/replica", "quorum/request", "quorum/staleness", "quorum/version",
		"internal/budget", "internal/humanize", "storage/fields", "peer/message",
		"internal/pacing", "internal/wire",
	},
	"quorum/replica": {
		"api", "ring", "storage/fields", "storage/register", "storage/vclock", "quorum/bucket", "peer/health",
		"peer/message", "quorum/request", "quorum/version", "internal/pacing", "internal/wire",
	},
	"quorum/bucket":    {"api", "ring", "storage/fields", "peer/message", "quorum/request", "internal/pacing", "internal/wire"},
	"quorum/version":   {"api", "storage/document", "storage/register", "storage/vclock", "quorum/request"},
	"quorum/request":   {"api", "ring", "storage/fields", "storage/vclock", "internal/wire"},
	"storage/document": {"storage/vclock", "internal/wire"},
	"quorum/staleness": {"storage/vclock"},
	"peer/health":      {"ring", "internal/pacing"},
	"quorum/tally":     {"storage/vclock", "storage/document", "ring"},

	"storage/record":           {"ring", "storage/vclock", "storage/register", "storage/engine/disk"},
	"storage":                  {"internal/buffers", "internal/pacing", "storage/record", "storage/vclock", "ring", "storage/register", "storage/document", "storage/fields", "storage/engine/cache", "storage/engine/directory", "storage/engine/disk", "storage/engine/lookup", "storage/engine/recovery"},
	"storage/engine/cache":     nil,
	"storage/engine/directory": {"storage/vclock", "ring", "storage/engine/disk"},
	"storage/engine/disk":      nil,
	"storage/engine/lookup":    {"internal/buffers", "storage/engine/disk"},
	"storage/engine/recovery":  {"storage/engine/disk"},

	"cmd/rondo": {"cmd/rondo/cli"},
	"cmd/rondo/cli": {
		"cluster/auth",
		"api", "client", "node", "ring", "cluster/topology", "client/admin", "cmd/rondo/lab/load",
		"cluster/verdict",
		"cmd/rondo/cli/shell",
		"cmd/rondo/cli/dev", "cmd/rondo/cli/ring", "cmd/rondo/cli/serve",
		"cmd/rondo/cli/transfer", "cmd/rondo/cli/verify",
	},
	"cluster/backup":       {"api", "cluster/backup/store", "internal/pacing"},
	"cluster/backup/store": {"internal/pacing", "storage/engine/disk"},

	"cmd/rondo/cli/shell":    {"api", "client", "cluster/auth", "client/admin", "internal/secret", "internal/humanize", "storage/engine/disk"},
	"cmd/rondo/cli/dev":      {"api", "client", "ring", "internal/pacing", "client/admin", "cmd/rondo/lab/wan", "node", "cmd/rondo/lab/chaos", "cmd/rondo/lab/proc", "cmd/rondo/lab/verify", "cmd/rondo/cli/shell", "cmd/rondo/cli/serve", "cmd/rondo/cli/verify", "httpapi", "httpapi/web"},
	"cmd/rondo/cli/man":      {"cmd/rondo/cli", "cmd/rondo/cli/shell"},
	"cmd/rondo/cli/ring":     {"node", "cluster/topology", "client", "cmd/rondo/cli/shell", "api", "client/admin", "cluster/verdict"},
	"cmd/rondo/cli/serve":    {"api", "node", "cmd/rondo/cli/shell", "client/admin", "internal/logqueue"},
	"cmd/rondo/cli/transfer": {"httpapi/dynamodb/schema", "cluster/backup", "cluster/backup/store", "internal/budget", "internal/pacing", "client", "cmd/rondo/cli/shell", "api", "client/admin"},
	"cmd/rondo/cli/verify":   {"api", "cmd/rondo/lab/check", "client", "cmd/rondo/lab/verify", "cmd/rondo/cli/shell", "client/admin"},
	"client":                 {"api", "internal/deadline", "internal/pacing", "internal/pipeline", "internal/rawtcp", "internal/traceparent"},
	"internal/pipeline":      {"internal/wire"},
	"client/admin":           {"api", "client", "cluster/topology"},
	"cmd/rondo/lab/load":     {"client", "internal/pacing"},
	"cluster/verdict":        {"api", "internal/humanize"},
	"internal/humanize":      nil,
	"cmd/rondo/lab/check":    nil,
	"internal/budget":        nil,
	"storage/fields":         {"api", "storage/vclock", "storage/document"},
	"cluster/auth":           {"internal/wire"},
	"internal/secret":        nil,
	"internal/jsontext":      nil,
	"internal/wire":          nil,
	"internal/pacing":        nil,
	"internal/logqueue":      nil,
	"internal/preauth":       nil,
	"peer/message":           {"ring", "peer/health", "internal/wire"},
	"cmd/rondo/lab/verify":   {"client", "cmd/rondo/lab/check", "api", "client/admin", "internal/pacing", "internal/humanize"},
	"cmd/rondo/lab/proc":     {"client", "cluster/auth", "client/admin", "internal/secret"},
	"cmd/rondo/lab/wan":      {"internal/pacing"},
	"cmd/rondo/lab/chaos":    {"cmd/rondo/lab/wan", "client", "cmd/rondo/lab/proc", "client/admin", "internal/pacing"},

	"internal/test/golden":  {"internal/wire"},
	"internal/test/inspect": {"api", "client", "ring", "cluster/topology", "client/admin", "cmd/rondo/lab/proc", "internal/secret"},
}

// libraries maps third-party modules to the one package that may import each. Any other module may
// also be imported by only one package.
var libraries = map[string]string{
	"github.com/hashicorp/memberlist":         "gossip",
	"github.com/syndtr/goleveldb":             "storage",
	"github.com/go-chi/chi":                   "httpapi",
	"github.com/prometheus/client_golang":     "httpapi/metrics",
	"github.com/cespare/xxhash":               "ring",
	"github.com/spf13/cobra":                  "cmd/rondo/cli",
	"github.com/pelletier/go-toml":            "node",
	"github.com/HdrHistogram/hdrhistogram-go": "cmd/rondo/lab/load",
	"github.com/anishathalye/porcupine":       "cmd/rondo/lab/check",
}

// standardOnly are the packages that may import only the standard library and their allowedImports.
var standardOnly = []string{
	"api", "storage/vclock", "cluster/paxos", "cluster/topology", "cluster/history", "cluster/watch", "httpapi/web",
	"quorum", "storage/document",
	"peer/health", "quorum/tally", "quorum/bucket", "quorum/replica", "quorum/request", "quorum/version",
	"antientropy",
	"antientropy/handoff", "antientropy/gc", "antientropy/lag", "peer", "internal/budget", "storage/fields", "internal/wire",
	"peer/message",
	"internal/pacing", "internal/buffers", "internal/jsontext",
	"client", "internal/deadline", "internal/rawtcp", "internal/pipeline", "internal/traceparent",
	"httpapi/port", "storage/engine/cache", "internal/secret", "internal/preauth", "cluster/auth",
	"cmd/rondo/lab/verify", "cmd/rondo/lab/proc", "cmd/rondo/lab/chaos", "cmd/rondo/lab/wan",
	"cluster/verdict", "internal/humanize", "internal/logqueue",
}

// testOnly are packages that only test files import. They count as test files.
var testOnly = []string{"internal/test/memnet", "internal/test/memdisk", "internal/test/inspect", "internal/test/race", "internal/test/effort", "internal/test/trend", "internal/test/golden"}

// strict lists the libraries whose import rule also applies to test files, so that code that
// depends on them is tested in their one package. The in-memory network is exempt, because it
// implements memberlist's transport.
var strict = []string{"github.com/hashicorp/memberlist"}

const network = "internal/test/memnet"

// libraryScopes are the directories whose packages count as one for the library rule: the command
// line, and the store.
var libraryScopes = []string{"cmd/rondo/cli", "storage"}

type goPackage struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string
}

func (p goPackage) name() string { return strings.TrimPrefix(p.ImportPath, module) }

func goList(t *testing.T, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Dir = root
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %s: %v\n%s", strings.Join(args, " "), err, stderr.Bytes())
	}
	return out
}

func packages(t *testing.T) []goPackage {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(goList(t, "-json=ImportPath,Imports,TestImports,XTestImports", "./...")))
	var all []goPackage
	for {
		var p goPackage
		err := d.Decode(&p)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("read the packages: %v", err)
		}
		all = append(all, p)
	}
	if len(all) < 5 {
		t.Fatalf("go list found %d packages", len(all))
	}
	return all
}

// foreign reports whether the import is a third-party library. golang.org/x/sync counts as part of
// the standard library: any package may use errgroup.
func foreign(path string) bool {
	if strings.HasPrefix(path, module) || strings.HasPrefix(path, "golang.org/x/sync/") {
		return false
	}
	host, _, _ := strings.Cut(path, "/")
	return strings.Contains(host, ".")
}

// library returns the module of a third-party import: its key in libraries, or else its host, owner
// and repository.
func library(path string) string {
	for name := range libraries {
		if path == name || strings.HasPrefix(path, name+"/") {
			return name
		}
	}
	parts := strings.SplitN(path, "/", 4)
	return strings.Join(parts[:min(3, len(parts))], "/")
}

func TestImportsAreAllowed(t *testing.T) {
	for _, p := range packages(t) {
		for _, path := range p.Imports {
			to, ours := strings.CutPrefix(path, module)
			if !ours {
				continue
			}
			if slices.Contains(testOnly, to) && !slices.Contains(testOnly, p.name()) {
				t.Errorf("%s imports %s, which is for tests only", p.name(), to)
			} else if !slices.Contains(allowedImports[p.name()], to) {
				t.Errorf("%s imports %s, which allowedImports does not list", p.name(), to)
			}
		}
	}
}

func TestLibrariesEnterOnce(t *testing.T) {
	enters := map[string]map[string]bool{} // the packages that import each library
	for _, p := range packages(t) {
		tests := slices.Concat(p.TestImports, p.XTestImports)
		code := p.Imports
		if slices.Contains(testOnly, p.name()) {
			tests, code = append(tests, code...), nil
		}
		for _, path := range code {
			if !foreign(path) {
				continue
			}
			lib := library(path)
			if enters[lib] == nil {
				enters[lib] = map[string]bool{}
			}
			where := p.name()
			for _, folder := range libraryScopes {
				if strings.HasPrefix(where, folder+"/") {
					where = folder
				}
			}
			enters[lib][where] = true
			if slices.Contains(standardOnly, p.name()) {
				t.Errorf("%s imports %s: it should need the standard library only", p.name(), path)
			}
		}
		for _, path := range tests {
			if lib := library(path); slices.Contains(strict, lib) && p.name() != libraries[lib] &&
				p.name() != network {
				t.Errorf("tests of %s import %s, which only %s may", p.name(), path, libraries[lib])
			}
		}
	}
	for lib, where := range enters {
		names := slices.Sorted(maps.Keys(where))
		if want, known := libraries[lib]; known && !slices.Equal(names, []string{want}) {
			t.Errorf("%s enters in %v, want only %s", lib, names, want)
		} else if len(names) != 1 {
			t.Errorf("%s enters in %v, want one package", lib, names)
		}
	}
}

// goleveldb stays at the commit of 2021-08-19. The later ones, up to the last of 2022-07-21, keep a
// reference to obsolete tables until restart, so that files are not deleted, and can write a large
// MANIFEST with each compaction, so that the disk fills (since its commit afa53115; go-ethereum
// pull requests 25413 and 26570: they downgraded, tried the fix, and went back). "go get -u" would
// move to a bad commit, and @latest to a release of 2019.
func TestGoleveldbIsPinned(t *testing.T) {
	var m struct {
		Version string
		Replace *struct{ Path, Version string }
	}
	if err := json.Unmarshal(goList(t, "-m", "-json", "github.com/syndtr/goleveldb"), &m); err != nil {
		t.Fatalf("read the module: %v", err)
	}
	if got, want := m.Version, "v1.0.1-0.20210819022825-2ae1ddf74ef7"; got != want {
		t.Errorf("goleveldb is at %s, want %s", got, want)
	}
	if m.Replace != nil {
		t.Errorf("goleveldb is replaced by %s %s, want no replacement", m.Replace.Path, m.Replace.Version)
	}
}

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

// arrows are the imports of this module that each package's code may have. A package that is not
// here may have none. Test files may import any package of the module.
var arrows = map[string][]string{
	"vclock":      {"internal/wire"},
	"antientropy": {"api", "gc", "handoff", "ring", "storage", "topology", "internal/message", "internal/pacing", "internal/wire"},
	"handoff":     {"api", "vclock", "ring", "storage", "internal/message", "internal/pacing", "internal/wire"},
	"gc":          {"api", "ring", "storage", "internal/message", "internal/pacing", "internal/wire"},
	"ring":        nil,
	"register":    {"vclock", "ring"},
	"peer":        {"ring", "vclock", "internal/budget", "internal/pacing", "internal/unidentified", "internal/wire"},
	"gossip":      {"ring", "internal/pacing", "internal/unidentified"},
	"paxos":       {"internal/pacing", "internal/wire"},
	"topology":    {"api", "ring", "paxos", "internal/pacing", "internal/wire"},
	"api":         nil,
	"history":     {"api", "internal/wire", "internal/words"},
	"web":         nil,
	"watch":       {"ring", "internal/pacing", "internal/wire"},
	"sums":        {"api", "ring", "vclock", "internal/wire"},
	"follow":      {"api", "client", "quorum", "ring", "sums", "vclock", "internal/budget", "internal/pacing", "internal/secret"},
	"httpapi":     {"api", "docs", "httpapi/port", "quorum", "register", "sums", "topology", "vclock", "ring", "watch", "web", "internal/access", "internal/budget", "internal/fields", "internal/pacing", "internal/verdict"},
	"node":        {"api", "docs", "vclock", "ring", "quorum", "peer", "storage", "gossip", "history", "httpapi", "httpapi/port", "antientropy", "follow", "paxos", "sums", "topology", "watch", "internal/access", "internal/budget", "internal/pacing", "internal/secret"},

	"httpapi/port": nil,
	"quorum": {
		"api", "vclock", "ring", "register", "quorum/document", "quorum/health", "quorum/tally",
		"internal/budget", "internal/fields", "internal/message",
		"internal/pacing", "internal/wire",
	},
	"quorum/document": {"vclock", "internal/wire"},
	"quorum/health":   {"ring"},
	"quorum/tally":    {"vclock", "ring"},

	"storage":           {"vclock", "ring", "register", "internal/fields", "storage/cache", "storage/directory", "storage/disk", "storage/lookup", "storage/recovery"},
	"storage/cache":     nil,
	"storage/directory": {"vclock", "ring", "storage/disk"},
	"storage/disk":      nil,
	"storage/lookup":    {"storage/disk"},
	"storage/recovery":  {"storage/disk"},

	"cmd/rondo": {"internal/cli"},
	"internal/cli": {
		"api", "client", "docs", "node", "topology", "internal/admin", "internal/load",
		"internal/verdict",
		"internal/cli/console",
		"internal/cli/dev", "internal/cli/link", "internal/cli/ring", "internal/cli/serve",
		"internal/cli/transfer", "internal/cli/verify",
	},
	"internal/cli/backup":       {"api", "internal/cli/backup/store"},
	"internal/cli/backup/store": nil,

	"internal/cli/console":  {"api", "client", "internal/access", "internal/admin", "internal/secret", "internal/words"},
	"internal/cli/dev":      {"internal/chaos", "internal/proc", "internal/verify", "internal/cli/console", "internal/cli/serve", "internal/cli/verify", "web"},
	"internal/cli/link":     {"api", "client", "sums", "internal/admin", "internal/cli/console", "internal/pacing", "internal/secret", "internal/verdict"},
	"internal/cli/ring":     {"node", "topology", "client", "internal/cli/console", "api", "internal/admin", "internal/verdict"},
	"internal/cli/serve":    {"api", "node", "internal/cli/console", "internal/admin"},
	"internal/cli/transfer": {"internal/cli/backup", "internal/cli/backup/store", "internal/budget", "internal/pacing", "client", "internal/cli/console", "api", "internal/admin"},
	"internal/cli/verify":   {"api", "internal/check", "client", "internal/verify", "internal/cli/console", "internal/admin"},
	"client":                {"api"},
	"docs":                  nil,
	"internal/admin":        {"api", "client", "topology"},
	"internal/load":         {"client", "internal/pacing"},
	"internal/verdict":      {"api", "internal/words"},
	"internal/words":        nil,
	"internal/check":        nil,
	"internal/budget":       nil,
	"internal/fields":       {"api", "vclock", "quorum/document"},
	"internal/access":       {"internal/wire"},
	"internal/secret":       nil,
	"internal/wire":         nil,
	"internal/pacing":       nil,
	"internal/unidentified": nil,
	"internal/message":      {"ring", "internal/wire"},
	"internal/verify":       {"client", "internal/check", "api", "internal/admin", "internal/pacing", "internal/words"},
	"internal/proc":         {"client", "internal/access", "internal/admin", "internal/secret"},
	"internal/chaos":        {"client", "internal/proc", "internal/admin", "internal/pacing"},

	"internal/inspect": {"api", "client", "ring", "topology", "internal/admin", "internal/proc", "internal/secret"},
}

// libraries are the third-party modules that enter the binary in one package, and that package. Any
// other module may enter in one package too, whichever it is.
var libraries = map[string]string{
	"github.com/hashicorp/memberlist":         "gossip",
	"github.com/syndtr/goleveldb":             "storage",
	"github.com/go-chi/chi":                   "httpapi",
	"github.com/prometheus/client_golang":     "httpapi",
	"github.com/cespare/xxhash":               "ring",
	"github.com/spf13/cobra":                  "internal/cli",
	"github.com/pelletier/go-toml":            "node",
	"github.com/HdrHistogram/hdrhistogram-go": "internal/load",
	"github.com/anishathalye/porcupine":       "internal/check",
}

// standardOnly are packages that import the standard library and what arrows says, nothing else.
var standardOnly = []string{
	"api", "vclock", "paxos", "topology", "history", "watch", "sums", "follow", "web",
	"quorum", "quorum/document",
	"quorum/health", "quorum/tally",
	"antientropy",
	"handoff", "gc", "peer", "internal/budget", "internal/fields", "internal/wire",
	"internal/message",
	"internal/pacing",
	"client",
	"httpapi/port", "storage/cache", "internal/secret", "internal/unidentified", "internal/access",
	"internal/verify", "internal/proc", "internal/chaos",
	"internal/verdict", "internal/words",
}

// testOnly are packages that only test files import. They count as test files.
var testOnly = []string{"internal/memnet", "internal/memdisk", "internal/inspect", "internal/race"}

// strict libraries are out of bounds for test files too: what is tested through them is tested in
// their package. The in-memory network is the exception, since it stands in for memberlist's own.
var strict = []string{"github.com/hashicorp/memberlist"}

const network = "internal/memnet"

// folders are those whose packages count as one for libraries: the command line, and the store.
var folders = []string{"internal/cli", "storage"}

type goPackage struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string
}

func (p goPackage) name() string { return strings.TrimPrefix(p.ImportPath, module) }

func goList(t *testing.T, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Dir = "../.."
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
	d := json.NewDecoder(
		bytes.NewReader(goList(t, "-json=ImportPath,Imports,TestImports,XTestImports", "./...")))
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

// foreign reports whether the import is neither of this module nor of the standard library.
func foreign(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return strings.Contains(first, ".") && !strings.HasPrefix(path, module)
}

// library is the third-party module of an import, as libraries names it; else host, owner and
// repository.
func library(path string) string {
	for name := range libraries {
		if path == name || strings.HasPrefix(path, name+"/") {
			return name
		}
	}
	parts := strings.SplitN(path, "/", 4)
	return strings.Join(parts[:min(3, len(parts))], "/")
}

func TestArrows(t *testing.T) {
	for _, p := range packages(t) {
		for _, path := range p.Imports {
			to, ours := strings.CutPrefix(path, module)
			if !ours {
				continue
			}
			if slices.Contains(testOnly, to) && !slices.Contains(testOnly, p.name()) {
				t.Errorf("%s imports %s, which is for tests only", p.name(), to)
			} else if !slices.Contains(arrows[p.name()], to) {
				t.Errorf("%s imports %s: there is no such arrow", p.name(), to)
			}
		}
	}
}

func TestLibrariesEnterOnce(t *testing.T) {
	enters := map[string]map[string]bool{} // by library: the packages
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
			for _, folder := range folders {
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
	if err := json.Unmarshal(goList(t, "-m", "-json", "github.com/syndtr/goleveldb"), &m); err !=
		nil {
		t.Fatalf("read the module: %v", err)
	}
	if got, want := m.Version, "v1.0.1-0.20210819022825-2ae1ddf74ef7"; got != want {
		t.Errorf("goleveldb is at %s, want %s", got, want)
	}
	if m.Replace != nil {
		t.Errorf("goleveldb is replaced by %s %s, want no replacement", m.Replace.Path,
			m.Replace.Version)
	}
}

package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const module = "github.com/rondodb/rondo/"

// root is the root of the source tree, relative to this package.
const root = "../../.."

// confinedLibraries maps a library to the only top-level directory whose production code may import it.
// That directory hides the library's types and works around its limits.
var confinedLibraries = map[string]string{
	"github.com/hashicorp/memberlist": "gossip",
	"github.com/syndtr/goleveldb":     "storage",
}

type goPackage struct {
	ImportPath string
	Imports    []string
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
	d := json.NewDecoder(bytes.NewReader(goList(t, "-json=ImportPath,Imports", "./...")))
	var all []goPackage
	for {
		var p goPackage
		err := d.Decode(&p)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err, "read the packages")
		all = append(all, p)
	}
	if len(all) < 5 {
		t.Fatalf("go list found %d packages, want at least 5", len(all))
	}
	return all
}

func TestProductionCodeImportsNoTestSupport(t *testing.T) {
	for _, p := range packages(t) {
		if strings.HasPrefix(p.name(), testSupport) {
			continue
		}
		for _, path := range p.Imports {
			assert.NotContains(t, path, module+testSupport, "an import of %s", p.name())
			assert.NotContains(t, path, "github.com/stretchr/testify", "an import of %s", p.name())
		}
	}
}

func TestLibrariesAreConfined(t *testing.T) {
	for _, p := range packages(t) {
		if strings.HasPrefix(p.name(), testSupport) {
			continue
		}
		for _, path := range p.Imports {
			for library, folder := range confinedLibraries {
				if strings.HasPrefix(path, library) {
					assert.Equal(t, folder, topLevelFolder(p.name()), "%s imports %s", p.name(), path)
				}
			}
		}
	}
}

// thirdParty makes "go list" print the module of each package that is neither ours nor standard.
const thirdParty = "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}"

// Applications link these two packages, and should get no other dependencies with them.
func TestClientNeedsOnlyTheStandardLibrary(t *testing.T) {
	assert.Empty(t, string(goList(t, "-deps", "-f", thirdParty, "./client", "./api")))
}

// An application's "go mod tidy" also downloads the test dependencies of each package that it links.
func TestClientTestsNeedOnlyTestLibraries(t *testing.T) {
	linked := goList(t, "-deps", "-f", "{{if .Module}}{{.ImportPath}}{{end}}", "./client", "./api")
	args := append([]string{"-deps", "-test", "-f", thirdParty}, strings.Fields(string(linked))...)
	allowed := []string{"github.com/stretchr/testify", "go.yaml.in/yaml/v3", "pgregory.net/rapid"}
	assert.Subset(t, allowed, strings.Fields(string(goList(t, args...))), "tests that need the server belong in internal/test/goclient")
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
	require.NoError(t, json.Unmarshal(goList(t, "-m", "-json", "github.com/syndtr/goleveldb"), &m), "read the module")
	if got, want := m.Version, "v1.0.1-0.20210819022825-2ae1ddf74ef7"; got != want {
		t.Errorf("goleveldb is at %s, want %s", got, want)
	}
	if m.Replace != nil {
		t.Errorf("goleveldb is replaced by %s %s, want no replacement", m.Replace.Path, m.Replace.Version)
	}
}

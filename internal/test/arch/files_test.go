package arch

import (
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// mostFiles is how many files a package may have beside its tests. Whoever looks for something
// reads their names first.
const mostFiles = 25

// crowded are packages that have more, and how many. They may only shrink.
var crowded = map[string]int{"quorum": 30}

func TestPackagesAreSmall(t *testing.T) {
	for _, p := range packages(t) {
		files, err := filepath.Glob(path.Join("../../..", p.name(), "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		n := 0
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				n++
			}
		}
		if most := max(mostFiles, crowded[p.name()]); n > most {
			t.Errorf("%s has %d files beside its tests, at most %d: unite what belongs together, "+
				"or move a part into a package of its own", p.name(), n, most)
		}
	}
}

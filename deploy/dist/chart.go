package main

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

// chartDir is the directory of the Helm chart in the source tree.
const chartDir = "deploy/helm/rondo"

// writeChart writes the chart as "helm package" does: a gzipped tar archive with one directory,
// named after the chart. Helm itself would record the current time in it.
func (b *builder) writeChart() error {
	files, err := chartFiles(os.DirFS(b.sourceDir), b.version)
	if err != nil {
		return err
	}
	archive, err := tarGzArchive(b.modTime, inDirectory("rondo", files))
	if err != nil {
		return err
	}
	return b.writeArtifact("rondo-"+b.version+".tgz", 0o644, archive)
}

// chartFiles returns the files of the chart, named relative to chartDir. It fails if the chart is
// for another version of Rondo.
func chartFiles(source fs.FS, version string) ([]archiveEntry, error) {
	metadata, err := fs.ReadFile(source, chartDir+"/Chart.yaml")
	if err != nil {
		return nil, err
	}
	for _, field := range []string{"version", "appVersion"} {
		line := regexp.MustCompile(`(?m)^` + field + `: "?` + regexp.QuoteMeta(version) + `"?( |$)`)
		if !line.Match(metadata) {
			return nil, fmt.Errorf("%s/Chart.yaml is for another release: set %s to %s", chartDir, field, version)
		}
	}

	files, err := readTree(source, chartDir, func(string) bool { return true })
	for i := range files {
		files[i].name = strings.TrimPrefix(files[i].name, chartDir+"/")
	}
	return files, err
}

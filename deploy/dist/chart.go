package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// chartDir is the directory of the Helm chart in the source tree.
const chartDir = "deploy/helm/rondo"

// packagedChart is the Helm chart of a release.
type packagedChart struct {
	archive  []byte // a gzipped tar archive with one directory, named after the chart
	metadata []byte // Chart.yaml as JSON, which a registry stores beside the archive
}

// packageChart packages the chart as "helm package" does. Helm itself would record the current time.
func (b *builder) packageChart() (packagedChart, error) {
	files, err := chartFiles(os.DirFS(b.sourceDir), b.version)
	if err != nil {
		return packagedChart{}, err
	}
	var fields map[string]any
	for i, f := range files {
		files[i].data = b.destination.replaceUpstream(f.data)
		if f.name != "Chart.yaml" {
			continue
		}
		if err := yaml.Unmarshal(files[i].data, &fields); err != nil {
			return packagedChart{}, fmt.Errorf("parse Chart.yaml: %w", err)
		}
	}

	metadata, err := json.Marshal(fields)
	if err != nil {
		return packagedChart{}, err
	}
	archive, err := tarGzArchive(b.modTime, inDirectory("rondo", files))
	if err != nil {
		return packagedChart{}, err
	}
	return packagedChart{archive: archive, metadata: metadata}, nil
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

package main

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"text/template"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	chart "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
)

const (
	deployDir = "../../../deploy/"
	chartDir  = deployDir + "helm/rondo/"
	namespace = "prod"
)

// release is an installation or an upgrade of the chart.
type release struct {
	name   string
	values map[string]any

	// published replaces the chart of the source tree, if it is set.
	published *chart.Chart

	// lookup replaces the template function that reads objects from Kubernetes. If it is set, the
	// release is an upgrade.
	lookup func(apiVersion, kind, namespace, name string) (map[string]any, error)
}

// rendered is what the chart produces for a release.
type rendered struct {
	files   map[string]string // by the name of the template, such as services.yaml; none is empty
	notes   string
	objects objects
}

// render validates the values, renders the templates, and checks the objects.
func (r release) render() (*rendered, error) {
	loaded, err := r.loadChart()
	if err != nil {
		return nil, fmt.Errorf("load the chart: %w", err)
	}
	isUpgrade := r.lookup != nil
	options := common.ReleaseOptions{Name: r.name, Namespace: namespace, IsInstall: !isUpgrade, IsUpgrade: isUpgrade}
	values, err := util.ToRenderValues(loaded, r.values, options, nil)
	if err != nil {
		return nil, err
	}
	var renderer engine.Engine
	if isUpgrade {
		renderer.CustomTemplateFuncs = template.FuncMap{"lookup": r.lookup}
	}
	files, err := renderer.RenderWithContext(context.Background(), loaded, values)
	if err != nil {
		return nil, err
	}

	result := &rendered{files: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text := strings.TrimSpace(files[name])
		if path.Base(name) == "NOTES.txt" {
			result.notes = text
			continue
		}
		if text == "" {
			continue
		}
		result.files[path.Base(name)] = text + "\n"
		for document := range strings.SplitSeq(text, "\n---\n") {
			if err := result.objects.add([]byte(document)); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return result, result.objects.check()
}

func (r release) loadChart() (*chart.Chart, error) {
	if r.published != nil {
		return r.published, nil
	}
	return loader.Load(chartDir)
}

// readValues merges values files, like repeated -f flags of Helm.
func readValues(files ...string) (map[string]any, error) {
	merged := map[string]any{}
	for _, file := range files {
		values, err := common.ReadValuesFile(file)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
		merged = loader.MergeMaps(merged, values)
	}
	return merged, nil
}

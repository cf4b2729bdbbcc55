package main

import (
	"bytes"
	"fmt"

	chart "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/registry"
)

// pullChart fetches HOST/NAME:VERSION from a registry without TLS, as "helm pull --plain-http" does.
func pullChart(reference string) (*chart.Chart, error) {
	client, err := registry.NewClient(registry.ClientOptPlainHTTP())
	if err != nil {
		return nil, err
	}
	pulled, err := client.Pull(reference)
	if err != nil {
		return nil, fmt.Errorf("pull %s: %w", reference, err)
	}
	return loader.LoadArchive(bytes.NewReader(pulled.Chart.Data))
}

// Command kubernetes renders the Helm chart in deploy/helm/rondo with Helm's own packages, and
// checks the result against the types of the Kubernetes API. It runs in its own directory:
//
//	go run . generate                        write the files that are derived from the chart
//	go run . render RELEASE VALUES...        print the objects of a release as JSON, by kind
//	go run . pull CHART RELEASE VALUES...    the same for a chart in a registry without TLS
//	go test .                                lint and test the chart, and look for stale files
//
// Files:
//
//	render.go    loading and rendering the chart
//	pull.go      fetching a published chart
//	objects.go   decoding and checking what it renders
//	generate.go  the plain manifests, the chart's copy of the alerts, and its table of values
//	plain/       the header and the values of each plain manifest
//	testdata/    combinations of values, which the tests in deploy also run
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 1 && args[0] == "generate":
		return writeGeneratedFiles()
	case len(args) >= 3 && args[0] == "render":
		return printObjects(release{name: args[1]}, args[2:])
	case len(args) >= 4 && args[0] == "pull":
		published, err := pullChart(args[1])
		if err != nil {
			return err
		}
		return printObjects(release{name: args[2], published: published}, args[3:])
	}
	return errors.New("usage: kubernetes generate | kubernetes render RELEASE VALUES-FILE... | kubernetes pull CHART RELEASE VALUES-FILE...")
}

func printObjects(r release, valuesFiles []string) error {
	values, err := readValues(valuesFiles...)
	if err != nil {
		return err
	}
	r.values = values
	result, err := r.render()
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result.objects)
}

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/magiconair/properties"
	"github.com/pingcap/go-ycsb/pkg/measurement"
	"github.com/pingcap/go-ycsb/pkg/prop"
	_ "github.com/pingcap/go-ycsb/pkg/workload" // registers the core workload
	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

// workload is one of YCSB's core workloads.
type workload struct {
	name       string // in flags and results
	title      string
	mix        string // in words
	properties string // for go-ycsb, in addition to commonProperties
}

// commonProperties leaves the record at YCSB's default of ten fields of 100 bytes. Updates write all
// fields, because go-ycsb's etcd binding replaces the whole record with the fields that it is given.
const commonProperties = "writeallfields=true requestdistribution=zipfian readproportion=0 updateproportion=0"

var (
	workloadLoad = workload{name: "load", title: "Load", mix: "inserts"}
	// workloadKeys generates the keys of the load, and almost no values.
	workloadKeys = workload{name: workloadLoad.name, title: "Keys", properties: "fieldcount=1 fieldlength=1"}

	workloadA = workload{
		name: "a", title: "A", mix: "50% updates",
		properties: "readproportion=0.5 updateproportion=0.5",
	}
	workloadB = workload{
		name: "b", title: "B", mix: "95% reads",
		properties: "readproportion=0.95 updateproportion=0.05",
	}
	workloadC = workload{
		name: "c", title: "C", mix: "reads",
		properties: "readproportion=1",
	}
	workloadUniform = workload{
		name: "uniform", title: "C, uniform", mix: "reads",
		properties: "readproportion=1 requestdistribution=uniform",
	}
	// The distribution "latest" only chooses keys whose insert has returned, so every read must
	// find a value.
	workloadD = workload{
		name: "d", title: "D", mix: "read latest",
		properties: "readproportion=0.95 insertproportion=0.05 requestdistribution=latest",
	}
	// These are the scan lengths of the original YCSB. The file in go-ycsb scans one record.
	workloadE = workload{
		name: "e", title: "E", mix: "range reads",
		properties: "scanproportion=0.95 insertproportion=0.05 maxscanlength=100 scanlengthdistribution=uniform",
	}
	workloadF = workload{
		name: "f", title: "F", mix: "read-modify-write",
		properties: "readproportion=0.5 readmodifywriteproportion=0.5",
	}

	// allWorkloads are those on single keys.
	allWorkloads = []workload{workloadLoad, workloadA, workloadB, workloadC, workloadUniform, workloadD, workloadF}
)

func workloadNames() []string {
	var names []string
	for _, w := range allWorkloads {
		names = append(names, w.name)
	}
	return names
}

// newGenerator returns go-ycsb's generator of operations for a table with that many records.
func (w workload) newGenerator(records int) (ycsb.Workload, error) {
	settings := map[string]string{prop.RecordCount: strconv.Itoa(records)}
	for setting := range strings.FieldsSeq(commonProperties + " " + w.properties) {
		name, value, _ := strings.Cut(setting, "=")
		settings[name] = value
	}
	if w.name != workloadLoad.name {
		// go-ycsb's Zipfian key range includes the key with the number insertcount, which is one
		// past the last key that a load of that many records inserts.
		settings[prop.InsertCount] = strconv.Itoa(records - 1)
	}

	// The driver measures, so turn off go-ycsb's own histograms.
	measurement.EnableWarmUp(true)

	// Create prints the key range, which does not belong among the results.
	discard, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	defer discard.Close()
	stdout := os.Stdout
	os.Stdout = discard
	defer func() { os.Stdout = stdout }()

	generator, err := ycsb.GetWorkloadCreator("core").Create(properties.LoadMap(settings))
	if err != nil {
		return nil, fmt.Errorf("create workload %s: %w", w.title, err)
	}
	return generator, nil
}

package main

import (
	"context"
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

// workload is a list of properties for go-ycsb's generator, in addition to commonProperties.
type workload string

// With commonProperties, updates write all fields, because go-ycsb's etcd binding replaces the whole
// record with the fields that it is given.
const commonProperties = "writeallfields=true requestdistribution=zipfian readproportion=0 updateproportion=0"

const (
	workloadLoad    workload = ""
	workloadA       workload = "readproportion=0.5 updateproportion=0.5"
	workloadC       workload = "readproportion=1"
	workloadUniform workload = "readproportion=1 requestdistribution=uniform"
	workloadUpdates workload = "updateproportion=1 requestdistribution=uniform"
	// These are the scan lengths of the original YCSB. The file in go-ycsb scans one record.
	workloadE workload = "scanproportion=0.95 insertproportion=0.05 maxscanlength=100 scanlengthdistribution=uniform"
)

// newSource returns the operations of the workload. For workloadE, use rangesAndInserts.
func (w workload) newSource(set *dataSet) (source, error) {
	generator, err := w.newGenerator(set)
	if err != nil {
		return source{}, err
	}
	do := generator.DoTransaction
	if w == workloadLoad {
		do = generator.DoInsert
	}
	return source{generator: generator, send: func(ctx context.Context, b binding) error { return do(ctx, b) }}, nil
}

func (w workload) newGenerator(set *dataSet) (ycsb.Workload, error) {
	settings := map[string]string{
		prop.TableName:   set.name,
		prop.RecordCount: strconv.Itoa(set.count),
		prop.FieldCount:  strconv.Itoa(set.shape.fields),
		prop.FieldLength: strconv.Itoa(set.shape.fieldBytes),
	}
	for setting := range strings.FieldsSeq(commonProperties + " " + string(w)) {
		name, value, _ := strings.Cut(setting, "=")
		settings[name] = value
	}
	if w != workloadLoad {
		// go-ycsb's Zipfian key range includes the key with the number insertcount, which is one
		// past the last key that a load of that many records inserts.
		settings[prop.InsertCount] = strconv.Itoa(set.count - 1)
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
		return nil, fmt.Errorf("create the workload %q: %w", w, err)
	}
	return generator, nil
}

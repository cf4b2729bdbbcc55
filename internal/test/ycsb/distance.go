package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"slices"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
	"golang.org/x/sys/unix"

	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
)

const (
	operationRead  = "Read"
	operationWrite = "Write"
	operationTxn   = "Transaction"

	// distanceRecords is no multiple of clusterSize, so that a key is not always sent to the same node.
	distanceRecords = 1000
	txnRecords      = 2
)

var (
	distanceSystems    = []string{systemRondo, systemLinearizable, systemEtcd}
	distanceOperations = []string{operationRead, operationWrite, operationTxn}
	roundTripsMillis   = []int{2, 20}
)

// distanceRun is a series of one operation, with one request at a time. It has the mean instead of the
// median, which would hide that some nodes must forward a request and others need not.
type distanceRun struct {
	System          string  `json:"system"`
	RoundTripMillis int     `json:"round_trip_ms"`
	Operation       string  `json:"operation"`
	Requests        int     `json:"requests"`
	MeanMillis      float64 `json:"mean_ms"`
	P90Millis       float64 `json:"p90_ms"`
}

// measureDistance gives each system a new cluster for each round trip. It fails if a request does.
func measureDistance(ctx context.Context, opts options, s setting, report func(results) error) error {
	s.Rounds = 1
	s.Threads = 1
	s.Records = distanceRecords
	s.Duration = opts.distanceDuration.String()

	ticker, err := keepTimersPunctual()
	if err != nil {
		return fmt.Errorf("start a kernel timer: %w", err)
	}
	defer ticker.Close()

	measured := &part[distanceRun]{Setting: s}
	for _, millis := range roundTripsMillis {
		for _, system := range distanceSystems {
			opts.link = wan.New(time.Duration(millis) * time.Millisecond)
			err := withCluster(ctx, opts, system, hashedKeys, func(c cluster) error {
				return measureOperations(ctx, opts, c, system, measured)
			})
			opts.link.Close()
			if err != nil {
				return fmt.Errorf("%s at %d ms: %w", system, millis, err)
			}
		}
	}
	return report(results{Distance: measured})
}

// keepTimersPunctual wakes Go's scheduler every 100 µs until the result is closed. An idle process
// sleeps in whole milliseconds, which would double the link's shorter delay for some messages.
func keepTimersPunctual() (io.Closer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	ticker := os.NewFile(uintptr(fd), "timerfd")
	period := unix.NsecToTimespec((100 * time.Microsecond).Nanoseconds())
	if err := unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Interval: period, Value: period}, nil); err != nil {
		return nil, errors.Join(err, ticker.Close())
	}
	go func() { _, _ = io.Copy(io.Discard, ticker) }() // it ends with the error of Close
	return ticker, nil
}

// measureOperations loads a cluster, and adds a run for each operation that the system has.
func measureOperations(ctx context.Context, opts options, c cluster, system string, measured *part[distanceRun]) error {
	records, err := generateRecords(ctx, distanceRecords)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(records, batchSize) {
		if err := c.insertBatch(ctx, batch); err != nil {
			return err
		}
	}
	d := driver{generator: noGenerator{}, db: c.binding(), threads: 1}

	for _, operation := range distanceOperations {
		if operation == operationTxn && system == systemRondo {
			continue // only linearizable buckets have transactions
		}
		turn := 0
		send := func(ctx context.Context, _ ycsb.DB) error {
			turn++
			first := turn * txnRecords % distanceRecords
			return c.sendInTurn(ctx, turn, operation, records[first:first+txnRecords])
		}
		warm := d.run(ctx, send, backToBack(warmUp))
		o := d.run(ctx, send, backToBack(opts.distanceDuration))
		o.addFailures(warm)
		if err := cmp.Or(ctx.Err(), o.firstError); err != nil {
			return fmt.Errorf("operation %s: %w", operation, err)
		}

		var total time.Duration
		for _, s := range o.succeeded {
			total += s.latency
		}
		run := distanceRun{
			System:          system,
			RoundTripMillis: int(opts.link.RoundTrip().Milliseconds()),
			Operation:       operation,
			Requests:        len(o.succeeded),
			MeanMillis:      math.Round(float64(total.Microseconds())/float64(len(o.succeeded))/10) / 100,
			P90Millis:       quantileMillis(o.succeeded, 900),
		}
		measured.add(run)
		log.Printf("%2d ms  %-12s  %-11s  mean %.1f ms of %d requests", run.RoundTripMillis, system, operation, run.MeanMillis, run.Requests)
	}
	return nil
}

func distanceSection(p *part[distanceRun]) string {
	headings := []string{"Round trip", "Operation"}
	for _, system := range distanceSystems {
		headings = append(headings, systemTitles[system]+": mean / p90 (ms)")
	}
	t := newTable(headings...)
	for _, millis := range roundTripsMillis {
		for _, operation := range distanceOperations {
			row := []string{fmt.Sprintf("%d ms", millis), operation}
			for _, system := range distanceSystems {
				row = append(row, distanceCell(p.Runs, system, millis, operation))
			}
			t.row(row...)
		}
	}
	s := p.Setting
	return fmt.Sprintf("%s\nOne run of %s for each cell.\n%s", t, s.Duration, s.machineSentence())
}

func distanceCell(runs []distanceRun, system string, millis int, operation string) string {
	r, ok := findDistanceRun(runs, system, millis, operation)
	if !ok {
		return notMeasured
	}
	return fmt.Sprintf("%.1f / %.1f", r.MeanMillis, r.P90Millis)
}

func findDistanceRun(runs []distanceRun, system string, millis int, operation string) (distanceRun, bool) {
	for _, r := range runs {
		if r.System == system && r.RoundTripMillis == millis && r.Operation == operation {
			return r, true
		}
	}
	return distanceRun{}, false
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	roundTrip       = 20 * time.Millisecond
	distanceRecords = 1000
)

// measureDistance sends one request at a time.
func (b *benchmark) measureDistance(ctx context.Context) ([]row, error) {
	ticker, err := keepTimersPunctual()
	if err != nil {
		return nil, fmt.Errorf("start a kernel timer: %w", err)
	}
	defer ticker.Close()

	p, err := b.usePair(ctx, layout{name: partDistance, roundTrip: roundTrip})
	if err != nil {
		return nil, err
	}
	ordinarySet := b.newDataSet("ordinary", ordinary, standardRecord, distanceRecords)
	linearizableSet := b.newDataSet("linearizable", linearizable, standardRecord, distanceRecords)
	oneByOne := func(title string, newSource func(*dataSet) (source, error), set *dataSet) scenario {
		return scenario{title: title, set: set, clients: []clientKind{goClient}, threads: 1, metric: meanLatency, newSource: throughEachNode(newSource), pace: b.fullSpeed(warmUp, 1)}
	}
	return p.compare(ctx,
		oneByOne("Read", workloadUniform.newSource, ordinarySet),
		oneByOne("Write", workloadUpdates.newSource, ordinarySet),
		oneByOne("Write"+linearizableSuffix, workloadUpdates.newSource, linearizableSet),
		oneByOne("Transaction", transactions, linearizableSet),
	)
}

// throughEachNode makes Rondo's client send each request to the next node, as etcd's always does. The
// result is for a single thread.
func throughEachNode(newSource func(*dataSet) (source, error)) func(*dataSet) (source, error) {
	return func(set *dataSet) (source, error) {
		s, err := newSource(set)
		send := s.send
		sent := 0
		s.send = func(ctx context.Context, b binding) error {
			sent++
			if rondo, ok := b.(rondoBinding); ok {
				rondo.client = rondo.client.Prefer(sent)
				b = rondo
			}
			return send(ctx, b)
		}
		return s, err
	}
}

// keepTimersPunctual wakes Go's scheduler every 100 µs until the result is closed. An idle process
// sleeps in whole milliseconds, which would add up to a tenth to the link's delay.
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

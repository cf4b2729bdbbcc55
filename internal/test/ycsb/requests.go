package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

const (
	txnRecords = 2

	// maxPageSize is the most records that a request reads. Every data set has at least as many.
	maxPageSize = 1000

	// A batch of a load is sent again after a failure, because later reads need all records.
	batchAttempts   = 5
	batchRetryDelay = 500 * time.Millisecond
)

// batchedWrites returns the requests of a bulk load. Once a batch has failed all its attempts, the rest
// fail at once.
func batchedWrites(set *dataSet) (source, error) {
	var (
		sent    atomic.Int64
		failure atomic.Pointer[error]
	)
	return source{send: func(ctx context.Context, b binding) error {
		batch := set.records(int(sent.Add(1)-1)*set.batchSize, set.batchSize)
		for attempt := 1; failure.Load() == nil; attempt++ {
			err := b.putAll(ctx, batch)
			if err == nil {
				return nil
			}
			if attempt == batchAttempts || ctx.Err() != nil {
				failure.Store(&err)
				break
			}
			log.Printf("    sending a batch again after: %v", err)
			time.Sleep(batchRetryDelay)
		}
		return *failure.Load()
	}}, set.generate()
}

// transactions writes the records in turn, so that concurrent transactions do not conflict.
func transactions(set *dataSet) (source, error) {
	var sent atomic.Int64
	return source{send: func(ctx context.Context, b binding) error {
		return b.commit(ctx, set.records(int(sent.Add(1)-1)*txnRecords, txnRecords))
	}}, set.generate()
}

// batchedReads reads size distinct keys at a time, which are all equally likely.
func batchedReads(size int) func(*dataSet) (source, error) {
	return func(set *dataSet) (source, error) {
		return source{send: func(ctx context.Context, b binding) error {
			values, err := b.getAll(ctx, sampleKeys(set.keys, size))
			if err != nil {
				return err
			}
			return checkValues(values, size)
		}}, set.generate()
	}
}

// sampleKeys returns a random subset, by Floyd's algorithm.
func sampleKeys(keys []string, size int) []string {
	sample := make([]string, 0, size)
	chosen := make(map[int]bool, size)
	for last := len(keys) - size; last < len(keys); last++ {
		i := rand.IntN(last + 1)
		if chosen[i] {
			i = last
		}
		chosen[i] = true
		sample = append(sample, keys[i])
	}
	return sample
}

// rangeReads reads size consecutive records at a time, from starts that are all equally likely.
func rangeReads(size int) func(*dataSet) (source, error) {
	return func(set *dataSet) (source, error) {
		if err := set.generate(); err != nil {
			return source{}, err
		}
		keys := set.sortedKeys()
		return source{send: func(ctx context.Context, b binding) error {
			return scanner{b, keys}.read(ctx, keys[rand.IntN(len(keys)-size+1)], size)
		}}, nil
	}
}

// rangesAndInserts returns the operations of workloadE.
func rangesAndInserts(set *dataSet) (source, error) {
	generator, err := workloadE.newGenerator(set)
	if err := errors.Join(err, set.generate()); err != nil {
		return source{}, err
	}
	keys := set.sortedKeys()
	return source{generator: generator, send: func(ctx context.Context, b binding) error {
		return generator.DoTransaction(ctx, scanner{b, keys})
	}}, nil
}

// scanner performs YCSB's scans with getRange.
//
// A scan of YCSB has a start and a count, but no end. etcd counts all keys of a range, whatever the
// limit, so it would spend most of its time on keys that nobody has asked for. The scanner therefore
// ends the range after count loaded keys, which does not change the result.
type scanner struct {
	binding
	loaded []string // sorted
}

// errNeedsScanner is what the Scan of a binding returns.
var errNeedsScanner = errors.New("scans must go through a scanner")

// afterLastKey sorts after every key of go-ycsb, which are "user" and a number.
const afterLastKey = "v"

// Scan returns no records, because the generator ignores them.
func (s scanner) Scan(ctx context.Context, _, startKey string, count int, _ []string) ([]map[string][]byte, error) {
	return nil, s.read(ctx, startKey, count)
}

func (s scanner) read(ctx context.Context, startKey string, count int) error {
	first, _ := slices.BinarySearch(s.loaded, startKey)
	following := s.loaded[first:]
	end := afterLastKey
	if count < len(following) {
		end = following[count]
	}
	values, err := s.getRange(ctx, startKey, end, count)
	if err != nil {
		return err
	}
	return checkValues(values, min(count, len(following)))
}

// checkValues fails unless there are enough values, and none is empty. It does not decode them: for
// 50 records, that would take the client more CPU time than the request takes the servers.
func checkValues(values [][]byte, atLeast int) error {
	if len(values) < atLeast {
		return fmt.Errorf("got %d records, want at least %d", len(values), atLeast)
	}
	for i, value := range values {
		if len(value) == 0 {
			return fmt.Errorf("record %d of %d has an empty value", i+1, len(values))
		}
	}
	return nil
}

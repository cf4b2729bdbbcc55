package storage

import "github.com/syndtr/goleveldb/leveldb/opt"

// staggerCompactions varies the thresholds of flushes and compactions at random. Replicas receive the
// same writes, so with equal thresholds, every quorum would be busy with that work at the same time.
// Memtables only get smaller, which keeps the limits on memory and disk space. The higher level 0
// trigger compensates for that on average.
func staggerCompactions(options *opt.Options, randomBelow func(int) int) {
	options.WriteBuffer -= randomBelow(options.WriteBuffer / 5)
	options.CompactionL0Trigger += randomBelow(2)
}

package bulk

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/pacing"
)

// txnLogRenewInterval leaves time for several renewals to fail.
const txnLogRenewInterval = api.TxnLogLease / 8

var errNoTxnLog = errors.New("cannot open a log of transactions")

// redoLog completes the transactions of which a backup may have read only some keys. docs/design/backup.md
// explains why that is correct.
type redoLog struct {
	backup *Backup
	id     string
	close  func() // ends the cluster's log; it may be called more than once

	// earlier has the writes that had committed before the first key was read. The backup reads them, or later
	// writes, with the keys. Replaying them could revive a key that was deleted before the backup.
	earlier revisions
}

// keyID identifies a key of one generation of a bucket, in less memory than their names.
type keyID [16]byte

// keyRevision is one write of a transaction.
type keyRevision struct {
	key      keyID
	revision uint64
}

func newKeyRevision(write *api.TxnLogWrite) keyRevision {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", write.Bucket, write.Generation, write.Key))
	return keyRevision{key: keyID(sum[:len(keyID{})]), revision: write.Revision}
}

// revisions holds the highest revision that a set of transactions has written to each key.
type revisions map[keyID]uint64

func (r revisions) add(transaction []keyRevision) {
	for _, write := range transaction {
		r[write.key] = max(r[write.key], write.revision)
	}
}

// addPredecessors adds each candidate that has written a key before a transaction of the set did.
func (r revisions) addPredecessors(candidates [][]keyRevision) {
	for count := -1; count != len(candidates); {
		count = len(candidates)
		candidates = slices.DeleteFunc(candidates, r.addIfPredecessor)
	}
}

// addIfPredecessor adds a transaction, and returns true, if it is in the set or precedes one that is.
func (r revisions) addIfPredecessor(transaction []keyRevision) bool {
	isPredecessor := slices.ContainsFunc(transaction, func(write keyRevision) bool { return write.revision <= r[write.key] })
	if isPredecessor {
		r.add(transaction)
	}
	return isPredecessor
}

// openRedoLog has the cluster keep a log of its transactions. It returns nil if the backup needs none, or must do
// without. Otherwise the caller must call close.
func (b *Backup) openRedoLog(ctx context.Context, listing *api.Buckets) (*redoLog, error) {
	if linearizable, _ := b.bucketsToRead(listing); len(linearizable) == 0 || b.options.MayMissWrites() {
		return nil, nil
	}
	var opened *api.TxnLog
	err := b.newRetrier().do(ctx, func() (err error) {
		opened, err = admin.OpenTxnLog(ctx, b.engine.Client)
		return err
	})
	isUpgrading := hasCode(err, api.CodeConflict) || hasStatus(err, http.StatusNotFound)
	if isUpgrading && !b.options.Consistent {
		b.engine.warnf("cannot keep transactions whole until all nodes are upgraded: %v", err)
		return nil, nil
	}
	if err != nil {
		// Opening it is a write, which full disks refuse. That must not stop the backups of those who need no log.
		if isUsed, usedErr := b.usesTransactions(ctx); usedErr == nil && !isUsed && !b.options.Consistent {
			b.engine.notef("continuing without a log of transactions, because the cluster has never run one: %v", err)
			return nil, nil
		}
		return nil, fmt.Errorf("%w: %w", errNoTxnLog, err)
	}

	log := &redoLog{backup: b, id: opened.ID, earlier: revisions{}}
	keepCtx, stop := context.WithCancel(ctx)
	var keeper sync.WaitGroup
	keeper.Go(func() { log.keepOpen(keepCtx) })
	log.close = func() {
		stop()
		keeper.Wait()
	}
	if err := log.forEachTransaction(ctx, log.earlier.add); err != nil {
		log.close()
		return nil, err
	}
	return log, nil
}

// keepOpen renews the log until ctx ends, and then closes it.
func (l *redoLog) keepOpen(ctx context.Context) {
	e := l.backup.engine
	for pacing.Sleep(ctx, txnLogRenewInterval) == nil {
		_ = admin.RenewTxnLog(ctx, e.Client, l.id) // if the log has ended, finish fails
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), txnLogRenewInterval)
	defer cancel()
	if err := retry(ctx, optionalAttempts, func() error { return admin.CloseTxnLog(ctx, e.Client, l.id) }); err != nil {
		e.notef("the cluster keeps its log of transactions for about %v more: %v", api.TxnLogLease, err)
	}
}

// finish adds the writes that complete all transactions to the backup, and closes the log. The keys of all
// linearizable buckets must have been read.
func (l *redoLog) finish(ctx context.Context, plan *readPlan) error {
	defer l.close()
	included, err := l.chooseTransactions(ctx)
	if err != nil {
		return err
	}
	if len(included) > 0 {
		if err := l.addWrites(ctx, plan, included); err != nil {
			return err
		}
	}
	b := l.backup
	return b.newRetrier().do(ctx, func() error { return admin.RenewTxnLog(ctx, b.engine.Client, l.id) }) // proves that nothing was discarded
}

// chooseTransactions returns a set with every transaction that has committed so far, and with all predecessors of
// its members. A listing is no snapshot, so it can find a transaction and miss its predecessor. The next one
// cannot miss that.
func (l *redoLog) chooseTransactions(ctx context.Context) (revisions, error) {
	included := revisions{}
	if err := l.forEachTransaction(ctx, included.add); err != nil || len(included) == 0 {
		return nil, err
	}
	var later [][]keyRevision
	err := l.forEachTransaction(ctx, func(transaction []keyRevision) {
		if !included.addIfPredecessor(transaction) {
			later = append(later, transaction)
		}
	})
	included.addPredecessors(later)
	return included, err
}

// addWrites adds the last write of the included transactions to each key.
func (l *redoLog) addWrites(ctx context.Context, plan *readPlan, included revisions) error {
	current, err := l.backup.listBucketsWithRetries(ctx)
	if err != nil {
		return err
	}
	isSaved := map[bucketGeneration]bool{}
	return l.forEachPage(ctx, true, func(page *api.TxnLogPage) error {
		for _, write := range slices.Concat(page.Transactions...) {
			id := newKeyRevision(&write)
			if id.revision != included[id.key] || id.revision <= l.earlier[id.key] {
				continue
			}
			bucket := bucketGeneration{write.Bucket, write.Generation}
			if _, isKnown := isSaved[bucket]; !isKnown {
				isSaved[bucket], err = l.backup.includeRedoBucket(plan, current, bucket)
				if err != nil {
					return err
				}
			}
			if !isSaved[bucket] {
				continue
			}
			if err := l.backup.writer.AddRedo(ctx, write.Bucket, string(write.Key), write.Values); err != nil {
				return err
			}
		}
		return nil
	})
}

type bucketGeneration struct {
	name       string
	generation uint64
}

// includeRedoBucket reports whether the writes to a bucket belong into the backup. It adds a bucket that was
// created during the backup, of which it then has only what transactions have written.
func (b *Backup) includeRedoBucket(plan *readPlan, current *api.Buckets, bucket bucketGeneration) (bool, error) {
	settings, exists := current.Buckets[bucket.name]
	isCurrent := exists && current.Generations[bucket.name] == bucket.generation
	listed, isListed := plan.listing.All()[bucket.name]
	switch {
	case isListed && !listed.IsBackedUp(), b.writer.HasOmitted(bucket.name):
		return false, nil
	case isListed && isCurrent && isLinearizable(listed) && plan.listing.Generations[bucket.name] == bucket.generation:
		return true, nil
	case isListed && b.fullReason == "":
		return false, b.startOver(bucketsChangedReason) // the keys that were read may be of another generation
	case isListed:
		if isLinearizable(listed) { // otherwise writeBucket has yet to meet it
			b.omitBucket(plan, bucket.name)
		}
		return false, nil
	case !isCurrent || !settings.IsBackedUp():
		return false, nil
	}
	b.writer.BeginBucket(bucket.name, settings)
	plan.hasPartialBucket = true
	return true, nil
}

// forEachTransaction lists the log once, without values.
func (l *redoLog) forEachTransaction(ctx context.Context, process func([]keyRevision)) error {
	return l.forEachPage(ctx, false, func(page *api.TxnLogPage) error {
		for _, writes := range page.Transactions {
			transaction := make([]keyRevision, len(writes))
			for i := range writes {
				transaction[i] = newKeyRevision(&writes[i])
			}
			process(transaction)
		}
		return nil
	})
}

// forEachPage does not yield to clients, because they pay for as long as the log is open.
func (l *redoLog) forEachPage(ctx context.Context, withValues bool, process func(*api.TxnLogPage) error) error {
	query := url.Values{"values": {strconv.FormatBool(withValues)}}
	retries := l.backup.newRetrier()
	for {
		var page *api.TxnLogPage
		err := retries.do(ctx, func() (err error) {
			page, err = admin.ReadTxnLog(ctx, l.backup.engine.Client, query)
			return err
		})
		if err != nil {
			return fmt.Errorf("read the log of transactions: %w", err)
		}
		if err := process(page); err != nil || page.Cursor == "" {
			return err
		}
		query.Set("cursor", page.Cursor)
	}
}

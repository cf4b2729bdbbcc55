package bucket

import (
	"strconv"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// TxnSlots returns the hidden bucket with n replicas in which transactions are decided. Its name is also
// its ID, because it is never dropped.
func TxnSlots(n int) string { return ring.HiddenBucketPrefix + "txn-" + strconv.Itoa(n) }

// TxnTokens is like TxnSlots, for the request tokens of transactions.
func TxnTokens(n int) string { return ring.HiddenBucketPrefix + "txn-tokens-" + strconv.Itoa(n) }

// unusedHiddenEntries holds the entry of each hidden bucket before its first write, which stores it in the
// settings. The name determines the settings, so a node with an old layout cannot look for a decision on
// the wrong replicas.
var unusedHiddenEntries = func() map[string]Entry {
	entries := map[string]Entry{}
	for n := 1; n <= ring.MaxReplicas; n++ {
		entry := Entry{Settings: request.DefaultBucket, Unused: true}
		entry.Settings.N = n
		entry.Settings.Linearizable = true
		entries[TxnSlots(n)] = entry
		entries[TxnTokens(n)] = entry
	}
	return entries
}()

// TxnReplicaCounts returns, in ascending order, every n for which TxnSlots may hold keys.
func (r *Registry) TxnReplicaCounts() (counts []int) {
	s := r.current()
	for _, n := range s.usedNs {
		if _, isUsed := s.entries[TxnSlots(n)]; isUsed {
			counts = append(counts, n)
		}
	}
	return counts
}

// UsesTransactions reports whether a transaction may ever have locked a key. The members agree on that
// before the first lock, and it is never reset.
func (r *Registry) UsesTransactions() bool { return len(r.TxnReplicaCounts()) > 0 }

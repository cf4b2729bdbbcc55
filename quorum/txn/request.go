package txn

import (
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Request is a transaction.
type Request struct {
	// Operations have distinct keys in linearizable buckets. A token counts neither against
	// api.MaxTxnOperations nor against api.MaxTxnWriteBytes.
	Operations []Operation

	// ID is the idempotency key, or zero. With it, every operation with Writes must return a value or an
	// error, and a retry must write the same keys. It has no effect on a transaction that only reads.
	ID register.ID

	// StartBy is the latest time at which the commit may start. The zero time means no limit.
	StartBy time.Time

	// Memory is charged with the values read and written, in addition to what it already holds. nil
	// means no limit.
	Memory *budget.Share
}

// Operation is the part of a transaction that concerns one key.
type Operation struct {
	// Key names a bucket by its ID, or is the result of TokenKey.
	Key ring.Key

	// Writes must be set if Evaluate may return a value.
	Writes bool

	// Evaluate returns the value, patch or delete to write, or nil to leave the key unchanged. An error
	// rejects the transaction. current has one version, which is a tombstone if the key has no value,
	// and current.MaxTime() is its revision. A nil Evaluate only reads the key.
	//
	// Each attempt calls it for all operations in order, on the goroutine that has called Transact. An
	// attempt that is aborted may see inconsistent values, so only the last call counts. Neither current
	// nor the bytes of the result may be modified, even after Transact has returned.
	Evaluate func(current vclock.Object) (*request.Value, error)
}

// anyTokenBucket stands for the hidden bucket of tokens whose n suits the transaction.
const anyTokenBucket = ""

// TokenKey returns a key in a hidden bucket, in which a caller can record that it has performed a
// request. The value must have a TTL, because nothing else deletes it. Two transactions see the same
// token if the largest n of their other keys is the same.
func TokenKey(name string) ring.Key { return ring.Key{Bucket: anyTokenBucket, Name: name} }

func (op *Operation) isToken() bool { return op.Key.Bucket == anyTokenBucket }

// Result describes a transaction that was committed, replayed, or rejected by its operations.
type Result struct {
	// Revision is that of all written keys, or 0 if nothing was written.
	Revision uint64

	// Replayed means that an earlier request with the same ID was committed with Revision. Operations
	// is then nil.
	Replayed bool

	// Rejected means that some operations have an Err, and nothing was written.
	Rejected bool

	// Operations is parallel to Request.Operations.
	Operations []OperationResult

	Receipt api.TxnReceipt
}

// OperationResult is the result of one Operation.
type OperationResult struct {
	// Object is the key after the transaction, in the form in which Evaluate gets it.
	Object vclock.Object

	// Err is the error of Evaluate, or a *request.Error if its value cannot be written.
	Err error
}

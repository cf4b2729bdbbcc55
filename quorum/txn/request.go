package txn

import (
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Request is a transaction.
type Request struct {
	// Operations have distinct keys in linearizable buckets.
	Operations []Operation

	// Token makes retries safe. It may be nil. Recording it is a write, even if the operations only read.
	Token *Token

	// StartBy is the latest time at which the commit may start. The zero time means no limit.
	StartBy time.Time

	// MaxWriteBytes limits the total size of the new values. 0 means api.MaxTxnWriteBytes.
	MaxWriteBytes int

	// Memory is charged with the values read and written, in addition to what it already holds. nil
	// means no limit.
	Memory *budget.Grant
}

// Operation is the part of a transaction that concerns one key.
type Operation struct {
	// Key names a bucket by its ID.
	Key ring.Key

	// Writes must be set if Evaluate may return a value.
	Writes bool

	// ValueBytes is the size of the value or patch that the client has sent, for admission control.
	ValueBytes int

	// Evaluate returns the value, patch or delete to write, or nil to leave the key unchanged. An error
	// rejects the transaction. current has one version, which is a tombstone if the key has no value,
	// and current.MaxTime() is its revision. A nil Evaluate only reads the key.
	//
	// An attempt calls it for all operations in order, on the goroutine that has called Transact. An
	// attempt that is aborted may see inconsistent values, so only the last call counts. Neither current
	// nor the bytes of the result may be modified, even after Transact has returned.
	Evaluate func(current vclock.Object) (*request.Value, error)
}

// Result describes a transaction that was committed, replayed, or rejected by its operations.
type Result struct {
	// Revision is that of all written keys, or 0 if nothing was written.
	Revision uint64

	// Replayed means that an earlier request with the same token was committed with Revision. Operations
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

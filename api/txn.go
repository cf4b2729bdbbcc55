package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// TxnPath is the path to which transactions are posted.
const TxnPath = "/v1/txn"

// Limits of a transaction. Its request body is limited to MaxBatchBytes.
const (
	MaxTxnOperations = 100
	MaxTxnWriteBytes = 4 << 20  // of the new values, after patches are applied
	MaxTxnReadBytes  = 16 << 20 // of the current values of all its keys
)

// TxnIdempotencyTTL is how long the idempotency key of a committed transaction is remembered.
const TxnIdempotencyTTL = 10 * time.Minute

// BucketKey names a key and its bucket.
type BucketKey struct {
	Bucket string
	Key    Key
}

// TxnAction is what an operation of a transaction does. In JSON, it names the field with the key.
type TxnAction string

// Actions of a transaction.
const (
	TxnGet    TxnAction = "get"
	TxnCheck  TxnAction = "check" // tests a condition, without returning or changing the value
	TxnPut    TxnAction = "put"
	TxnPatch  TxnAction = "patch"
	TxnDelete TxnAction = "delete"
)

// IsWrite reports whether the action changes its key.
func (a TxnAction) IsWrite() bool { return a == TxnPut || a == TxnPatch || a == TxnDelete }

// TxnOperation is one operation of a transaction, such as {"bucket":"b","put":"k","value":1}.
type TxnOperation struct {
	Action TxnAction
	Bucket string
	Key    Key

	Value Value  // a put uses its bytes and content type, a patch only its bytes
	TTL   string // for a put or patch, as the ttl parameter; "" if not set

	// Context is the condition: the revision that the key must still have, Exists, or NoContext.
	// "" is no condition. A check requires one, and a get cannot have one.
	Context string
}

// UnmarshalJSON decodes an operation, as strictly as Operation.UnmarshalJSON.
func (o *TxnOperation) UnmarshalJSON(b []byte) error {
	*o = TxnOperation{}
	actions := 0
	var fields operationFields
	err := fields.decode(b, func(name string, raw []byte) error {
		switch action := TxnAction(name); {
		case name == "bucket":
			return json.Unmarshal(raw, &o.Bucket)
		case action == TxnGet, action == TxnCheck, action.IsWrite():
			actions++
			o.Action = action
			return json.Unmarshal(raw, &o.Key)
		}
		return unknownFieldError("bucket, get, check, put, patch, delete")
	})
	if err != nil {
		return err
	}
	o.TTL = fields.ttl
	o.Context = fields.context

	switch {
	case actions != 1:
		return errors.New(`an operation has one of "get", "check", "put", "patch" and "delete", with its key`)
	case o.Bucket == "":
		return errors.New(`each operation of a transaction needs a "bucket"`)
	case o.Action == TxnCheck && o.Context == "":
		return fmt.Errorf(`a "check" needs a "context": a revision, %q, or %q if the key must not exist`, Exists, NoContext)
	case o.Action == TxnGet && o.Context != "":
		return errors.New(`a "get" has no "context": use "check" for a condition`)
	case o.Action == TxnPut:
		return fields.decodeValue(b, &o.Value)
	case o.Action == TxnPatch:
		return fields.decodePatch(b, &o.Value)
	case fields.describesValue():
		return errUnexpectedValue
	}
	return nil
}

// AppendTxn appends the request body of a transaction. Each operation becomes one JSON object, whatever
// bytes it holds. Unlike encoding/json, it preserves values byte for byte.
//
// It is internal to Rondo, and may change in any release.
func AppendTxn(dst []byte, operations []TxnOperation) []byte {
	dst = append(dst, '[')
	for i := range operations {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendTxnOperation(dst, &operations[i])
	}
	return append(dst, ']')
}

func appendTxnOperation(dst []byte, o *TxnOperation) []byte {
	dst = AppendString(append(dst, `{"bucket":`...), o.Bucket)
	if o.Action != "" { // the node explains what is missing
		dst = AppendString(append(dst, ','), string(o.Action))
		dst = AppendKey(append(dst, ':'), string(o.Key))
	}
	switch o.Action {
	case TxnPut:
		dst = AppendVersion(append(dst, ','), o.Value)
	case TxnPatch:
		dst = appendPatch(dst, o.Value.Data)
	default:
	}
	return closeOperation(dst, o.TTL, o.Context)
}

// TxnResult is the response to a transaction that has committed.
type TxnResult struct {
	ResponseMeta
	// Revision is the new revision of all written keys. It is "" if nothing was written.
	Revision string `json:"revision,omitempty"`
	// Replayed means that an earlier request with the same Idempotency-Key had committed the
	// transaction. The response then has no results.
	Replayed bool `json:"replayed,omitempty"`
	// Results are in the order of the operations.
	Results []TxnOperationResult `json:"results,omitempty"`
	Receipt TxnReceipt           `json:"receipt"`
}

// TxnOperationResult is the state of one key after a transaction.
type TxnOperationResult struct {
	// Context is the key's revision, or NoContext if it has no value. It can be the next condition.
	Context string `json:"context"`
	// Values has the value of a get, or of a write with return=value. It is empty if there is none.
	Values []Value `json:"values,omitzero"`
}

// TxnReceipt reports how a transaction was executed.
type TxnReceipt struct {
	Keys int `json:"keys"`
	// Attempts is how often the keys were locked. It is 0 for a read that needed no locks.
	Attempts    int    `json:"attempts"`
	Ring        uint64 `json:"ring"`
	Coordinator string `json:"coordinator"` // node name
	Region      string `json:"region"`      // of the coordinator
}

// FailedOperation is an operation because of which a transaction was rejected.
type FailedOperation struct {
	Index  int    `json:"index"` // in the request, from 0
	Code   Code   `json:"code"`
	Detail string `json:"detail"`
	// Context comes with CodePreconditionFailed: the key's revision, or NoContext if it has no value.
	Context string `json:"context,omitempty"`
}

// TxnLock is a transaction's lock on a key.
type TxnLock struct {
	Transaction string    `json:"transaction"` // opaque; the same on all keys of one attempt
	Since       time.Time `json:"since"`       // when the key was locked
}

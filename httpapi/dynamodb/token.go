package dynamodb

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/table/item"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/storage/vclock"
)

// DynamoDB's limits of a ClientRequestToken.
const (
	maxTokenLength = 36 // characters
	tokenTTL       = 10 * time.Minute
)

// errReplayed rejects a transaction that has committed before. The client gets a success.
var errReplayed = errors.New("the request has already been applied")

func readRequestToken(r *item.Reader) string {
	token := r.Text()
	if token == "" || utf8.RuneCountInString(token) > maxTokenLength {
		r.Fail(item.ConstraintError("ClientRequestToken", token, "have length between 1 and %d", maxTokenLength))
	}
	return token
}

// tokenOperation makes a ClientRequestToken one more key of its transaction. It is therefore stored if
// and only if the transaction commits, and a concurrent duplicate waits for its lock.
func tokenOperation(user, token string, actions []*action) txn.Operation {
	digest := digestActions(actions)
	evaluate := func(current vclock.Object) (*request.Value, error) {
		stored := storedValue(current)
		switch {
		case stored == nil:
			return &request.Value{ContentType: vclock.TypeBytes, Bytes: digest, TTL: tokenTTL}, nil
		case bytes.Equal(stored.Value, digest):
			return nil, errReplayed
		}
		return nil, newError(idempotentMismatch, api.CodeInvalidArgument, "this ClientRequestToken was used for different TransactItems in the last 10 minutes: use a new token for each transaction")
	}
	return txn.Operation{Key: txn.TokenKey(user + "/" + token), Writes: true, Evaluate: evaluate}
}

// digestActions hashes the decoded actions, because SDKs may write the same JSON in another order.
// Decoded items are sorted, and so are the maps that fmt prints.
func digestActions(actions []*action) []byte {
	hash := sha256.New()
	var buf []byte
	for _, a := range actions {
		p := &a.params
		expressions := map[string]string{}
		for _, e := range p.expressions {
			expressions[e.parameter] = e.text
		}
		buf = fmt.Appendf(buf[:0], "%s %q %q %q %q", a.kind, a.key.Bucket, a.key.Name, expressions, p.placeholders.Names)
		buf = p.placeholders.Values.AppendWire(buf)
		buf = p.item.AppendWire(buf)
		hash.Write(buf)
	}
	return hash.Sum(nil)
}

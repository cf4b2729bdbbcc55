package txn

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Token makes a transaction commit at most once within api.TxnIdempotencyTTL, however often it is sent. It
// is one more key of the transaction, in a hidden bucket. It is therefore recorded if and only if the
// transaction commits, and a concurrent copy waits for its lock.
type Token struct {
	User string // each user has separate tokens
	Name string // any string that the client has chosen

	// Fingerprint is a hash of the request, which tells a retry from another use of the name.
	Fingerprint [sha256.Size]byte
}

// ErrTokenReused is the cause of the error for a token that was recorded with another fingerprint.
var ErrTokenReused = errors.New("its token belongs to another transaction")

// Key returns the register of the token, for a transaction whose decision has n replicas.
func (t *Token) Key(n int) ring.Key {
	hash := sha256.Sum256(fmt.Appendf(nil, "%d:%s%s", len(t.User), t.User, t.Name))
	return ring.NewKey(bucket.TxnTokens(n), base64.RawURLEncoding.EncodeToString(hash[:]))
}

// tokenRecord is the value of a token's register, which is stored on disk.
type tokenRecord struct {
	fingerprint []byte
	revision    uint64 // of the transaction
}

var errCorruptToken = errors.New("the token of a transaction is corrupt")

func (r *tokenRecord) Wire(c *wire.Codec) {
	c.Raw(&r.fingerprint, sha256.Size)
	c.Fixed64(&r.revision)
}

// isRecorded reports whether the register of a token, which may be the zero Object, proves a commit.
func isRecorded(token vclock.Object) bool { return token.CountValues() > 0 }

// tokenWrite returns the write that records a transaction's revision in the locked register of its token.
func (t *transaction) tokenWrite(locked vclock.Object, revision uint64) (keyWrite, *request.Error) {
	now, e := t.leaderTime(t.token, locked)
	if e != nil {
		return keyWrite{}, e
	}
	recorded := vclock.Sibling{
		// The transaction's revision may come from a wrong clock, which would delay the token's collection.
		Time:        register.TxnRevision(locked.MaxTime(), now),
		Expiry:      now + uint64(api.TxnIdempotencyTTL+t.m.config.Lag()), // it must not end early
		ContentType: vclock.TypeBytes,
		Value:       wire.Marshal(nil, &tokenRecord{fingerprint: t.request.Token.Fingerprint[:], revision: revision}),
	}
	if max(recorded.Time, recorded.Expiry) > request.MaxTimestamp {
		return keyWrite{}, request.Reject(api.CodeQuorumUnavailable, "cannot timestamp the transaction, because the clock of a node is beyond the year 2250: correct it")
	}
	return keyWrite{key: t.keys[t.token], TxnWrite: register.TxnWrite{Version: recorded}}, nil
}

// replay answers a request whose token is recorded. It needs neither locks nor a commit, and the caller
// must have begun to release any locks that it holds.
func (t *transaction) replay(ctx context.Context, token vclock.Object) (Result, *request.Error) {
	var original tokenRecord
	if err := wire.Unmarshal(wire.NewReader(token.Siblings[0].Value, errCorruptToken), &original); err != nil {
		return Result{}, request.Reject(api.CodeInternal, "%v", err)
	}
	if [sha256.Size]byte(original.fingerprint) != t.request.Token.Fingerprint {
		e := request.Reject(api.CodeInvalidArgument, "the transaction was refused")
		e.Err = ErrTokenReused
		return Result{}, e
	}

	// The original may have released its token before its other keys.
	var written []ring.Key
	for i, op := range t.request.Operations {
		if op.Writes {
			written = append(written, t.keys[i])
		}
	}
	if !t.awaitReleased(ctx, written) {
		return Result{}, unreleasedError(original.revision)
	}
	return Result{Revision: original.revision, Replayed: true}, nil
}

// replayOrRefuse answers a request that cannot lock its token, because writes are being refused. That can
// last for longer than the token, so this may be the client's only chance to learn of an earlier commit.
func (t *transaction) replayOrRefuse(ctx context.Context, refusal *request.Error) (Result, *request.Error) {
	if !t.hasToken() {
		return Result{}, refusal
	}
	token, e := t.read(ctx, t.keys[t.token])
	switch {
	case e != nil:
		return Result{}, notApplied(e)
	case isRecorded(token):
		return t.replay(ctx, token)
	}
	return Result{}, refusal
}

// findTokenWithOtherN returns the token's register if a transaction with another n has recorded it, and
// otherwise the zero Object. That is a different request, or this one before a bucket was dropped and
// created again. Most clusters use only one n, and read nothing here.
func (t *transaction) findTokenWithOtherN(ctx context.Context) (vclock.Object, *request.Error) {
	if !t.hasToken() {
		return vclock.Object{}, nil
	}
	for _, n := range t.m.config.Buckets.TxnReplicaCounts() {
		if n == t.n {
			continue
		}
		key := t.request.Token.Key(n)
		if !t.m.registers.HasMajority(key) {
			continue // the transaction must tolerate as many failures as its own n allows
		}
		token, e := t.read(ctx, key)
		if e != nil || isRecorded(token) {
			return token, e
		}
	}
	return vclock.Object{}, nil
}

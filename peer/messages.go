package peer

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"strconv"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Op is the kind of a request. The numbers are part of the protocol and never change their meaning.
type Op uint8

// The ops. Those marked "Call" are served by Handler.Call, and their payloads are opaque here. Numbers 5, 6
// and 15 are no longer in use.
const (
	OpNone           Op = 0 // a withdrawn request, which the server skips
	OpRead           Op = 1
	OpWrite          Op = 2
	OpCoordinate     Op = 3  // Call: coordinate a forwarded write
	OpList           Op = 4  // Call: list the keys of a bucket
	OpPrepare        Op = 7  // Call: promise a ballot for linearizable keys (Paxos phase 1)
	OpPing           Op = 8  // served by the server itself
	OpRefuse         Op = 9  // the client refuses this server; the payload says why
	OpRepair         Op = 10 // Call: the methods of package rpc for anti-entropy
	OpFallback       Op = 11 // Call: write to and read from a fallback replica
	OpControl        Op = 12 // Call: all other methods of package rpc
	OpWriteBatch     Op = 13 // Call: merge many objects
	OpReadBatch      Op = 14 // Call: read many keys
	OpChanges        Op = 16 // Call: wait for keys to change, for watchers; a long poll
	OpForwardedBatch Op = 17 // Call: coordinate many forwarded writes of a batch
	OpLock           Op = 18 // Call: OpCoordinate for a lock of a transaction
	OpFinishTxn      Op = 19 // Call: OpCoordinate for a decision or a release of a transaction
	OpPart           Op = 20 // a part that a multipart request awaits; served by the server itself
	OpLease          Op = 21 // Call: renew or end the leases of forwarded writes and locks
)

var opNames = [...]string{
	OpNone:           "none",
	OpRead:           "read",
	OpWrite:          "write",
	OpCoordinate:     "coordinate",
	OpList:           "list",
	OpPrepare:        "prepare",
	OpPing:           "ping",
	OpRefuse:         "refuse",
	OpRepair:         "repair",
	OpFallback:       "fallback",
	OpControl:        "control",
	OpWriteBatch:     "write_batch",
	OpReadBatch:      "read_batch",
	OpChanges:        "changes",
	OpForwardedBatch: "forwarded_batch",
	OpLock:           "lock",
	OpFinishTxn:      "finish_txn",
	OpPart:           "part",
	OpLease:          "lease",
}

// String returns the op's name in messages and metrics.
func (o Op) String() string {
	if int(o) < len(opNames) && opNames[o] != "" {
		return opNames[o]
	}
	return "op " + strconv.Itoa(int(o))
}

// isLongPoll reports whether the handler may delay its response until it has something to report. See
// the package comment.
func (o Op) isLongPoll() bool { return o == OpChanges }

// allowedFlags returns the flags that a request may have. An unknown flag is rejected, never
// ignored.
func allowedFlags(o Op) byte {
	switch o {
	case OpRead:
		return flagDigestOnly | flagIfSmall | flagLimit
	case OpWrite:
		return flagSync | flagRepair | flagMultipart
	case OpWriteBatch:
		return flagMultipart
	}
	return 0
}

// encodeReadMode returns the flags of an OpRead, and the bytes that follow its key.
func encodeReadMode(mode message.ReadMode) (flags byte, rest []byte) {
	if mode.DigestOnly {
		flags = flagDigestOnly
	}
	switch mode.Limit {
	case 0:
		return flags, nil
	case message.SmallObject:
		return flags | flagIfSmall, nil
	}
	return flags | flagLimit, binary.BigEndian.AppendUint32(nil, uint32(min(mode.Limit, math.MaxInt32)))
}

// parseReadMode reverses encodeReadMode.
func parseReadMode(flags byte, rest []byte) (message.ReadMode, error) {
	mode := message.ReadMode{DigestOnly: flags&flagDigestOnly != 0}
	if flags&flagIfSmall != 0 {
		mode.Limit = message.SmallObject
	}
	if flags&flagLimit == 0 && len(rest) == 0 {
		return mode, nil
	}
	if flags&flagLimit == 0 || len(rest) != 4 {
		return message.ReadMode{}, errMessage
	}
	mode.Limit = int(min(binary.BigEndian.Uint32(rest), math.MaxInt32))
	return mode, nil
}

// errMessage marks a payload that is not valid for its op.
var errMessage = errors.New("malformed message")

// A key is encoded as a byte of flags, the lengths of bucket and name, then both. The receiver
// recomputes the token, unless the key has been moved (see ring.Key.IsRelocated): then the token (8
// bytes) follows.
const keyMoved = 1

// keySize returns an upper bound of the encoded size of a key.
func keySize(k ring.Key) int { return 1 + 2*binary.MaxVarintLen32 + len(k.Bucket) + len(k.Name) + 8 }

func appendKey(b []byte, k ring.Key) []byte {
	var flags byte
	if k.IsRelocated() {
		flags = keyMoved
	}
	b = append(b, flags)
	b = binary.AppendUvarint(b, uint64(len(k.Bucket)))
	b = binary.AppendUvarint(b, uint64(len(k.Name)))
	b = append(b, k.Bucket...)
	b = append(b, k.Name...)
	if flags == keyMoved {
		b = binary.BigEndian.AppendUint64(b, k.Token)
	}
	return b
}

// parseKey decodes a key and returns the bytes that follow it. The key is a copy, made with one
// allocation.
func parseKey(b []byte) (k ring.Key, rest []byte, err error) {
	r := wire.NewReader(b, errMessage)
	moved := r.Flags(keyMoved) != 0
	bucketLen := r.ListLen(1)
	nameLen := r.ListLen(1)
	both := string(r.ReadN(uint64(bucketLen + nameLen)))
	if r.Err() != nil {
		return ring.Key{}, nil, r.Err()
	}
	k = ring.NewKey(both[:bucketLen], both[bucketLen:])
	if moved {
		var ok bool
		k, ok = k.WithToken(r.Fixed64())
		if !ok {
			r.Fail("token of another key")
		}
	}
	return k, r.Rest(), r.Err()
}

// The response to a read is the digest, the stable timestamp and the wall clock (8 bytes each), a
// byte of flags, and the object, which is empty if only the digest was asked for or the key was never
// written. The lowest bit of the flags is set if the object is dirty, and the others are the freshness.
// If the flags are sizeOnlyReply, the size of the object takes the place of the digest.
const (
	readReplyHead = 25
	sizeOnlyReply = 0x80
)

// appendReadReplyHead appends everything but the object, which the caller appends without an extra
// copy.
func appendReadReplyHead(b []byte, result message.ReadResult) []byte {
	b = binary.BigEndian.AppendUint64(b, cmp.Or(uint64(result.Size), result.Digest))
	b = binary.BigEndian.AppendUint64(b, result.StableTimestamp)
	b = binary.BigEndian.AppendUint64(b, result.Time)
	flags := byte(result.Freshness) << 1
	if result.Dirty {
		flags |= 1
	}
	if result.Size > 0 {
		flags = sizeOnlyReply
	}
	return append(b, flags)
}

// parseReadReply decodes the response to a read. The object aliases b, and is nil if there is none.
func parseReadReply(b []byte) (message.ReadResult, error) {
	if len(b) == readReplyHead && b[24] == sizeOnlyReply {
		size := binary.BigEndian.Uint64(b)
		if size == 0 { // it would look like a missing key
			return message.ReadResult{}, errMessage
		}
		return message.ReadResult{Size: int(min(size, MaxFrame))}, nil
	}
	if len(b) < readReplyHead || message.Freshness(b[24]>>1) > message.Restarted {
		return message.ReadResult{}, errMessage
	}
	result := message.ReadResult{
		Digest:          binary.BigEndian.Uint64(b),
		StableTimestamp: binary.BigEndian.Uint64(b[8:]),
		Time:            binary.BigEndian.Uint64(b[16:]),
		Dirty:           b[24]&1 != 0,
		Freshness:       message.Freshness(b[24] >> 1),
	}
	if len(b) > readReplyHead {
		result.Object = b[readReplyHead:]
	}
	return result, nil
}

// wireError is an error as it is sent to the caller: outcome (1 byte), 1 if not applied (1 byte),
// the newer ring version if that was the reason (8 bytes), text.
type wireError struct {
	outcome    byte // index into outcomes
	notApplied bool
	newerRing  uint64
	text       string
}

const (
	wireErrorHead = 10      // bytes before the text
	maxErrorText  = 1 << 10 // bytes; longer texts are truncated
)

// outcomes lists the outcomes by their code on the wire.
var outcomes = [...]string{
	OutcomeError, OutcomeTimeout, OutcomeUnreachable, OutcomeOverloaded, OutcomeStale, OutcomeFull, OutcomeIncomplete,
}

func appendWireError(b []byte, f wireError) []byte {
	notApplied := byte(0)
	if f.notApplied {
		notApplied = 1
	}
	b = append(b, f.outcome, notApplied)
	b = binary.BigEndian.AppendUint64(b, f.newerRing)
	return append(b, humanize.Truncate(f.text, maxErrorText)...)
}

func parseWireError(b []byte) (wireError, error) {
	if len(b) < wireErrorHead || len(b) > wireErrorHead+maxErrorText {
		return wireError{}, errMessage
	}
	if int(b[0]) >= len(outcomes) || b[1] > 1 {
		return wireError{}, errMessage
	}
	return wireError{
		outcome:    b[0],
		notApplied: b[1] == 1,
		newerRing:  binary.BigEndian.Uint64(b[2:]),
		text:       string(b[wireErrorHead:]),
	}, nil
}

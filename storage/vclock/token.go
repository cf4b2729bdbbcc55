package vclock

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
)

// MaxToken is the maximum length of a token from a client, in bytes of its base64url text.
const MaxToken = 4096

// ErrToken means that a client's token is malformed, truncated or altered, or belongs to another key or
// cluster. It must never be treated as "no context", because a blind write would supersede versions
// that the client has not seen.
var ErrToken = errors.New("not a context of this key in this cluster")

// The layout of a token before base64url encoding: version(1) time(8) clock checksum(8).
const (
	tokenVersion = 1
	checksumLen  = 8
	maxClockLen  = MaxToken/4*3 - 1 - 8 - checksumLen
	countBytes   = 2 // maximum length of the number of vector or cloud entries

	// maxRevisionLen is the maximum length of a register's token, which is its revision in decimal.
	// All other tokens are longer.
	maxRevisionLen = 19

	// maxCounter is higher than any store can count. A token with a higher counter is rejected, because
	// it could make counters overflow.
	maxCounter = 1 << 62
)

// TokenCodec converts contexts to the opaque tokens that clients hold, and back. A token has a checksum
// that covers the cluster's identity, the bucket and the key. It protects against accidents and
// mistakes, not against forgery: neither the identity nor the content of a token is secret. TokenCodec
// is immutable and safe for concurrent use.
type TokenCodec struct {
	clusterKey [sha256.Size]byte // hash of the cluster's identity
	encoding   *base64.Encoding
}

// NewTokenCodec returns the codec of the cluster with this identity.
func NewTokenCodec(cluster string) *TokenCodec {
	return &TokenCodec{
		clusterKey: sha256.Sum256([]byte("rondo context\x00" + cluster)),
		encoding:   base64.RawURLEncoding.Strict(), // requires zero padding bits, so each token has one text
	}
}

// Encode encodes a context as the base64url token of one key. Contexts from Object.Context and
// Context.With give at most MaxToken bytes. A larger context gives a longer token, which Decode
// rejects.
func (codec *TokenCodec) Encode(bucket, key string, c Context) string {
	var buf [384]byte
	return string(codec.AppendEncoded(buf[:0], bucket, key, c))
}

// AppendEncoded appends the token that Encode returns to dst. It does not allocate if dst has room.
func (codec *TokenCodec) AppendEncoded(dst []byte, bucket, key string, c Context) []byte {
	if c.IsRevision() {
		return strconv.AppendUint(dst, c.Time, 10)
	}
	var buf [256]byte
	body := append(buf[:0], tokenVersion)
	body = binary.BigEndian.AppendUint64(body, c.Time)
	body = AppendClock(body, c.Clock)
	sum := codec.checksum(bucket, key, body)
	return codec.encoding.AppendEncode(dst, append(body, sum[:checksumLen]...))
}

// Decode decodes a token that Encode produced for the same key. Its only error is ErrToken.
func (codec *TokenCodec) Decode(bucket, key, token string) (Context, error) {
	if len(token) <= maxRevisionLen {
		revision, err := strconv.ParseUint(token, 10, 63)
		hasLeadingZero := len(token) > 1 && token[0] == '0' // Encode never writes one
		if err != nil || hasLeadingZero {
			return Context{}, ErrToken
		}
		return RevisionContext(revision), nil
	}

	// The base64 decoder would skip line breaks, so that two texts would be accepted as one token.
	hasLineBreak := strings.IndexByte(token, '\r') >= 0 || strings.IndexByte(token, '\n') >= 0
	if len(token) > MaxToken || hasLineBreak {
		return Context{}, ErrToken
	}
	decoded, err := codec.encoding.DecodeString(token)
	if err != nil || len(decoded) < 1+8+checksumLen {
		return Context{}, ErrToken
	}
	body := decoded[:len(decoded)-checksumLen]
	sum := codec.checksum(bucket, key, body)
	if subtle.ConstantTimeCompare(sum[:checksumLen], decoded[len(body):]) != 1 {
		return Context{}, ErrToken
	}
	r := reader{Reader: wire.NewReader(body, ErrToken)}
	r.ExpectVersion(tokenVersion)
	c := Context{Time: r.Fixed64(), Clock: r.readClock()}
	if r.Finish() != nil || c.Clock.maxCounter() > maxCounter {
		return Context{}, ErrToken
	}
	return c, nil
}

// checksum hashes the cluster's key, the lengths and bytes of bucket and key, and the body. Tokens
// contain only the first checksumLen bytes, which prevents length extension.
func (codec *TokenCodec) checksum(bucket, key string, body []byte) [sha256.Size]byte {
	var buf [1024]byte
	message := append(buf[:0], codec.clusterKey[:]...)
	message = binary.AppendUvarint(message, uint64(len(bucket)))
	message = append(message, bucket...)
	message = binary.AppendUvarint(message, uint64(len(key)))
	message = append(message, key...)
	message = append(message, body...)
	return sha256.Sum256(message)
}

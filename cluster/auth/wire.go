package auth

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/internal/wire"
)

// listVersion is the first byte of an encoded list.
const listVersion = 1

// ErrEncoding is wrapped by the errors of Decode.
var ErrEncoding = errors.New("malformed user list")

// Encode returns the canonical encoding of the list: equal lists have equal encodings. An empty list
// is encoded as no bytes.
func (l *List) Encode() []byte {
	if len(l.users) == 0 {
		return nil
	}
	users := userList(l.users)
	return wire.Marshal([]byte{listVersion}, &users)
}

// Decode is the inverse of List.Encode. It accepts only the canonical encoding, and only valid users
// who share no password.
func Decode(encoded []byte) (*List, error) {
	if len(encoded) == 0 {
		return newList(nil), nil
	}
	var users userList
	reader := wire.NewReader(encoded, ErrEncoding)
	reader.ExpectVersion(listVersion)
	if err := wire.Unmarshal(reader, &users); err != nil {
		return nil, err
	}

	list := newList(users)
	if !bytes.Equal(list.Encode(), encoded) {
		return nil, fmt.Errorf("%w: not the canonical encoding", ErrEncoding)
	}
	for _, user := range users {
		if other := list.userSharingPassword(user); other != nil {
			return nil, fmt.Errorf("%w: users %s and %s have the same password", ErrEncoding, user.Name, other.Name)
		}
	}
	return list, nil
}

// encodedSize returns the size in bytes of a list with only this user, without the version.
func encodedSize(user User) int {
	return len(wire.Marshal(nil, &userList{user}))
}

// userList is what follows the version in an encoded list.
type userList []User

// Wire encodes or decodes the users. When decoding, it checks the invariants that List.With ensures.
func (l *userList) Wire(c *wire.Codec) {
	const minUserSize = 1 + 1 + sha256.Size + 1 // name, flags, password hash, number of grants
	previousName := ""
	wire.List(c, (*[]User)(l), minUserSize, func(user *User) {
		user.wire(c)
		c.Check(user.Name > previousName, "users out of order")
		previousName = user.Name
		if c.Reading && c.Err() == nil {
			if err := user.validate(); err != nil {
				c.Fail(err.Error())
			}
		}
	})
	c.Check(len(*l) <= MaxUsers, "too many users")
}

// wire encodes or decodes one user.
func (u *User) wire(c *wire.Codec) {
	wire.Text(c, &u.Name)
	hasExpiry := !u.Expires.IsZero()
	hasOldPassword := !u.OldPasswordExpires.IsZero()
	c.Bools(&hasExpiry, &hasOldPassword)

	wireHash(c, &u.passwordHash)
	if hasOldPassword {
		wireHash(c, &u.oldPasswordHash)
		wireTime(c, &u.OldPasswordExpires)
	}
	if hasExpiry {
		wireTime(c, &u.Expires)
	}

	var previous Grant
	wire.List(c, &u.Grants, 3, func(grant *Grant) {
		wire.Int(c, &grant.Action, 0, Manage)
		wire.Text(c, &grant.Bucket)
		wire.Text(c, &grant.Prefix)
		c.Check(compareGrants(previous, *grant) < 0, "grants out of order")
		previous = *grant
	})
}

// wireHash encodes or decodes a password hash.
func wireHash(c *wire.Codec, h *hash) {
	raw := h[:]
	c.Raw(&raw, len(h))
	if c.Reading && c.Err() == nil {
		copy(h[:], raw)
	}
}

// wireTime encodes or decodes a time after 1970, in Unix seconds.
func wireTime(c *wire.Codec, t *time.Time) {
	seconds := uint64(max(t.Unix(), 1))
	c.Uvarint(&seconds)
	c.Check(seconds > 0 && seconds < 1<<40, "bad time")
	if c.Reading {
		*t = time.Unix(int64(seconds), 0).UTC()
	}
}

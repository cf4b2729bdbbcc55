package ops

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/bits"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

const (
	// Sealed users are padded to a power of two of at least this size, so that it does not reveal their number.
	minSealedUsers = 1 << 10

	// maxSealedUsersBody has room for ring.MaxParts of users, as padded JSON in base64.
	maxSealedUsersBody = 24 << 20
)

// SealUsers returns the users with their password hashes, in a form that only the cluster secret opens.
func (s *Service) SealUsers(context.Context, NoInput) (api.SealedUsers, error) {
	users := s.formatUsers(ListUsersQuery{withHashes: true})
	if len(users) == 0 {
		return api.SealedUsers{}, nil
	}
	if s.config.Secret == nil {
		return api.SealedUsers{}, problem.Reject(api.CodeConflict, "this node has no cluster secret (--secret-file, RONDO_SECRET_FILE)")
	}
	text, err := json.Marshal(users)
	if err != nil {
		return api.SealedUsers{}, fmt.Errorf("encode users: %w", err)
	}
	paddedSize := max(minSealedUsers, 1<<bits.Len(uint(len(text))))
	text = append(text, bytes.Repeat([]byte(" "), paddedSize-len(text))...)
	sealed, fingerprint := s.config.Secret.SealUsers(text)
	return api.SealedUsers{Sealed: sealed, Fingerprint: fingerprint}, nil
}

// SealedUsersInput is the input of Service.UnsealUsers.
type SealedUsersInput struct {
	body api.SealedUsers
}

func (in *SealedUsersInput) readRequest(c *call.Call) error {
	c.LogDetails.ExportsHashes = true
	if err := c.ReadBody(maxSealedUsersBody); err != nil {
		return err
	}
	return call.DecodeJSON(c.Body, &in.body, "send a response of GET /v1/cluster/backup/users")
}

// UnsealUsers is the inverse of SealUsers. It changes nothing.
func (s *Service) UnsealUsers(_ context.Context, in SealedUsersInput) (users api.Users, err error) {
	if s.config.Secret == nil {
		return users, problem.Reject(api.CodeConflict, "this node has no cluster secret (--secret-file, RONDO_SECRET_FILE)")
	}
	text, err := s.config.Secret.UnsealUsers(in.body.Sealed)
	if err != nil {
		return users, problem.Reject(api.CodeConflict, "no cluster secret of this node opens the users")
	}
	err = json.Unmarshal(text, &users.Users)
	return users, err
}

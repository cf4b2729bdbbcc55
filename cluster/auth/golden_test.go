package auth

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	const password = "rondo_000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
	accessKey, err := AccessKey("alice", password)
	require.NoError(t, err)
	users := userList{
		{Name: "alice", passwordHash: hashPassword(password), Grants: []Grant{{Action: Admin}}},
		{
			Name:               "bob",
			passwordHash:       hash{1},
			oldPasswordHash:    hash{2},
			OldPasswordExpires: time.Unix(1000, 0).UTC(),
			Expires:            time.Unix(2000, 0).UTC(),
			Grants:             []Grant{{Action: Read, Bucket: "b", Prefix: "p"}, {Action: Write, Bucket: "c"}},
		},
	}
	golden.Check(t,
		golden.Constant("version", listVersion),
		golden.Constant("actions", []int{int(Read), int(Write), int(Observe), int(Admin)}),
		golden.Constant("access key", accessKey),
		golden.Wire("users", users),
	)
}

package bulk

import (
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/bulk/input"
)

func TestDryRunKnowsWhatOnlyAdminsCanRestore(t *testing.T) {
	siblings := slices.Repeat([]api.Value{{ContentType: "text/plain"}}, api.MaxVersions+1)
	records := []record{{Record: input.Record{Key: "k", Values: siblings}}}
	for text, want := range map[string]int{"admin": http.StatusOK, "write b": http.StatusBadRequest} {
		grant, err := auth.ParseGrant(text)
		require.NoError(t, err)
		d := dryRun{bucket: "b", settings: api.DefaultBucket, user: auth.User{Grants: []auth.Grant{grant}}}
		assert.Equal(t, want, d.results(records)[0].Status, text)
	}
}

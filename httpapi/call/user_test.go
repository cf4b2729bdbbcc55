package call

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/quorum/request"
)

func TestContextNamesAUserWithAQuota(t *testing.T) {
	for want, account := range map[string]*quota.Account{"alice": new(quota.Tracker).Account("alice"), "": nil} {
		c := &Call{env: &Env{}, Request: &http.Request{}}
		c.SetUser(&auth.User{Name: "alice"}, account)
		ctx, cancel := c.Context()
		assert.Equal(t, want, request.UserOf(ctx))
		cancel()
	}
}

package node

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// A context from another cluster is rejected, even for the same bucket and key.
func TestContextOfAnotherCluster(t *testing.T) {
	t.Parallel()
	a, b := startThreeNodes(t), newCluster(t, 0)
	b.start("m1")
	b.awaitReady()
	_, header, _ := a.do("PUT", a.url("n1")+"/v1/kv/b/k", "1")
	token := header.Get("Rondo-Context")
	if token == "" {
		t.Fatal("no context in the answer of a PUT")
	}
	status, _, body := b.do("PUT", b.url("m1")+"/v1/kv/b/k", "2", "Rondo-Context", token)
	assert.Equal(t, 400, status, "PUT with a context of another cluster")
	assert.Contains(t, string(body), "invalid_argument")
	assert.Contains(t, string(body), "not_applied")
}

// A node that has no ring yet reports that it is not ready, and why.
func TestNotReady(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start("n1")
	for _, method := range []string{"GET", "PUT", "DELETE"} {
		status, _, body := c.do(method, c.url("n1")+"/v1/kv/b/k", "")
		assert.Equal(t, 503, status, "%s without a ring", method)
		assert.Contains(t, string(body), "not_ready", "%s without a ring", method)
		assert.Contains(t, string(body), "founders", "%s without a ring", method)
	}
	status, _, body := c.do("GET", c.url("n1")+"/livez", "")
	assert.Equal(t, 200, status, "/livez without a ring: %s", body)
	var self api.Node
	c.get(c.url("n1")+"/v1/node", &self)
	if !slices.Contains(self.Settings, api.ConfigValue{Name: "founders", Value: "n1,n2,n3"}) {
		t.Errorf("settings: got %v, want founders=n1,n2,n3 among them", self.Settings)
	}
}

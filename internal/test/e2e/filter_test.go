//go:build system

package e2e

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestFilterFlags(t *testing.T) {
	t.Parallel()
	const cheap = `{"price":{"$lt":10}}`
	node := startCluster(t, 1)[0]
	node.cli("put", "products", "tea", `{"name":"tea","price":4.50}`)
	node.cli("put", "products", "wine", `{"name":"wine","price":20}`)

	assert.Equal(t, "tea\n", node.cli("list", "products", "--where", cheap))
	assert.Equal(t, "1\n", node.cli("list", "products", "--where", cheap, "--count"))
	assert.Contains(t, node.cli("list", "products", "--where", cheap, "--fields", "name"), `{"name":"tea"}`)
	assert.Equal(t, `{"price":4.50}`, node.cli("get", "products", "tea", "--fields", "price"))
	assert.Contains(t, node.cli("get", "products", "tea", "wine", "--fields", "price"), `{"price":20}`)

	for want, args := range map[string][]string{
		"omit --fields": {"list", "products", "--count"},
		"would erase":   {"get", "products", "tea", "--context-file", t.TempDir() + "/context"},
	} {
		out, err := exec.CommandContext(t.Context(), binary, append(args, "--fields", "name", "--node", node.url)...).CombinedOutput()
		assert.Error(t, err, args)
		assert.Contains(t, string(out), want)
	}
}

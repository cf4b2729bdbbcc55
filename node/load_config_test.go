package node

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func loadWithFlag(name, value string) (Config, error) {
	flag := func(asked string) (string, bool) { return value, asked == name }
	noVariable := func(string) (string, bool) { return "", false }
	return LoadConfig("", flag, noVariable)
}

func TestTrustedProxiesSetting(t *testing.T) {
	config, err := loadWithFlag("trusted-proxies", "10.0.0.0/8, 192.0.2.1,fd00::/8,::1")
	got := fmt.Sprint(config.TrustedProxies)
	require.NoError(t, err)
	assert.Equal(t, "[10.0.0.0/8 192.0.2.1/32 fd00::/8 ::1/128]", got)
}

func TestInvalidOriginsAndProxies(t *testing.T) {
	for _, c := range []struct{ name, value, want string }{
		{"cors-origins", "https://app.example.com,*", "wildcards are not supported"},
		{"trusted-proxies", "proxy.example.com", "use an IP address"},
		{"trusted-proxies", "10.0.0.1:8080", "use an IP address"},
		{"trusted-proxies", "::ffff:10.0.0.1", "dotted form"},
		{"trusted-proxies", "10.0.0.1/8", "use 10.0.0.1 for one proxy, or 10.0.0.0/8"},
	} {
		_, err := loadWithFlag(c.name, c.value)
		if assert.ErrorContains(t, err, c.want, "--%s %s", c.name, c.value) {
			assert.Regexp(t, "^--"+c.name, err.Error(), "--%s %s", c.name, c.value)
		}
	}
}

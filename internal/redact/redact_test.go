package redact

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestKey(t *testing.T) {
	assert.Equal(t, "sha256:ba78", Key("abc"), "as printed by: printf %s abc | sha256sum")
	assert.Equal(t, Key("abc"), Key([]byte("abc")))
	assert.Empty(t, Key(""))
}

func TestMessage(t *testing.T) {
	const format = `index "a": key %s of bucket b is busy, and so is key %[1]s of bucket c`
	for _, key := range []string{"abc", `a" of bucket \`, "\xff\n", `key "x" of bucket`} {
		assert.Equal(t, fmt.Sprintf(format, Key(key)), Message(fmt.Sprintf(format, fmt.Sprintf("%q", key))))
	}
	assert.NotContains(t, Message(`key "secret\q" of bucket b`), "secret")
}

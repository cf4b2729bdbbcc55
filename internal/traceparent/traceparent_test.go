package traceparent

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTraceID(t *testing.T) {
	const trace, parent = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	const ids = "-" + trace + "-" + parent + "-"
	for _, valid := range []string{"00" + ids + "01", "00" + ids + "00", "cc" + ids + "09", "cc" + ids + "01-more-fields"} {
		assert.Equal(t, trace, TraceID(valid), "%q", valid)
	}
	for _, invalid := range []string{
		"",
		"ff" + ids + "01",
		"0g" + ids + "01",
		"000" + ids + "01",
		"00" + ids + "1",
		"00" + ids + "0x",
		"00" + ids + "01-more",
		"cc" + ids + "01more",
		"cc" + ids + "01-line\nbreak",
		"00" + strings.ToUpper(ids) + "01",
		"00-" + strings.Repeat("0", 32) + "-" + parent + "-01",
		"00-" + trace + "-" + strings.Repeat("0", 16) + "-01",
		"00-" + parent + "-" + trace + "-01",
		"00" + ids + "01,00" + ids + "01", // two headers that a proxy has joined
	} {
		assert.Empty(t, TraceID(invalid), "%q", invalid)
	}
}

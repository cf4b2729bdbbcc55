package httpapi

import (
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/stretchr/testify/assert"
)

// testPreviews checks that reads, listings and explanations return the beginning and the size of a
// value, and no more of it.
func testPreviews(c *client) {
	bucket := fresh("preview-")
	value := `"` + strings.Repeat("é", 40_000) + `"`
	c.want(200, put("/v1/kv/"+bucket+"/k?w=all", value))

	targets := []string{"/v1/kv/" + bucket + "/k?", "/v1/kv/" + bucket + "?values=true&", "/v1/explain/" + bucket + "/k?"}
	for _, target := range targets {
		for _, size := range []int{2, len(value) - 1, len(value) + 1} { // 2 ends within a character
			body := string(c.want(200, get(fmt.Sprintf("%spreview=%d", target, size))).Body)
			beginning := base64.StdEncoding.EncodeToString([]byte(value[:min(size, len(value))]))
			want := fmt.Sprintf(`{"preview":%q,"size":%d,"content_type":"application/json"`, beginning, len(value))
			assert.Contains(c.t, body, want, "%spreview=%d", target, size)
			assert.NotContains(c.t, body, "é", "%spreview=%d", target, size)
		}
		c.refused(get(target+"preview=0"), "preview")
	}
	c.refused(get("/v1/kv/"+bucket+"/k?preview=2&raw=true"), "Range")
	c.refused(get("/v1/kv/"+bucket+"?preview=2"), "values=true")
	c.refused(put("/v1/kv/"+bucket+"/k?preview=2", "1"), "unknown")
}

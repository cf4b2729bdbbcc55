package call

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/budget"
)

// A response goes out in one piece only if its buffer is charged. Otherwise, and beyond the expected
// size, it is sent in chunks.
func TestExpectedResponseIsCharged(t *testing.T) {
	const plenty = 1 << 30
	for name, test := range map[string]struct {
		stage              int64
		expected, actual   int
		charged, keptWhole bool
	}{
		"small":          {stage: plenty, expected: 20 << 10, actual: 20 << 10, keptWhole: true},
		"medium":         {stage: plenty, expected: 100 << 10, actual: 100 << 10, charged: true, keptWhole: true},
		"underestimated": {stage: plenty, expected: 100 << 10, actual: 1 << 20, charged: true},
		"large":          {stage: plenty, expected: 1 << 20, actual: 1 << 20},
		"little memory":  {stage: 2 << 20, expected: 100 << 10, actual: 100 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			recorder := httptest.NewRecorder()
			c := &Call{Memory: budget.NewStage("client", test.stage).NewGrant("")}
			out := &c.Response
			out.writer = recorder

			c.ExpectResponse(test.expected)
			out.BeginJSON(http.StatusOK)
			for range test.actual >> 10 {
				out.Buf = append(out.Buf, make([]byte, 1<<10)...)
				out.FlushIfLarge()
			}
			out.Finish()

			assert.Equal(t, test.actual, recorder.Body.Len())
			assert.Equal(t, test.keptWhole, recorder.Header().Get("Content-Length") == strconv.Itoa(test.actual), "has its length")
			assert.Equal(t, test.charged, c.Memory.Held() > 0, "is charged")
			assert.LessOrEqual(t, int64(cap(out.Buf)), c.Memory.Held()+2*MaxBuffered)
		})
	}
}

package cli

import (
	"encoding/json"
	"net/http"

	"github.com/rondodb/rondo/api"
)

// readOnlyStory is a cluster with a read-only switch. Its member n3 misses it being turned on.
type readOnlyStory struct{ state api.ReadOnly }

func (y *readOnlyStory) answer(r *http.Request, body string) (int, string) {
	if r.URL.Path != "/v1/cluster/read-only" {
		return 0, ""
	}
	if r.Method == http.MethodDelete {
		y.state = api.ReadOnly{}
	}
	if r.Method == http.MethodPut {
		if err := json.Unmarshal([]byte(body), &y.state); err != nil {
			return 400, `{"code":"invalid_argument","detail":"no JSON"}`
		}
		if y.state.Reason != "" {
			return 200, `{"reason":"` + y.state.Reason + `","unreachable":["n3"]}`
		}
	}
	return 200, `{"reason":"` + y.state.Reason + `"}`
}

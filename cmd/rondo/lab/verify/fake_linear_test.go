package verify

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// fakeRegister is a key of a linearizable bucket. All replicas share it.
type fakeRegister struct {
	revision     int
	each, before []string
	requests     map[string]int // revision by Idempotency-Key
}

// register serves a request for a key of a linearizable bucket.
func (f *fake) register(node int, w http.ResponseWriter, r *http.Request, name, body string) {
	if len(f.reachable(node)) < 2 {
		refuse(w, 503, `{"code":"quorum_unavailable","outcome":"not_applied"}`)
		return
	}
	if r.URL.Query().Has("r") {
		refuse(w, 400, `{"code":"invalid_argument"}`)
		return
	}
	if f.registers[name] == nil {
		f.registers[name] = &fakeRegister{requests: map[string]int{}}
	}
	k, h := f.registers[name], r.Header
	const receipt = `"receipt":{"n":3,"required":2,"replied":2,"acked":2,"durable":2,"ring":1}`
	if r.Method == http.MethodGet {
		each := k.each
		if f.bug == "stale registers" && f.chance(20) {
			each = k.before
		}
		if len(each) == 0 {
			refuse(w, 404, `{"code":"key_not_found",`+receipt+`}`)
			return
		}
		fmt.Fprintf(w, `{"context":"%d","values":[%s],%s}`, k.revision, numberOf(each), receipt)
		return
	}
	sent := cmp.Or(h.Get("Rondo-Context"), strings.Trim(h.Get("If-Match"), `"`))
	if h.Get("If-None-Match") == "*" {
		sent = "none"
	}
	id := h.Get("Idempotency-Key")
	isRetry := id != "" && k.requests[id] != 0
	if !isRetry || f.bug == "repeats count" {
		there := len(k.each) > 0
		if sent == "none" && there || sent != "" && sent != "none" &&
			(!there || sent != fmt.Sprint(k.revision)) && f.bug != "conditions ignored" {
			context := ""
			if there {
				context = fmt.Sprintf(`,"context":"%d"`, k.revision)
			}
			refuse(w, 412, `{"code":"precondition_failed","outcome":"not_applied"`+context+`}`)
			return
		}
		k.before = k.each
		if r.Method != http.MethodPatch {
			k.each = nil
		}
		if r.Method != http.MethodDelete {
			var v struct{ Each map[string]int }
			if err := json.Unmarshal([]byte(body), &v); err != nil {
				panic(err)
			}
			for name := range v.Each {
				k.each = append(slices.Clone(k.each), name)
			}
		}
		f.next++
		k.revision = f.next
		k.requests[id] = k.revision
	}
	// The write is applied, but the response is lost. A retry always gets its response, so that no
	// outcome stays unknown unless a test injects a fault.
	if id != "" && !isRetry && f.chance(20) {
		refuse(w, 504, `{"code":"quorum_timeout","outcome":"unknown"}`)
		return
	}
	revision := k.revision
	if id != "" {
		revision = k.requests[id]
	}
	fmt.Fprintf(w, `{"context":"%d",%s}`, revision, receipt)
}

// numberOf returns a number that has these additions.
func numberOf(each []string) string {
	return fmt.Sprintf(`{"value":{"total":%d,"each":{"%s":1}},"content_type":"application/json"}`, len(each), strings.Join(each, `":1,"`))
}

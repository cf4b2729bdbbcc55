package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

func TestChanges(t *testing.T) {
	const (
		deleted = `{"key":"a"}` + "\n"
		reset   = `{"reset":true,"reason":"changes_lost","resume_token":"R"}` + "\n"
		token   = `{"resume_token":"T","more":true}` + "\n"
	)
	large := `{"key":"a","values":[{"content_type":"text/plain","value":"` + strings.Repeat("x", maxPageBytes) + `"}]}` + "\n"
	longListing := `{"keys":[` + strings.Repeat(deleted+",", maxPageChanges) + deleted + `],"cursor":"c"}`
	for name, test := range map[string]struct {
		responses []string // "" is a rejection
		resetErr  error
		want      string // a page is its size, its token and whether there is more
	}{
		"broken stream": {
			responses: []string{deleted, deleted + token},
			want:      "since=S since=S 2/T/true since=T error",
		},
		"blocked stream": {
			responses: []string{deleted + `{"resume_token":"B","more":true,"error":{"status":503}}` + "\n" + token},
			want:      "since=S 1/B/true error 0/T/true since=T error",
		},
		"many changes": {
			responses: []string{strings.Repeat(deleted, maxPageChanges+1) + token},
			want:      "since=S 5000/S/true 1/T/true since=T error",
		},
		"large value": {
			responses: []string{large + deleted + token},
			want:      "since=S 1/S/true 1/T/true since=T error",
		},
		"reset": {
			responses: []string{deleted + reset, longListing, `{"keys":[]}`},
			want:      "since=S 0//true changes_lost 5000//true 1/R/false since=R error",
		},
		"failed listing": {
			responses: []string{reset, longListing, "", reset, `{"keys":[]}`},
			want:      "since=S 0//true changes_lost 5000//true since= 0//true changes_lost 0/R/false since=R error",
		},
		"failed callback": {
			responses: []string{reset},
			resetErr:  errors.New("disk full"),
			want:      "since=S 0//true changes_lost error",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got []string
			responses := append(test.responses, "")
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				query := r.URL.Query()
				assert.Equal(t, "quorum", query.Get("r"), name)
				if query.Has("since") {
					got = append(got, "since="+query.Get("since"))
				}
				body := responses[0]
				responses = responses[1:]
				if body == "" {
					w.WriteHeader(http.StatusBadRequest)
					body = `{"code":"invalid_argument"}`
				}
				io.WriteString(w, body)
			})
			onReset := func(reason api.ResetReason) error {
				got = append(got, string(reason))
				return test.resetErr
			}
			for page, err := range c.Changes(t.Context(), "b", "", "S", onReset) {
				if err != nil {
					got = append(got, "error")
					continue
				}
				got = append(got, fmt.Sprintf("%d/%s/%t", len(page.Changes), page.Token, page.More))
				time.Sleep(2 * watchIdleTimeout) // a slow consumer is not a silent node
			}
			assert.Equal(t, test.want, strings.Join(got, " "), name)
		})
	}
}

func TestChangesNeedsOnReset(t *testing.T) {
	var got error
	for _, err := range serve(t, respond(http.StatusForbidden, "")).Changes(t.Context(), "b", "", "", nil) {
		got = err
	}
	assert.ErrorContains(t, got, "onReset is nil")
}

func TestLocalChangesListAllRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var levels []string
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			levels = append(levels, r.URL.Query().Get("r"))
			io.WriteString(w, `{"reset":true,"resume_token":"R","keys":[]}`+"\n")
		})
		for page, err := range c.With(Options{R: "local"}).Changes(t.Context(), "b", "", "", func(api.ResetReason) error { return nil }) {
			if !assert.NoError(t, err) || !page.More {
				break
			}
		}
		assert.Equal(t, []string{"local", "each"}, levels)
	})
}

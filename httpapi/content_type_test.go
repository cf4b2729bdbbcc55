package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTextNeverBecomesJSON(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	send := func(method, path, body string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, "http://localhost/v1/kv/"+path, strings.NewReader(body))
		r.Header.Set("Content-Type", "text/plain;charset=UTF-8")
		response := httptest.NewRecorder()
		s.ServeHTTP(response, r)
		return response
	}

	for _, text := range []string{"null", "1234", `"quoted"`, ` {"role":"admin"}`} {
		response := send(http.MethodPut, "b/k", text)
		assert.Equal(t, http.StatusBadRequest, response.Code, text)
		assert.Contains(t, response.Body.String(), "Content-Type: application/json", text)
	}
	assert.Equal(t, http.StatusNotFound, send(http.MethodGet, "b/k", "").Code)
	assert.Contains(t, send(http.MethodPatch, "b/k", "text").Body.String(), "a patch must be a JSON object", "only its body is wrong")

	for _, contentType := range []string{"text/plain;charset=UTF-8", "application/x-www-form-urlencoded"} {
		send(http.MethodPost, "b", `[{"put":"k","value":"42","content_type":"`+contentType+`"}]`)
		assert.Contains(t, send(http.MethodGet, "b/k", "").Body.String(), `"value":"42","content_type":"text/plain; charset=utf-8"`, contentType)
		send(http.MethodDelete, "b/k", "")
	}
}

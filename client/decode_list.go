package client

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
)

// This file extends the scanner to pages and batches. It leaves only the uncommon parts of those to
// encoding/json, so that one odd key does not slow down the others. The results share memory neither with the
// body nor with each other. FuzzScanList compares them with those of json.Unmarshal.

// scanPage is scanObject for a page of a listing.
func scanPage[T any](body []byte, page *api.Page[T], scanElement func(*objectScanner, *T)) bool {
	s := objectScanner{rest: body, copiesValues: true}
	p := *page
	for name := range s.fields {
		switch string(name) {
		case "keys":
			scanList(&s, &p.Keys, scanElement)
		case "cursor":
			p.Cursor = s.text()
		default:
			s.otherField(name, &p)
		}
	}
	if !s.isComplete() {
		return false
	}
	*page = p
	return true
}

// scanResults is scanObject for the response to a batch.
func scanResults(body []byte, results *api.Results) bool {
	s := objectScanner{rest: body, copiesValues: true}
	r := *results
	for name := range s.fields {
		if string(name) == "results" {
			scanList(&s, &r.Results, (*objectScanner).result)
		} else {
			s.otherField(name, &r)
		}
	}
	if !s.isComplete() {
		return false
	}
	*results = r
	return true
}

// scanList consumes an array that is not empty. The list must be nil, because encoding/json would reuse
// its elements.
func scanList[T any](s *objectScanner, list *[]T, scanElement func(*objectScanner, *T)) {
	if *list != nil {
		s.fail()
	}
	s.expect("[")
	for more := !s.failed; more; more = s.accept(",") {
		var zero T
		*list = append(*list, zero)
		element := &(*list)[len(*list)-1]
		start := s.rest

		// Elements tend to be alike, so each predicts the texts of the next, and the first their number.
		textBytes := s.texts.Len()
		s.texts.Reset()
		s.texts.Grow(min(textBytes, typicalTextBytes))
		scanElement(s, element)
		if s.failed {
			s.failed = false
			s.rest = start
			*element = zero
			s.unmarshal(s.value(), element)
		}
		if len(*list) == 1 && !s.failed {
			*list = slices.Grow(*list, min(len(s.rest)/(len(start)-len(s.rest)), api.MaxBatch))
		}
	}
	s.expect("]")
	s.texts.Reset()
}

// result consumes the result of one operation of a batch.
func (s *objectScanner) result(r *api.Result) {
	for name := range s.fields {
		switch string(name) {
		case "status":
			r.Status = s.count()
		case "context":
			r.Context = s.text()
		case "values":
			r.Values = s.versions()
		case "version":
			r.Version = s.text()
		case "modified":
			r.Modified = s.time()
		case "expires":
			r.Expires = s.time()
		case "receipt":
			r.Receipt = bytes.Clone(bytes.TrimSpace(s.value()))
		default:
			s.otherField(name, r)
		}
	}
}

// otherField consumes the value of a field, and lets encoding/json store it in the structure at out.
func (s *objectScanner) otherField(name []byte, out any) {
	s.unmarshal(fmt.Appendf(nil, `{"%s":%s}`, name, s.value()), out)
}

func (s *objectScanner) unmarshal(document []byte, out any) {
	if json.Unmarshal(document, out) != nil {
		s.fail()
	}
}

// decodeReceipt decodes the receipt in the result of a batch like json.Unmarshal.
func decodeReceipt(raw []byte, receipt *api.Receipt) error {
	s := objectScanner{rest: raw}
	s.receipt(receipt)
	if s.isComplete() {
		return nil
	}
	return json.Unmarshal(raw, receipt)
}

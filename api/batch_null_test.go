package api

import (
	"reflect"
	"testing"
)

func TestOperationWithNullValue(t *testing.T) {
	for document, want := range map[string]Operation{
		`{"get":"k","value":null}`:                            {Key: "k", Get: true},
		`{"value": null ,"delete":"k"}`:                       {Key: "k", Delete: true},
		`{"put":"k","value":null}`:                            {Key: "k", Value: Value{Data: []byte("null")}},
		`{"put":"k","base64":"/w==","value":null}`:            {Key: "k", Value: Value{Data: []byte{0xff}}},
		`{"restore":"k","values":[{"value":1}],"value":null}`: {Key: "k", Restore: []Value{{Data: []byte("1")}}},
	} {
		var got Operation
		if err := got.UnmarshalJSON([]byte(document)); err != nil {
			t.Errorf("%s: %v", document, err)
			continue
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", document, got, want)
		}
	}
}

package call

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// The indenter agrees with json.Indent, however its input is split.
func FuzzIndenter(f *testing.F) {
	for _, value := range []string{`1`, `{ }`, `[[],{},[1, 2]]`, `{"a\\":"\"{,: ","b":{"c":null}}`, "\n[\ttrue\r]"} {
		f.Add(value, uint8(0))
		f.Add(value, uint8(200))
	}
	f.Fuzz(func(t *testing.T, value string, chunkSize uint8) {
		document := []byte("[" + value + "]\n")
		mayBeTooDeep := strings.Count(value, "[")+strings.Count(value, "{") >= maxIndentDepth
		var want bytes.Buffer
		if json.Indent(&want, document, "", "  ") != nil || mayBeTooDeep {
			t.Skip()
		}

		var in indenter
		var got []byte
		for chunk := range slices.Chunk(document, int(chunkSize)+1) {
			got = in.appendIndented(got, chunk)
		}
		if string(got) != want.String() {
			t.Errorf("got %q, want %q", got, want.String())
		}
	})
}

func TestDeepNestingIsNotIndented(t *testing.T) {
	document := strings.Repeat("[", 1000) + "1,2" + strings.Repeat("]", 1000)
	got := string(new(indenter).appendIndented(nil, []byte(document)))
	if lines, want := strings.Count(got, "\n"), 2*maxIndentDepth+1; lines != want {
		t.Errorf("got %d lines, want %d", lines, want)
	}
	if compact := strings.Join(strings.Fields(got), ""); compact != document {
		t.Errorf("without white space: got %s, want %s", compact, document)
	}
}

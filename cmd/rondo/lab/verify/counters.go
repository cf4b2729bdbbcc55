package verify

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// counterStep increments, reads or deletes a counter. Each increment also sets a field of its own,
// which reveals an increment that is lost or applied twice.
func (w *worker) counterStep(p *keyPool) {
	r := p.pick(w.random).readRequest()
	switch n := w.random.IntN(100); {
	case n < 10:
		r.weak = true
	case n < 15 && w.contexts[r.Key] != "":
		r.Kind = check.Delete
		r.ContextIn = w.contexts[r.Key]
	case n < 60 && r.key.reserveAdd():
		r.Kind = check.Put
		r.Value = w.nextValue()
		r.ContextIn = check.EmptyContext
		r.body = fmt.Appendf(nil, `{"total":{"$add":1},"each":{%q:1}}`, r.Value)
	}
	op := w.executeAndRecord(r)
	if op.Kind == check.Read && op.Outcome == check.OK && !r.weak {
		w.contexts[r.Key] = op.ContextOut
	}
}

// incrementNames returns the names of the increments in a counter. If the total is wrong or the
// value is corrupt, it adds a name that no increment has, so that the checker reports a phantom.
func incrementNames(data []byte) (names []string) {
	var d struct {
		Total int
		Each  map[string]int
	}
	j := json.NewDecoder(bytes.NewReader(data))
	j.DisallowUnknownFields()
	if err := j.Decode(&d); err != nil {
		return []string{"altered: " + string(data[:min(len(data), 200)])}
	}
	for name, n := range d.Each {
		if n != 1 {
			name = fmt.Sprintf("%s is %d", name, n)
		}
		names = append(names, name)
	}
	if d.Total != len(d.Each) {
		names = append(names, fmt.Sprintf("a total of %d after %d additions", d.Total, len(d.Each)))
	}
	return names
}

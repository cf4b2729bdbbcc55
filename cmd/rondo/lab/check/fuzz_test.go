package check

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Any history that loads can be checked, summarized and saved again.
func FuzzLoad(f *testing.F) {
	for seed := range uint64(3) {
		m := newModel(seed)
		everything(m)
		var b bytes.Buffer
		require.NoError(f, Save(&b, m.run(30)))
		f.Add(b.String())
	}
	f.Add(`{"key":"k","kind":"put","value":"x","context_in":"none","invoke":9223372036854775807,` +
		`"return":-9223372036854775808,"outcome":"ok"}`)
	f.Add(`{"key":"k","kind":"delete","invoke":-1,"return":9223372036854775807,"outcome":"ok"}` +
		"\n" + `{"key":"k","kind":"read","final":true,"strict":true,"outcome":"ok"}`)
	f.Add(`{"key":"s","kind":"txn","value":"a","steps":[{"key":"x","kind":"put"}],"outcome":"ok"}` +
		`{"key":"s","kind":"read","steps":[{"key":"x","kind":"read"}],"invoke":1,"return":2,"outcome":"ok"}`)
	f.Add(`{"id":1,"client":"a","key":"k","kind":"read"`)
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > 1<<14 {
			t.Skip("longer than what is quick to judge")
		}
		ops, err := Load(strings.NewReader(text))
		if err != nil {
			require.Nil(t, ops, "an error, and operations too")
			return
		}
		r := History(ops)
		if r.Ops != len(ops) {
			t.Fatalf("checked %d of %d operations", r.Ops, len(ops))
		}
		s, same := Summarize(ops)
		require.Equal(t, len(ops), s.Ops)
		require.Equal(t, r.Keys, s.Keys)
		require.Equal(t, r.String(), same.String())
		if len(r.Violations) > 0 {
			if part := Shrink(ops, r.Violations[0]); len(part) > len(ops) {
				t.Fatalf("operations after shrinking: got %d, want at most %d", len(part), len(ops))
			}
		}
		var b bytes.Buffer
		require.NoError(t, Save(&b, ops))
		again, err := Load(&b)
		require.NoError(t, err)
		require.Len(t, again, len(ops))
	})
}

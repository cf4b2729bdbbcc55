package sums

import (
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/rondodb/rondo/api"
)

// total adds up the answers about all groups.
type total struct {
	span
	parts     []uint64
	unsettled []bool // by part
	keys      map[keyName]keySum
}

type keyName struct{ bucket, name string }

func newTotal(s span) *total {
	return &total{
		span: s, parts: make([]uint64, parts), unsettled: make([]bool, parts),
		keys: map[keyName]keySum{},
	}
}

// add adds what the owners of one group have answered.
func (t *total) add(p *poll, partition, partitions int) {
	if t.unit == 0 {
		t.addKeys(p)
		return
	}
	in := t.within(partition, partitions)
	first := (in.from - t.from) / t.unit
	for i, sum := range p.answers[0].sums {
		t.parts[first+i] += sum
		for _, other := range p.answers[1:] {
			if i >= len(other.sums) || other.sums[i] != sum {
				t.unsettled[first+i] = true
			}
		}
	}
}

// addKeys adds the keys of one group. A key is settled if all owners have the same of it.
func (t *total) addKeys(p *poll) {
	agree := map[keyName]int{}
	for _, a := range p.answers {
		for _, k := range a.keys {
			name := keyName{k.bucket, k.name}
			if old, there := t.keys[name]; !there || old.sum == k.sum {
				agree[name]++
			}
			t.keys[name] = k
		}
	}
	for name, n := range agree {
		if k := t.keys[name]; n < len(p.answers) {
			k.sum = 0
			t.keys[name] = k
		}
	}
}

// fill writes the sums into a document.
func (t *total) fill(out *api.Sums) {
	if t.unit > 0 {
		for i, sum := range t.parts {
			text := textOf(sum)
			if t.unsettled[i] {
				text = api.Unsettled
			}
			out.Parts = append(out.Parts, text)
		}
		return
	}
	for name, k := range t.keys {
		out.Keys = append(out.Keys, api.KeySum{
			Bucket: name.bucket, Key: api.Key(name.name), Sum: cmp.Or(textOf(k.sum), api.Unsettled),
		})
	}
	slices.SortFunc(out.Keys, func(a, b api.KeySum) int {
		return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Key, b.Key))
	})
}

// textOf returns a sum as 16 digits; "" = 0, where there is nothing.
func textOf(sum uint64) string {
	if sum == 0 {
		return ""
	}
	var b [8]byte
	for i := range b {
		b[i] = byte(sum >> (56 - 8*i))
	}
	return hex.EncodeToString(b[:])
}

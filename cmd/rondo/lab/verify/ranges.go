package verify

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// pageReads is the percentage of steps in the workload Ranges that read a range.
const pageReads = 25

// rangeStep reads or writes one key of a group, or reads a part of it.
func (w *worker) rangeStep(p *keyPool) {
	if w.chance(pageReads) {
		w.readPage(p)
	} else {
		w.mixedStep(p)
	}
}

// readPage reads a part of the present group, in either direction. That counts as a read of each
// key in it.
func (w *worker) readPage(p *keyPool) {
	group, keys := p.currentKeys()
	if len(keys) == 0 {
		return
	}
	from := w.random.IntN(len(keys))
	keys = keys[from : from+1+w.random.IntN(len(keys)-from)]
	limit := 1 + len(keys)/4 + w.random.IntN(len(keys)) // often more than one page
	query := url.Values{
		"prefix": {group}, "values": {"true"}, "limit": {strconv.Itoa(limit)},
		"reverse": {strconv.FormatBool(w.chance(50))},
		"from":    {strings.TrimPrefix(keys[0].name, group)},
		"to":      {strings.TrimPrefix(keys[len(keys)-1].name, group) + "\x00"},
	}
	if r := w.v.config.Options.R; r != "" {
		query.Set("r", r)
	}
	v := w.v
	first := w.firstNode()
	began := w.v.recorder.Now()
	var (
		t       *target
		found   []api.Object
		receipt api.Receipt
		err     error
	)
	for i, next := 0, true; next && i < len(v.targets); i++ {
		w.node = (first + i) % len(v.targets)
		t = v.targets[w.node]
		found, receipt, err = t.readRange(v, p.bucket.name, query)
		_, next = outcomeOf(check.Read, err)
	}
	l := newQuorumSizes(v.config.Options, p.bucket.settings, receipt.N)
	for _, o := range found { // an unexpected key is recorded too, so that the checker reports it
		if !slices.ContainsFunc(keys, func(k *key) bool { return k.name == string(o.Key) }) {
			keys = append(keys, &key{name: string(o.Key), bucket: p.bucket})
		}
	}
	for _, k := range keys {
		op := k.readRequest().Op
		op.Client = w.name
		op.Node = t.name
		op.Invoke = began
		op.Return = v.recorder.Now()
		op.Outcome, _ = outcomeOf(check.Read, err)
		if err != nil {
			op.Reason = err.Error()
			w.stopIfDenied(p.bucket, err)
			v.recorder.addCompletedOp(op)
			w.refused = true
			w.node = (w.node + 1) % len(v.targets)
			return // one is enough
		}
		op.Want = l.reads
		op.Acked = receipt.Replied
		op.Strict = l.quorumsOverlap()
		v.setQuorumScope(&op, v.config.Options, &p.bucket.settings, &receipt)
		// A key whose delete was not acknowledged can be missing here, and be in the next response.
		op.Minority = true
		for _, o := range found {
			if string(o.Key) == k.name {
				op.ContextOut = o.Context
				op.Minority = op.Strict && 2*op.Want <= l.n
				op.Values, _ = k.versionNames(o.Values)
			}
		}
		v.recorder.addCompletedOp(op)
	}
}

// readRange reads a range of a key group, page by page. It returns the weakest receipt. A key that
// is out of order gets an extra version, which the checker reports as a phantom.
func (t *target) readRange(v *Verifier, bucket string, query url.Values) (all []api.Object, receipt api.Receipt, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), v.config.Timeout+v.config.Timeout/4)
	defer cancel()
	query = maps.Clone(query) // another node may have to start over
	for first := true; first || query.Get("cursor") != ""; first = false {
		page, err := admin.ListPage[api.Object](ctx, t.client, bucket, query)
		if err != nil {
			return nil, receipt, err
		}
		if got := cmp.Or(page.Receipt, &api.Receipt{}); first || got.Replied < receipt.Replied {
			receipt = *got
		}
		all = append(all, page.Keys...)
		query.Set("cursor", page.Cursor)
	}
	sign := 1
	if query.Get("reverse") == "true" {
		sign = -1
	}
	for i := 1; i < len(all); i++ {
		if sign*cmp.Compare(all[i-1].Key, all[i].Key) >= 0 {
			all[i].Values = append(all[i].Values, api.Value{Data: []byte(`"out of order"`)})
		}
	}
	return all, receipt, nil
}

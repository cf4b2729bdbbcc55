package dynamodb

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/dynamodb/item"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

func TestRoundLimitsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writers = 16
		stored := []byte(`{"pk":"a","l":[` + strings.Repeat("0,", 12_000) + `0]}`)
		c := &counterRegister{}
		if _, err := c.Put(context.Background(), ring.Key{}, request.Value{ContentType: "application/json", Bytes: stored}, quorum.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		s := c.newNode("a")
		s.config.Memory = budget.New(1 << 30)
		var peak int64
		c.fault = func(int) (bool, error) {
			peak = max(peak, s.config.Memory.Used())
			return false, nil
		}

		var all sync.WaitGroup
		for range writers {
			all.Go(func() {
				if err := increment(s, time.Second, "").err; err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if limit := maxRoundBytes + 3*item.Footprint(stored); c.count() != writers || peak > limit {
			t.Errorf("the count is %d, and a round took %d bytes; want %d, and at most %d", c.count(), peak, writers, limit)
		}
	})
}

// auditedKeys records the keys of a batch that are audited.
type auditedKeys struct {
	call.Hooks
	keys []string
}

func (a *auditedKeys) AuditBatchOperation(key string, _ bool, _ error) { a.keys = append(a.keys, key) }

func TestUnknownWriteIsNotReturnedAsUnprocessed(t *testing.T) {
	notApplied := request.Reject(api.CodeQuorumUnavailable, "no quorum")
	for _, c := range []struct {
		errs []error
		want error
	}{
		{[]error{nil, notApplied}, nil},
		{[]error{nil, errLost}, errLost},
		{[]error{notApplied, errLost}, errLost},
	} {
		audit := &auditedKeys{}
		b := &batch{exchange: &exchange{Call: &call.Call{Hooks: audit}}}
		b.tables = []*batchTable{{table: counterTable, entries: []batchEntry{{key: "a/"}, {key: "b/"}}}}
		err := b.recordResults(true, func(position int) error { return c.errs[position] })
		if err != c.want || len(audit.keys) != 2 {
			t.Errorf("%v: got %v, and audited %q", c.errs, err, audit.keys)
		}
	}
}

package dynamodb

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/dynamodb/expression"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestRoundLimitsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writers = 16
		stored := []byte(`{"pk":"a","l":[` + strings.Repeat("0,", 12_000) + `0]}`)
		c := &counterRegister{}
		_, err := c.Put(context.Background(), ring.Key{}, request.Value{ContentType: "application/json", Bytes: stored}, quorum.WriteOptions{})
		require.NoError(t, err)
		s := c.newNode("a")
		memory := budget.NewStage("test", 1<<30)
		var peak int64
		c.fault = func(int) (bool, error) {
			peak = max(peak, memory.Used())
			return false, nil
		}

		var all sync.WaitGroup
		for range writers {
			all.Go(func() {
				assert.NoError(t, incrementWith(new(memory.NewGrant("")), s, time.Second, "").err)
			})
		}
		all.Wait()
		assert.EqualValues(t, writers, c.count())
		assert.LessOrEqual(t, peak, maxRoundBytes+3*item.Footprint(stored), "bytes of one round")
	})
}

// A small request can need much memory for a large item. That counts toward its user's quota, in its
// own round and in a shared one.
func TestRoundsAreChargedToUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored := []byte(`{"pk":"a","l":[` + strings.Repeat("0,", 1000) + `0]}`)
		c := &counterRegister{}
		c.apply(request.Value{ContentType: "application/json", Bytes: stored}, quorum.WriteOptions{})
		s := c.newNode("a")
		const limit = 8 << 20
		memory := budget.NewStage("test", limit)
		otherRequests := memory.NewGrant("greedy")
		require.True(t, otherRequests.TryGrow(limit/2-1))

		wantThrottled := func(round string) {
			err := incrementWith(new(memory.NewGrant("greedy")), s, time.Second, "").err
			assert.True(t, hasCode(err, api.CodeOverloaded), "%s round: got %v, want overloaded", round, err)
		}
		wantThrottled("own")
		other := start(s, time.Second, "")
		wantThrottled("shared")
		assert.NoError(t, (<-other).err, "another user's write")
	})
}

// Each of these updates has a few kilobytes, and would allocate about 10 MB.
func TestUpdateReservesMemoryBeforeItGrows(t *testing.T) {
	for _, c := range []struct{ operand, element string }{
		{":v", `{"N":"1e125"}`},
		{"list_append(:v,:v)", `{"NULL":true}`},
	} {
		r := item.NewReader(`{":v":{"L":[` + strings.Repeat(c.element+",", 499) + c.element + `]}}`)
		placeholders := &expression.Placeholders{Values: r.Item()}
		var actions []string
		for i := range 150 {
			actions = append(actions, fmt.Sprintf("a%d=%s", i, c.operand))
		}
		update, err := expression.ParseUpdate("SET "+strings.Join(actions, ","), placeholders)
		require.NoError(t, err)
		w := &write{table: counterTable, update: update}

		overloaded := request.OverloadedError("too many bytes")
		result := w.evaluate(nil, 16<<20, func(bytes int64) error {
			if bytes > 1<<20 {
				return overloaded
			}
			return nil
		})
		assert.ErrorIs(t, result.err, overloaded, c.operand)
		assert.Zero(t, cap(result.value.Bytes), c.operand)
	}
}

type writableNode struct{ kv.Node }

func (writableNode) ReadOnlyReason() string { return "" }

func TestItemOfAFailedConditionIsCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored := []byte(`{"pk":"a","l":[` + strings.Repeat("0,", 1000) + `0]}`)
		c := &counterRegister{}
		c.apply(request.Value{ContentType: "application/json", Bytes: stored}, quorum.WriteOptions{})
		memory := budget.NewStage("test", 8<<20)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		x := &operationCall{
			Call:    &call.Call{Key: "a/", Memory: memory.NewGrant("")},
			service: &Service{swaps: c.newNode("a")},
			config:  &Config{Node: writableNode{}},
			ctx:     ctx,
		}
		x.params.returnOnFailure = "ALL_OLD"
		var err error
		x.params.condition, err = expression.ParseCondition("ConditionExpression", "attribute_not_exists(pk)", &expression.Placeholders{})
		require.NoError(t, err)

		err = x.applyWrite(&write{table: counterTable})
		require.ErrorContains(t, err, conditionalCheckFailed)
		assert.Equal(t, item.Footprint(stored), memory.Used(), "bytes charged while the response is sent")
	})
}

func TestRoundsAreNotThrottledByTheirOwnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := (&counterRegister{}).newNode("a")
		const limit = 4096
		memory := budget.NewStage("test", limit).NewGrant("")
		memory.TryGrow(limit)
		assert.NoError(t, incrementWith(&memory, s, time.Second, "").err, "in its own round")
		start(s, time.Second, "")
		assert.NoError(t, incrementWith(&memory, s, time.Second, "").err, "in a shared round")
	})
}

func TestAbandonedWritesLeaveTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := (&counterRegister{}).newNode("a")
		inProgress := start(s, time.Second, "")
		increment(s, readLatency, "")
		s.mu.Lock()
		assert.Empty(t, s.queues[ring.NewKey("table", "a/")])
		s.mu.Unlock()
		<-inProgress
	})
}

func TestFullSettingsAreNoExistingTable(t *testing.T) {
	full := &request.Error{Code: api.CodeConflict, Err: request.ErrSettingsFull}
	err := classifyError(full)
	require.IsType(t, &typedError{}, err)
	assert.Equal(t, limitExceeded, err.(*typedError).errorType)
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
		b := &batch{operationCall: &operationCall{Call: &call.Call{Hooks: audit}}}
		b.tables = []*batchTable{{table: counterTable, entries: []batchEntry{{key: "a/"}, {key: "b/"}}}}
		err := b.recordResults(true, func(position int) error { return c.errs[position] })
		if err != c.want {
			t.Errorf("%v: got %v, want %v", c.errs, err, c.want)
		}
		assert.Len(t, audit.keys, 2, "%v", c.errs)
	}
}

// slowListing is an endless table of the items k0, k1 and so on. Each listing takes a second.
type slowListing struct {
	Coordinator
	listed int
}

func (l *slowListing) List(_ context.Context, _ string, options quorum.ListOptions) (page quorum.ListPage, err error) {
	time.Sleep(time.Second)
	for range options.Limit {
		name := fmt.Sprint("k", l.listed)
		l.listed++
		page.Keys = append(page.Keys, name+"/")
		if options.Values {
			value := vclock.Sibling{ContentType: vclock.TypeJSON, Value: fmt.Appendf(nil, `{"pk":%q}`, name)}
			page.Objects = append(page.Objects, vclock.Object{Siblings: []vclock.Sibling{value}})
		}
	}
	page.Cursor = fmt.Sprint(l.listed)
	return page, nil
}

func TestCountThatRunsOutOfTimeEndsAtAnItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &call.Call{Start: time.Now(), Timeout: 5 * time.Second, Memory: budget.NewStage("test", 8<<20).NewGrant("")}
		x := &operationCall{Call: c, config: &Config{Coordinator: &slowListing{}}, ctx: t.Context()}
		p := &page{operationCall: x, table: counterTable, selection: selectCount, countsKeys: true}

		hasMore, err := p.readItems()
		require.NoError(t, err)
		assert.True(t, hasMore)
		assert.Equal(t, 3001, p.matched)
		assert.Equal(t, "k3000", p.lastEvaluatedKey().Get("pk").Text)
	})
}

package kv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// ExplainQuery holds the parameters of Handlers.Explain.
type ExplainQuery struct {
	preview previewSize
}

// ParseExplainQuery parses the parameters of Handlers.Explain.
func ParseExplainQuery(c *call.Call) ExplainQuery {
	c.ParseTimeout()
	return ExplainQuery{preview: parsePreview(&c.Query)}
}

// Explain serves GET /v1/explain: the placement of a key, and what each replica currently stores.
// The route requires permission to read the key. Omitting the values would not be enough, because a
// digest lets anybody test guesses of a value.
func (h *Handlers) Explain(c *call.Call, query ExplainQuery) error {
	// It shows whatever any replica has, like a read with r=1.
	if err := h.parseKeyAndOpenBucket(c, call.ExplainPrefix, consistencyLevels{r: 1}); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	explanation, err := h.config.Coordinator.Explain(ctx, ring.NewKey(c.BucketID, c.Key), &c.Memory)
	if err != nil {
		return err
	}

	var size int64
	for i := range explanation.Replicas {
		size += totalValueBytes(explanation.Replicas[i].Object)
	}
	if err := c.Reserve(size); err != nil {
		return err
	}
	sendExplanation(c, &explanation, query.preview)
	return nil
}

func sendExplanation(c *call.Call, explanation *quorum.Explanation, preview previewSize) {
	out := &c.Response
	out.Buf = appendUnclosedJSON(out.Buf[:0], api.Explanation{
		Bucket:     c.Bucket,
		Key:        api.Key(c.Key),
		Partition:  explanation.Partition,
		Token:      fmt.Sprintf("%016x", explanation.Token),
		Ring:       explanation.Ring,
		N:          explanation.Owners,
		Settings:   formatSettings(explanation.Bucket),
		Preference: explanation.Preference,
	})
	out.BeginJSON(http.StatusOK)

	out.Buf = append(out.Buf, `,"replicas":[`...)
	for i := range explanation.Replicas {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		state := &explanation.Replicas[i]
		out.Buf = appendUnclosedJSON(out.Buf, formatReplicaState(state))
		writeValuesField(out, state.Object, view{preview: preview})
		out.Buf = append(out.Buf, '}')
	}
	out.Buf = append(out.Buf, "]}\n"...)
	out.Finish()
}

// appendUnclosedJSON appends the JSON encoding of a struct without its closing brace. The caller adds
// a field with values, which encoding/json would alter and buffer as a whole.
func appendUnclosedJSON(dst []byte, document any) []byte {
	encoded, err := json.Marshal(document)
	if err != nil {
		panic(fmt.Sprintf("kv: encode %T: %v", document, err)) // the API's types always encode
	}
	return append(dst, encoded[:len(encoded)-1]...)
}

// formatReplicaState converts the state of a replica, except for its values, to the API's type.
func formatReplicaState(state *quorum.ReplicaState) api.ReplicaState {
	object := state.Object
	formatted := api.ReplicaState{
		Replica:    state.Replica,
		Found:      state.Found,
		Hint:       state.Hint,
		Tombstones: len(object.Siblings) - object.CountValues(),
		Clock:      []api.ClockEntry{},
	}
	if state.OK {
		formatted.Digest = fmt.Sprintf("%016x", state.Digest)
	}

	for _, sibling := range object.Siblings {
		if at := timestampToTime(sibling.Time); sibling.Tombstone && at.After(formatted.DeletedAt) {
			formatted.DeletedAt = at
		}
	}

	lock, err := register.LockOf(object)
	if err != nil {
		formatted.OK = false
		formatted.Error = err.Error()
	}
	if lock != nil {
		formatted.Lock = &api.TxnLock{
			Transaction: fmt.Sprintf("%s@%d", lock.Txn.Slot, lock.Txn.Revision),
			Since:       time.Unix(0, int64(lock.Since)).UTC(),
		}
	}

	if object.IsRegister() { // its versions are totally ordered, so the revision describes them all
		revision := strconv.FormatUint(object.Siblings[0].Time, 10)
		formatted.Clock = append(formatted.Clock, api.ClockEntry{Version: revision, Contiguous: true})
		return formatted
	}
	object.Clock.Dots(func(dot vclock.Dot, contiguous bool) bool {
		entry := api.ClockEntry{Version: string(appendDot(nil, dot)), Contiguous: contiguous}
		formatted.Clock = append(formatted.Clock, entry)
		return true
	})
	return formatted
}

package kv

import (
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
)

// TxnLogQuery holds the parameters of Handlers.TxnLog.
type TxnLogQuery struct {
	cursor string
	values bool
}

// ParseTxnLogQuery parses the parameters of Handlers.TxnLog.
func ParseTxnLogQuery(c *call.Call) TxnLogQuery {
	c.ParseTimeout()
	return TxnLogQuery{cursor: c.Query.String("cursor"), values: c.Query.Bool("values")}
}

// TxnLog serves an api.TxnLogPage.
func (h *Handlers) TxnLog(c *call.Call, query TxnLogQuery) error {
	ctx, cancel := c.Context()
	defer cancel()
	if query.cursor == "" {
		// This waits for the settings that the node has missed, which say where transactions are recorded.
		if _, err := h.config.Coordinator.BucketNames(ctx); err != nil {
			return err
		}
	}
	page, err := h.config.Transactions.ReadLog(ctx, query.cursor, &c.Memory)
	if err != nil {
		return err
	}
	if err := c.Reserve(int64(page.Size)); err != nil {
		return err
	}

	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = append(out.Buf, `{"transactions":[`...)
	for i, writes := range page.Transactions {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		writeLoggedTransaction(out, writes, query.values)
	}
	out.Buf = append(out.Buf, ']')
	if page.Cursor != "" {
		out.Buf = api.AppendString(append(out.Buf, `,"cursor":`...), page.Cursor)
	}
	out.Buf = append(out.Buf, "}\n"...)
	out.Finish()
	return nil
}

// writeLoggedTransaction adds an array of api.TxnLogWrite.
func writeLoggedTransaction(out *call.Response, writes []txn.LoggedWrite, withValues bool) {
	out.Buf = append(out.Buf, '[')
	for i, write := range writes {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		name, generation := ring.SplitBucketID(write.Key.Bucket)
		out.Buf = api.AppendString(append(out.Buf, `{"bucket":`...), name)
		out.Buf = api.AppendKey(append(out.Buf, `,"key":`...), write.Key.Name)
		out.Buf = fmt.Appendf(out.Buf, `,"generation":%d,"revision":"%d"`, generation, write.Object.MaxTime())
		if withValues {
			writeValuesField(out, write.Object, wholeValues)
		}
		out.Buf = append(out.Buf, '}')
		out.FlushIfLarge()
	}
	out.Buf = append(out.Buf, ']')
}

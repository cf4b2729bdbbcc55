package api

import "time"

// TxnLogsPath is the path under which backups open and read logs of transactions.
const TxnLogsPath = "/v1/cluster/txn-logs"

// TxnLogLease is how long a TxnLog stays open unless it is renewed.
const TxnLogLease = 2 * time.Minute

// TxnLog keeps the writes of all transactions that commit while it is open.
type TxnLog struct {
	ResponseMeta
	ID string `json:"id"`
}

// TxnLogPage is the response to a GET of TxnLogsPath. Besides the transactions that the open logs keep, it has
// some earlier ones. They are in no particular order.
type TxnLogPage struct {
	ResponseMeta
	Transactions [][]TxnLogWrite `json:"transactions"`
	Cursor       string          `json:"cursor,omitempty"` // of the next page; "" = this is the last one
}

// TxnLogWrite is what a transaction has written to one key.
type TxnLogWrite struct {
	Bucket     string `json:"bucket"`
	Generation uint64 `json:"generation"` // see Buckets.Generations
	Key        Key    `json:"key"`
	Revision   uint64 `json:"revision,string"`
	// Values has the new value, if values were requested and the key was not deleted.
	Values []Value `json:"values,omitempty"`
}

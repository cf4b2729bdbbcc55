package api

import "time"

// KeyHistory is the response to GET of a key with history=true: one page of its versions.
type KeyHistory struct {
	ResponseMeta
	Bucket string `json:"bucket"`
	Key    Key    `json:"key"`
	// Since is the earliest time at which the bucket can be read. The oldest version may be from before it.
	Since time.Time `json:"since"`
	// Versions lists the writes and deletes, newest first.
	Versions []PastVersion `json:"versions"`
	Cursor   string        `json:"cursor,omitempty"` // of the next page; "" = this is the last one
}

// PastVersion is a key as one write or delete has left it.
type PastVersion struct {
	Modified time.Time `json:"modified"`
	// Deleted is set for a delete. Values then has only concurrent values that it did not replace.
	Deleted bool `json:"deleted,omitempty"`
	// Expired is set for a write whose value has expired since, and so is not shown.
	Expired bool `json:"expired,omitempty"`
	// ExpiredAt says when, if that is still known.
	ExpiredAt time.Time `json:"expired_at,omitzero"`
	// Values has the written value, followed by any siblings. In a merge bucket, it is the whole document.
	Values []Value `json:"values"`
}

// ReasonOutsideHistory is the Reason of an invalid_argument problem if a bucket keeps no history, or none for
// the requested time.
const ReasonOutsideHistory = "outside_history"

// HistoryRestore is the body of POST /v1/cluster/backup/history, with which a restore begins and completes a history.
//
// It is internal to Rondo, and may change in any release.
type HistoryRestore struct {
	Bucket string `json:"bucket"`
	ID     uint64 `json:"id"` // of the saved history; not 0
	// Since is zero to begin. Otherwise it is the time from which the history is now complete.
	Since time.Time `json:"since,omitzero"`
}

package api

import "time"

// ReadOnly is the response to GET, PUT and DELETE /v1/cluster/read-only.
type ReadOnly struct {
	ResponseMeta
	// Reason is returned to clients whose writes are refused. It is "" if writes are allowed.
	Reason string `json:"reason,omitempty"`
	// Unreachable names the members that did not confirm a change. They apply it when they are back.
	Unreachable []string `json:"unreachable,omitempty"`
}

// WritePauseLease is how long a pause of writes lasts unless it is renewed.
const WritePauseLease = 15 * time.Second

// WritePause is the response to the requests under /v1/cluster/write-pauses.
type WritePause struct {
	ResponseMeta
	ID string `json:"id"`
}

package api

// ReadOnly is the response to GET, PUT and DELETE /v1/cluster/read-only.
type ReadOnly struct {
	ResponseMeta
	// Reason is returned to clients whose writes are refused. It is "" if writes are allowed.
	Reason string `json:"reason,omitempty"`
	// Unreachable names the members that did not confirm a change. They apply it when they are back.
	Unreachable []string `json:"unreachable,omitempty"`
}

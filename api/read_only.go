package api

// ReadOnly is the answer to GET and PUT /v1/cluster/read-only: whether clients may write.
type ReadOnly struct {
	Source
	// Why is the reason that clients are given when a write is refused; "" = they may write.
	Why string `json:"why,omitempty"`
	// Unreached names the members that did not confirm a change. They apply it when they are back.
	Unreached []string `json:"unreached,omitempty"`
}

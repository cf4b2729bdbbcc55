package api

// ImportResult counts the lines of an import.
type ImportResult struct {
	// Lines is the number of the line up to which every line was imported, was skipped, or has failed.
	// If the import has stopped early, the other counts may include later lines.
	Lines int64 `json:"lines"`

	Imported int64 `json:"imported"` // lines whose write was acknowledged
	Bytes    int64 `json:"bytes"`    // size of their values
	Blank    int64 `json:"blank"`    // empty lines
	Expired  int64 `json:"expired"`  // lines whose values have all expired
	Failed   int64 `json:"failed"`   // lines that can never be stored

	Failures []FailedLine `json:"failures,omitempty"` // the first 100 failed lines, in order
}

// FailedLine is a line of an import that can never be stored.
type FailedLine struct {
	Line  int64  `json:"line"`          // counted from 1
	Key   string `json:"key,omitempty"` // for display: it may be quoted or shortened
	Error string `json:"error"`
}

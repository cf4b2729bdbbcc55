package api

// ImportResult counts the lines of an import.
type ImportResult struct {
	// Lines is the number of the line up to which every line was imported, was skipped, or has failed.
	// The lines of several files are counted together.
	// If the import has stopped early, the other counts may include later lines.
	Lines int64 `json:"lines"`

	Imported int64 `json:"imported"` // keys whose write was acknowledged
	Bytes    int64 `json:"bytes"`    // size of the acknowledged values
	Blank    int64 `json:"blank"`    // empty lines
	Expired  int64 `json:"expired"`  // lines whose values have all expired
	Failed   int64 `json:"failed"`   // lines that can never be stored

	Duplicates int64 `json:"duplicates,omitempty"` // records that were skipped or replaced because another has their key
	DryRun     bool  `json:"dry_run,omitempty"`    // nothing was written, and the counts are predictions

	Failures []FailedLine `json:"failures,omitempty"` // the first 100 failed lines, in order
}

// FailedLine is a line of an import that can never be stored.
type FailedLine struct {
	File  string `json:"file,omitempty"` // if the input has a name
	Line  int64  `json:"line"`           // counted from 1
	Key   string `json:"key,omitempty"`  // for display: it may be quoted or shortened
	Error string `json:"error"`
}

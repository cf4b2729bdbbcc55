package api

// Advice is the response to GET /v1/advice: what weaker consistency levels would save and risk,
// measured on the recent requests of all nodes. It is a preview.
type Advice struct {
	ResponseMeta
	WindowS int `json:"window_s"` // age of the oldest samples, at most
	// Buckets has the requested bucket, or else the busiest ones that the user may see, busiest first.
	Buckets []BucketAdvice `json:"buckets"`
	// MoreBuckets counts the further buckets that have samples, and that the user may see.
	MoreBuckets int `json:"more_buckets,omitempty"`
	// Partial means that some nodes did not respond, so their samples are missing.
	Partial bool `json:"partial,omitempty"`
	// Unreachable maps those nodes to the reason, if the user may observe the cluster.
	Unreachable map[string]string `json:"unreachable,omitempty"`
	// Notes says in sentences what is missing from the samples.
	Notes []string `json:"notes,omitempty"`
}

// BucketAdvice describes the choices for one bucket.
type BucketAdvice struct {
	Bucket string `json:"bucket"`
	// R, W and DW are the bucket's default levels.
	R  Level `json:"r"`
	W  Level `json:"w"`
	DW Level `json:"dw"`
	// Choices has r=one, local, w=one and dw=0, in this order.
	Choices []Choice `json:"choices"`
}

// The states of a Choice.
const (
	ChoiceMeasured      = "measured"
	ChoiceTooFewSamples = "too_few_samples"
	ChoiceNotApplicable = "not_applicable"
)

// Choice describes one weaker consistency level. All figures are estimates, and are nil without
// enough samples.
type Choice struct {
	Choice string `json:"choice"` // r=one, local, w=one or dw=0
	State  string `json:"state"`
	InUse  bool   `json:"in_use,omitempty"` // it is the bucket's default already
	// Summary gives the figures in a sentence, or says why there are none.
	Summary string `json:"summary"`

	// Samples counts reads for r=one and local, and writes for the others.
	Samples       int64 `json:"samples"`
	SamplesNeeded int64 `json:"samples_needed,omitempty"`

	// The median latency that a request saves, in milliseconds.
	ReadSavingMS  *float64 `json:"read_saving_ms,omitempty"`
	WriteSavingMS *float64 `json:"write_saving_ms,omitempty"`

	// StaleShare is the share of reads that miss an acknowledged write, from 0 to 1. It is nil for w=one
	// and dw=0, which risk loss instead.
	StaleShare *float64 `json:"stale_share,omitempty"`
	// The median and the 99th percentile of the age of the writes that stale reads miss.
	StaleMS    *float64 `json:"stale_ms,omitempty"`
	StaleP99MS *float64 `json:"stale_p99_ms,omitempty"`

	// ToleratedFailures is how many nodes may be down while these requests still succeed for every key.
	// ToleratedNow is the same at the bucket's default levels. Both are nil if the choice does not apply.
	ToleratedFailures *int `json:"tolerated_failures,omitempty"`
	ToleratedNow      *int `json:"tolerated_now,omitempty"`

	// Consequences lists what else the choice changes, in sentences.
	Consequences []string `json:"consequences,omitempty"`
	// Request has the method, path and body that make the choice the bucket's default. It is "" if it is
	// that already, or does not apply.
	Request string `json:"request,omitempty"`
	// Command is Request for the CLI.
	Command string `json:"command,omitempty"`
}

package backup

// A Writer or Reader reserves the memory of each range in a budget.Stage of its own, so small ranges are
// processed concurrently, and large ones one at a time. Nothing else uses the stage, so no client can
// make a job wait. All sizes are in bytes.
const (
	// rangeMemory is the size of that stage.
	rangeMemory = 64 << 20

	// textCopies is the number of copies of a range's text. A backup has the lines, their concatenation
	// and its compressed form. A restore has the text, the decoded values and a request.
	textCopies = 3

	// lineOverhead is the memory that maps and slices need for each line.
	lineOverhead = 200

	// maxFileText limits the decompressed size of a file. It fits a full range followed by a key that merging
	// replicas has made three times as large as a write can.
	maxFileText = 384 << 20
)

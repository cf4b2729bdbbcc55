package budget

// Window decides how many objects to read at once, when their sizes are known only afterwards. Like TCP's
// slow start, it begins with few, and grows while they are small. The zero value begins with one. It is
// not safe for concurrent use.
type Window struct {
	count int // objects observed since the last call of Next
	bytes int // their total size
	size  int // the last result of Next, before its limits
}

// windowGrowth is the factor by which a window grows in each step.
const windowGrowth = 16

// NewWindow returns a window that begins with first objects.
func NewWindow(first int) Window { return Window{size: first} }

// Next returns how many objects are likely to fit into bytes: at least one, and at most limit.
func (w *Window) Next(bytes, limit int) int {
	size := w.size
	if w.count > 0 {
		averageSize := max(1, w.bytes/w.count)
		size = min(max(size, windowGrowth*w.count), bytes/averageSize)
	}
	*w = Window{size: size}
	return max(1, min(size, limit))
}

// Observe records the size of an object that was read.
func (w *Window) Observe(bytes int) {
	w.count++
	w.bytes += bytes
}

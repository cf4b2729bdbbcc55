package budget

// Window decides how many objects to read at once, when their sizes are known only afterwards. Like TCP's
// slow start, it begins with one, and grows while they are small. The zero value is ready to use. It is
// not safe for concurrent use.
type Window struct {
	count   int // objects observed since the last call of Next
	largest int // the size of the largest of them
	size    int // the last result of Next
}

// windowGrowth is the factor by which a window grows in each step.
const windowGrowth = 4

// Next returns how many objects are likely to fit into bytes: at least one, and at most limit.
func (w *Window) Next(bytes, limit int) int {
	size := max(w.size, windowGrowth*w.count)
	if w.largest > 0 {
		size = min(size, bytes/w.largest)
	}
	*w = Window{size: max(1, min(size, limit))}
	return w.size
}

// Observe records the size of an object that was read.
func (w *Window) Observe(bytes int) {
	w.count++
	w.largest = max(w.largest, bytes)
}

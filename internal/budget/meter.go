package budget

import "sync/atomic"

// Metered is a Limit or a Stage, as metrics see it.
type Metered interface {
	Name() string
	Rejections() uint64
}

// meter implements Metered.
type meter struct {
	name       string
	rejections atomic.Uint64
}

// Name returns the name in errors, metrics and docs/operations/limits.md.
func (m *meter) Name() string { return m.name }

// Rejections returns how many operations were refused, evicted, or timed out while they waited.
func (m *meter) Rejections() uint64 { return m.rejections.Load() }

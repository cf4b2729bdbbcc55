//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package cache

// mapMemory allocates on the Go heap, so here the memory counts towards the garbage collector's
// pace.
func mapMemory(bytes int) ([]byte, error) { return make([]byte, bytes), nil }

func unmapMemory([]byte) error { return nil }

func mapPages([]byte) {}

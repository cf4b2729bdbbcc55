//go:build !linux || arm

package disk

// beginWriteback does nothing here; the kernel decides when to write.
func beginWriteback(uintptr, int64, int64) error { return nil }

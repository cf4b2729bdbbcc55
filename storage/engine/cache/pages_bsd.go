//go:build darwin || freebsd || netbsd || openbsd || dragonfly

package cache

// avoidHugePages does nothing, because these systems do not fault in huge pages unless asked to.
func avoidHugePages([]byte) {}

func mapPages([]byte) {}

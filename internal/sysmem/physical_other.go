//go:build !linux && !darwin

package sysmem

func physicalMemory() int64 { return Unknown }

//go:build !linux

package disk

import "os"

// birth returns 0: the time is unknown here.
func birth(*os.File) int64 { return 0 }

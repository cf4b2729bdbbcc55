//go:build !unix

package secret

import "io/fs"

func isReadableAsOwnerOrGroup(fs.FileInfo) bool { return false }

package node

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"
)

func TestReadOnlyDataDirectoryIsExplained(t *testing.T) {
	for cause, want := range map[error]bool{syscall.EROFS: true, syscall.EACCES: false} {
		err := explainReadOnly(&fs.PathError{Op: "mkdir", Path: "/srv/rondo", Err: cause})
		if strings.Contains(err.Error(), "ReadWritePaths") != want {
			t.Errorf("error: got %v, want a mention of ReadWritePaths: %v", err, want)
		}
	}
}

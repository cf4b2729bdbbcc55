package secret

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/rondodb/rondo/internal/textfile"
)

// mountedDir is where a container has the secrets from its host.
const mountedDir = "/run/secrets"

// ReadFile is textfile.ReadFile for a secret or a password. If permission is denied, the error says what to
// do. Every error is an *fs.PathError whose cause does not contain the path.
func ReadFile(path string) ([]byte, error) {
	content, err := textfile.ReadFile(path)
	if errors.Is(err, fs.ErrPermission) {
		return nil, permissionError(path)
	}
	return content, err
}

func permissionError(path string) error {
	advice := "use the account that owns the file, or change its owner; for a container, give the file mode 644 and keep it in a private directory of the host"
	if filepath.Dir(path) == mountedDir {
		advice = "on the host, make the mounted files readable inside a private directory, as with: chmod 700 .secrets && chmod -R a+rX .secrets/nodes"
	}
	cause := fmt.Errorf("%w for user %d; %s", fs.ErrPermission, os.Getuid(), advice)
	return &fs.PathError{Op: "open", Path: path, Err: cause}
}

// isExposed reports whether other users can read a secret file. A file that Docker mounts in
// /run/secrets keeps its owner from the host, so the node can read it only if everyone can. It is
// protected by a directory on the host, which the node cannot see.
func isExposed(path string, mode fs.FileMode) bool {
	return mode&0o007 != 0 && filepath.Dir(path) != mountedDir
}

// logWorldReadable says how to protect a secret file that every user may read.
func logWorldReadable(log *slog.Logger, path string, info fs.FileInfo) {
	if isReadableAsOwnerOrGroup(info) {
		log.Warn("the cluster secret file is world-readable: run chmod o= on it", "file", path, "mode", info.Mode().Perm())
		return
	}
	// That chmod would lock the node out. This is usual in a container, which cannot see whether the
	// directory on the host protects the file.
	log.Warn("the cluster secret file is world-readable, which is safe only in a private directory (for a container: on the host); otherwise make the node's user its owner, with mode 600", "file", path, "node_user", os.Getuid())
}

package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/ring"
)

// A copy of a data directory has the ID of its original. This file keeps a second process with one ID
// out of the cluster; see "Copied data directories" in docs/design/ring.md.

// runningCheckTimeout is below confirmStartTimeout, so that the starting node still gets the result.
const runningCheckTimeout = 400 * time.Millisecond

// checkNotRunning refuses the process with these starts, newest first, while this node is connected to
// another one with the same ID. After a restart, that connection is closed, or fails as soon as it is used.
func (in *instance) checkNotRunning(id ring.NodeID, starts []uint64) error {
	connected := in.client.ConnectedStart(id)
	if connected == 0 || len(starts) == 0 || connected == starts[0] {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), runningCheckTimeout)
	defer cancel()
	_, err := confirmStartMethod.Call(ctx, in.rpc, id, struct{}{})
	if in.client.ConnectedStart(id) != connected {
		return nil
	}
	addr, _ := in.members.PeerAddrOf(id)
	if err != nil {
		// Within seconds, the other process responds, or the connection to it times out.
		return fmt.Errorf("it may still be running at %s: %w", addr, err)
	}
	return fmt.Errorf("%w at %s", peer.ErrAlreadyRunning, addr)
}

// duplicateFile marks the data directory of a node that has stopped as a duplicate. Otherwise a service
// manager would keep restarting it, and it would take the original's place when that restarts.
const duplicateFile = "DUPLICATE"

// recordDuplicate writes duplicateFile, and returns the error with which the node exits.
func (in *instance) recordDuplicate(cause error) error {
	path := filepath.Join(in.config.Data, duplicateFile)
	err := writeMarker(path, cause.Error())
	return errors.Join(withDuplicateAdvice(cause, path), err)
}

// writeMarker creates a file that survives a power loss. It writes in place, because a marker counts even
// if the disk has no room for its text.
func writeMarker(path, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Sync(), file.Close(), atomicfile.SyncDir(filepath.Dir(path)))
}

// checkNotDuplicate returns an error if a data directory has a duplicateFile.
func checkNotDuplicate(dir string) error {
	path := filepath.Join(dir, duplicateFile)
	cause, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read data directory: %w", err)
	}
	return withDuplicateAdvice(fmt.Errorf("an earlier start found that %s", cause), path)
}

func withDuplicateAdvice(cause error, path string) error {
	return fmt.Errorf("%w; keep this directory until you know which of the two has the current data; to use this one, stop the other process permanently, and then delete %s; to add a node, use an empty data directory and a new name; to make a test cluster, restore a backup", cause, path)
}

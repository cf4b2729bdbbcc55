package node

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// A thin volume reports that it is full, and the kernel then makes it read-only. The operator cannot mount
// it again while the store has files open.
func TestFullVolumeThatFailsIsClosed(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		h := a.s.hosts[0]
		heal := h.disk.Inject(func(op memdisk.Op, fd leveldb.FileDesc) error {
			switch {
			case op == memdisk.OpWrite && fd.Type == leveldb.TypeJournal:
				return syscall.ENOSPC
			case op == memdisk.OpWrite:
				return syscall.EROFS
			}
			return nil
		})
		a.call("n1", http.MethodPut, "kv/b/other", "2")
		time.Sleep(10 * time.Second)
		_, reason := h.node.Ready()
		require.Contains(t, reason, "cannot reopen the store")

		heal()
		time.Sleep(time.Minute)
		a.wantValue("n1", "kv/b/k", "1")
	})
}

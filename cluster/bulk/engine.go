package bulk

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/budget"
)

// Engine is the environment in which operations run. Client and Terms are required. The functions may
// be called concurrently.
type Engine struct {
	Client *client.Client
	Terms  Terms
	IsJob  bool // see backup.LocationOptions

	MinScrubBytes int64 // see backup.LocationOptions

	// Now returns the cluster time, which dates backups, and decides which values are too old to restore or
	// import. If it is nil, this machine's clock dates backups, and Client.ClusterTime decides expiry.
	Now func() time.Time

	// Warn receives problems that do not stop an operation, and Note other things that its user should know.
	Warn func(message string)
	Note func(message string)

	// Pace is called after each page that was listed, and each batch that was restored, with the time
	// that took. It may block, to yield to other work. Its error ends the operation.
	Pace func(ctx context.Context, took time.Duration) error

	// InNode is set if operations share the memory of a node. They then read ahead less.
	InNode bool

	// Memory is the stage for pages and long lines, if several operations share one. Evict must then end
	// the operation; see budget.Stage.NewEvictableGrant.
	Memory *budget.Stage
	Evict  func()

	// PageReads, unless nil, limits how many of those operations request a page at the same time. Memory
	// cannot do that, because a page has no size until its values have been read.
	PageReads *semaphore.Weighted
}

// Exports and imports are two users of Engine.Memory. An export that is piped into an import could otherwise hold
// what the import waits for.
const (
	exportsUser = "exports"
	importsUser = "imports"
)

func (e Engine) now() time.Time {
	if e.Now == nil {
		return e.Client.ClusterTime()
	}
	return e.Now()
}

func (e Engine) warnf(format string, args ...any) {
	if e.Warn != nil {
		e.Warn(fmt.Sprintf(format, args...))
	}
}

func (e Engine) notef(format string, args ...any) {
	if e.Note != nil {
		e.Note(fmt.Sprintf(format, args...))
	}
}

// pace yields after a step that has started at began.
func (e Engine) pace(ctx context.Context, began time.Time) error {
	if e.Pace == nil {
		return nil
	}
	return e.Pace(ctx, time.Since(began))
}

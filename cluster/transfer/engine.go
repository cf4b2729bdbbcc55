package transfer

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/budget"
)

// Engine is the environment in which operations run. Client and Terms are required. The functions may
// be called concurrently.
type Engine struct {
	Client *client.Client
	Terms  Terms

	// Warn receives problems that do not stop an operation, and Note other things that its user should know.
	Warn func(message string)
	Note func(message string)

	// Pace is called after each page that was listed, and each batch that was restored, with the time
	// that took. It may block, to yield to other work. Its error ends the operation.
	Pace func(ctx context.Context, took time.Duration) error

	// Memory is charged, through siblings, for the pages and lines that are held between two requests.
	// If it is set, operations also read ahead less.
	Memory *budget.Share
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

// reserve grows a share to a total of bytes. If the budget is exhausted, it returns the same temporary
// error as an overloaded node.
func reserve(share *budget.Share, bytes int64) error {
	if share.TryGrow(bytes) {
		return nil
	}
	return &client.Error{Problem: api.Problem{
		Status: http.StatusServiceUnavailable,
		Code:   api.CodeOverloaded,
		Detail: "other requests are using this node's memory: try again later",
	}}
}

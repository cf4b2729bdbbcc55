package nodename

import (
	"context"
	"log/slog"

	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/ring"
)

// Logger returns a logger that replaces node IDs with names: in the message, in values of type
// ring.NodeID, in errors, and in the attributes "error" and "reason". There it also replaces keys with
// their fingerprints. Other strings stay as they are, because they may come from a client.
func (d *Directory) Logger(next *slog.Logger) *slog.Logger {
	return slog.New(handler{names: d, next: next.Handler()})
}

type handler struct {
	names *Directory
	next  slog.Handler
}

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, record slog.Record) error {
	named := slog.NewRecord(record.Time, record.Level, h.names.ReplaceIDs(record.Message), record.PC)
	for attr := range record.Attrs {
		named.AddAttrs(h.replaceIDs(attr))
	}
	return h.next.Handle(ctx, named)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	named := make([]slog.Attr, len(attrs))
	for i, attr := range attrs {
		named[i] = h.replaceIDs(attr)
	}
	return handler{names: h.names, next: h.next.WithAttrs(named)}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{names: h.names, next: h.next.WithGroup(name)}
}

func (h handler) replaceIDs(attr slog.Attr) slog.Attr {
	if attr.Value.Kind() == slog.KindString && (attr.Key == "error" || attr.Key == "reason") {
		return h.rewrite(attr)
	}
	if attr.Value.Kind() != slog.KindAny {
		return attr
	}
	switch attr.Value.Any().(type) {
	case ring.NodeID, []ring.NodeID, error:
		return h.rewrite(attr)
	}
	return attr
}

func (h handler) rewrite(attr slog.Attr) slog.Attr {
	return slog.String(attr.Key, h.names.ReplaceIDs(redact.Message(attr.Value.String())))
}

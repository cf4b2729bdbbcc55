package ops

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

// HistoryQuery holds the parameters of Service.History.
type HistoryQuery struct {
	node     string        // name or ID; "" means all nodes
	byMinute bool          // one point per minute instead of per second
	span     time.Duration // 0 means all that is retained
}

// ParseHistoryQuery parses the parameters of Service.History.
func ParseHistoryQuery(c *call.Call) HistoryQuery {
	return HistoryQuery{
		node:     c.Query.String("node"),
		byMinute: c.Query.OneOf("step", "second", "minute") == "minute",
		span:     parseSpan(&c.Query),
	}
}

// History responds with the recent metrics of one node or of all nodes.
func (s *Service) History(c *call.Call, query HistoryQuery) error {
	ctx, cancel := c.Context()
	defer cancel()
	history := s.config.History.History(ctx, query.node, query.byMinute, query.span)
	return sendCompressed(c, history)
}

// EventsQuery holds the parameters of Service.Events.
type EventsQuery struct {
	span  time.Duration // 0 means any age
	limit int
}

// ParseEventsQuery parses the parameters of Service.Events.
func ParseEventsQuery(c *call.Call) EventsQuery {
	return EventsQuery{span: parseSpan(&c.Query), limit: c.Query.PageLimit()}
}

// Events responds with the most recent events of the cluster.
func (s *Service) Events(c *call.Call, query EventsQuery) error {
	ctx, cancel := c.Context()
	defer cancel()
	events := s.config.History.Events(ctx, query.span, query.limit)
	return sendCompressed(c, events)
}

// parseSpan parses the "span" parameter. It returns 0 if that is absent.
func parseSpan(params *call.Query) time.Duration {
	text, present := params.Lookup("span")
	if !present {
		return 0
	}
	span, err := api.ParseDuration(text)
	if err != nil || span < time.Second {
		params.RecordError(problem.Invalid("span=%s: use a duration of at least 1s, such as 10m or 24h", problem.QuoteInput(text)))
	}
	return span
}

// sendCompressed sends a large, repetitive JSON document, with gzip if the client accepts that.
// Indentation happens as the body is sent, so it excludes compression.
func sendCompressed(c *call.Call, document any) error {
	out := &c.Response
	out.Header().Add("Vary", "Accept-Encoding")
	if out.IsPretty() || !strings.Contains(c.Request.Header.Get("Accept-Encoding"), "gzip") {
		return out.SendJSON(http.StatusOK, document)
	}

	var compressed bytes.Buffer
	compressor := gzip.NewWriter(&compressed)
	if err := json.NewEncoder(compressor).Encode(document); err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	if err := compressor.Close(); err != nil {
		return fmt.Errorf("compress response: %w", err)
	}

	out.BeginJSON(http.StatusOK)
	out.Header().Set("Content-Encoding", "gzip")
	out.SetContentLength(int64(compressed.Len()))
	out.SendChunk(compressed.Bytes())
	return nil
}

// NoHistory is a History that records nothing.
type NoHistory struct{}

// History returns no points.
func (NoHistory) History(context.Context, string, bool, time.Duration) api.History {
	return api.History{StepS: 1, Points: []api.HistoryPoint{}, Nodes: []api.NodeHistory{}}
}

// Events returns no events.
func (NoHistory) Events(context.Context, time.Duration, int) api.Events {
	return api.Events{Events: []api.Event{}, Incidents: []api.Incident{}}
}

// RecordAction does nothing.
func (NoHistory) RecordAction(time.Time, string, string, string) {}

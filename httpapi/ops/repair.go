package ops

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const (
	// MaxRepairs limits the concurrent manual repairs on one node.
	MaxRepairs = 4

	// allPartitions selects every partition that the node owns.
	allPartitions = -1

	// statusClientClosed is recorded in metrics if the client disconnects before there is a response.
	// The number follows nginx.
	statusClientClosed = 499
)

// RepairQuery holds the parameters of Service.Repair.
type RepairQuery struct {
	partition int // or allPartitions
}

// ParseRepairQuery parses the parameters of Service.Repair.
func ParseRepairQuery(c *call.Call) RepairQuery {
	c.RefusePretty("a stream of lines")
	return RepairQuery{partition: c.Query.Int("partition", 0, ring.MaxPartitions-1, allPartitions)}
}

// RepairLimit returns the limit on manual repairs in progress, for metrics.
func (s *Service) RepairLimit() *budget.Limit { return s.repairs }

// Repair synchronizes this node's partitions with their other owners, and streams the progress as
// NDJSON. It has no timeout, but stops at the deadline or when the client disconnects.
func (s *Service) Repair(c *call.Call, query RepairQuery) error {
	if err := s.validateRepair(c, query); err != nil {
		return err
	}
	if err := s.repairs.TryAcquire("", 1); err != nil {
		refusal := request.LimitError(err)
		refusal.RetryAfter = 10 * time.Second
		return refusal
	}
	defer s.repairs.Release("", 1)

	ctx, cancel := c.StreamContext()
	defer cancel()
	progress := &progressStream{response: &c.Response, cancel: cancel}
	err := s.config.Node.Repair(ctx, query.partition, progress.send)
	err = call.StreamError(ctx, err)

	switch {
	case err == nil || c.Response.HasStarted():
		progress.finish(err)
		return nil
	case c.ClientDisconnected():
		c.Response.Status = statusClientClosed
		return nil
	}
	return err
}

// validateRepair checks that the request has no body, and that the ring has the partition.
func (s *Service) validateRepair(c *call.Call, query RepairQuery) error {
	if err := c.RequireNoBody(); err != nil {
		return err
	}
	layout := s.config.Node.Layout()
	if layout == nil {
		return call.NotReadyError(s.config.Node)
	}
	if query.partition >= layout.Partitions() {
		return problem.Invalid("partition=%d: the ring has partitions 0 to %d", query.partition, layout.Partitions()-1)
	}
	return nil
}

// progressStream sends the progress of a repair, one JSON document per line.
type progressStream struct {
	response *call.Response
	cancel   context.CancelFunc // stops the repair
	last     api.RepairProgress // the most recent line
}

// send sends one line. If the client does not receive it in time, the repair is canceled.
func (p *progressStream) send(progress api.RepairProgress) {
	if p.response.IsBroken() || p.last.Done {
		return
	}
	p.last = progress
	if err := p.response.SendJSONLine(progress); err != nil {
		p.cancel()
	}
}

// finish sends a final line that reports a failure, unless the repair has sent its own final line.
func (p *progressStream) finish(err error) {
	if p.last.Done {
		return
	}
	final := p.last
	final.Peer = ""
	final.Done = true
	final.OK = false
	final.Error = "the repair ended before it was complete"
	if err != nil {
		final.Error = problem.Detail(err)
	}
	p.send(final)
}

package httpapi

import (
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/budget"
)

// serveLiveness serves /livez, which succeeds as long as the process runs.
func (s *Server) serveLiveness(c *call.Call) error {
	return c.Response.SendJSON(http.StatusOK, livenessResponse(s.config.Version))
}

func livenessResponse(version string) map[string]string {
	return map[string]string{"status": "alive", "version": version}
}

// serveReadiness serves /readyz, which succeeds if the node can serve requests. The response names the
// region, so that clients without any permission can prefer nodes in their own region. With
// quorum=false, it finds the nodes to which a load balancer should fall back when none is ready.
func (s *Server) serveReadiness(c *call.Call) error {
	quorum, isGiven := c.Query.LookupBool("quorum")
	if err := c.Query.ValueErr(); err != nil {
		return err
	}
	if s.env.Drain.Stopping.Load() {
		return problem.Reject(api.CodeNotReady, "%v", call.ErrShuttingDown)
	}
	node := s.config.Node
	isFallback := isGiven && !quorum && node.ReadyWithoutQuorum()
	if ready, _ := node.Ready(); !ready && !isFallback {
		return call.NotReadyError(node)
	}
	return c.Response.SendJSON(http.StatusOK, map[string]string{"status": "ready", "region": node.Region()})
}

// requireReadyHeader makes a request double as a health check, for proxies that cannot poll /readyz.
// They cannot use the status 503 for that: a write that fails with it may have been applied, and any
// client can provoke it on a healthy node.
const requireReadyHeader = "Rondo-Require-Ready"

// withoutQuorum is the value of requireReadyHeader that corresponds to /readyz?quorum=false.
const withoutQuorum = "without-quorum"

// checkRequiredReadiness declines a request with requireReadyHeader whenever /readyz would fail.
func (s *Server) checkRequiredReadiness(r *http.Request) error {
	values := r.Header[requireReadyHeader]
	if len(values) == 0 {
		return nil
	}
	if len(values) > 1 || (values[0] != "true" && values[0] != withoutQuorum) {
		return problem.Invalid(`invalid %s header: send it once with the value "true" or %q, or omit it`, requireReadyHeader, withoutQuorum)
	}
	if s.env.Drain.Stopping.Load() {
		return problem.Reject(problem.Declined, "%v", call.ErrShuttingDown)
	}
	if values[0] == withoutQuorum && s.config.Node.ReadyWithoutQuorum() {
		return nil
	}
	if ready, reason := s.config.Node.Ready(); !ready {
		return problem.Reject(problem.Declined, "%s", reason)
	}
	return nil
}

// serveMetrics serves /metrics.
func (s *Server) serveMetrics(c *call.Call) error {
	c.Response.MarkStarted(http.StatusOK)
	s.config.Metrics.ServeHTTP(c.Response.Writer(), c.Request)
	return nil
}

// stats returns the server's own part of a scrape of /metrics.
func (s *Server) stats() metrics.ServerStats {
	watches := s.config.Watchers.Stats()
	return metrics.ServerStats{
		Version:        s.config.Version,
		InFlight:       s.env.Requests.InUse(),
		Connections:    s.port.OpenConnections(),
		PipelinedCalls: s.PipelinedRequests(),
		BodyBytes:      s.config.Memory.Used(),
		AuditDropped:   s.auditLog.dropped(),
		Watchers:       s.kv.WatcherCount(),
		WatchedBuckets: watches.Buckets,
		WatchResets:    watches.Resets,
	}
}

// Limits returns the limits on concurrent requests, for metrics.
func (s *Server) Limits() []budget.Metered {
	return append(s.kv.Limits(), s.ops.RepairLimit(), s.env.Requests, s.pipelinedCalls)
}

// PipelinedRequests returns how many requests have arrived on pipelines.
func (s *Server) PipelinedRequests() uint64 { return s.pipelines.Served() }

// RequestTotals summarizes the client requests that this node has served. It is cheap enough to be
// called every second.
func (s *Server) RequestTotals() metrics.RequestTotals {
	load := s.config.Metrics.RequestTotals()
	load.InFlight = int64(s.env.Requests.InUse())
	load.Connections = int64(s.port.OpenConnections())
	return load
}

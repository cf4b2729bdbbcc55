package httpapi

import (
	"errors"
	"net/http"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pipeline"
)

// PipelineMode says on which connections clients may open a pipeline. An HTTP proxy cannot apply its
// rules to the requests in one.
type PipelineMode int

// The pipeline modes.
const (
	PipelinesDirect  PipelineMode = iota // direct ones, and those through TCP load balancers
	PipelinesProxied                     // also those through HTTP proxies that forward upgrades
	PipelinesOff                         // none
)

// pipelinedCallsPerRequest is the limit of pipelined calls, as a multiple of Config.MaxRequests. It
// is the higher limit, because a call also counts while its response waits to be written.
const pipelinedCallsPerRequest = 2

// servePipeline upgrades the connection to a pipeline. Its calls pass through Server.ServeHTTP like
// any other request, each with the credentials of this one.
func (s *Server) servePipeline(c *call.Call, _ struct{}) error {
	if s.config.Pipelines == PipelinesOff {
		return problem.Invalid("this node was started with --pipelines off (RONDO_PIPELINES): send ordinary HTTP requests")
	}
	conn := connectionOf(c.Request)
	if conn == nil || !pipeline.IsUpgrade(c.Request) {
		return problem.Invalid(`this path starts a pipeline: send a GET with the headers "Connection: Upgrade" and "Upgrade: %s" over HTTP/1.1, and let proxies forward both`, pipeline.Protocol)
	}
	if ready, _ := s.config.Node.Ready(); !ready {
		return call.NotReadyError(s.config.Node)
	}

	handler := &pipelineHandler{server: s, conn: conn, user: c.QuotaAccount().User()}
	err := s.pipelines.Upgrade(conn.ctx, c.Response.Writer(), c.Request, conn.Conn, handler)
	if errors.Is(err, pipeline.ErrGoingAway) {
		return problem.Reject(api.CodeNotReady, "%v", call.ErrShuttingDown)
	}
	if err != nil {
		return err
	}
	conn.MarkPipeline()
	c.Response.MarkStarted(s.pipelines.HandshakeStatus())
	return nil
}

func parsePipelineQuery(c *call.Call) struct{} {
	c.RefusePretty("a pipeline")
	return struct{}{}
}

// pipelineHandler implements pipeline.Handler for one connection.
type pipelineHandler struct {
	server *Server
	conn   *connection
	user   string // "" if the user had no quota when the pipeline started
}

// Admit accepts requests for one key, and transactions. Other responses may be streams, or depend on
// the connection.
func (h *pipelineHandler) Admit(r *http.Request) bool {
	path := call.RawPath(r.URL)
	rest, isKV := strings.CutPrefix(path, call.KVPrefix)
	_, key, _ := strings.Cut(rest, "/")
	isForKey := isKV && key != ""
	if !isForKey && path != api.TxnPath {
		return false
	}
	if h.conn.mayBeAborted.Load() { // the call could be lost together with a revoked one
		return false
	}
	if h.server.pipelinedCalls.TryAcquire(h.user, 1) != nil {
		return false
	}
	h.conn.AddPipelinedCalls(1)
	return true
}

func (h *pipelineHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.server.ServeHTTP(w, r) }

func (h *pipelineHandler) Release() {
	h.conn.AddPipelinedCalls(-1)
	h.server.pipelinedCalls.Release(h.user, 1)
}

func (h *pipelineHandler) Closed() { h.server.connections.remove(h.conn.Conn) }

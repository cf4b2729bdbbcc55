package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/advice"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/dynamodb"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/httpapi/relay"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pipeline"
)

const (
	// maxHeaderBytes is the size limit of a request's headers.
	maxHeaderBytes = 32 << 10

	// writeTimeout covers reading the body, doing the work, and sending the response to a slow
	// client. There is no read timeout, because each request sets its own deadline for the body.
	writeTimeout = 2*call.MaxTimeout + time.Minute

	idleTimeout = 2 * time.Minute

	// closeTimeout is how long Shutdown waits for the goroutines of closed connections.
	closeTimeout = 2 * time.Second
)

// Server is the HTTP API of one node. It is safe for concurrent use.
//
// It can also be used as a plain http.Handler, but then it neither limits connections nor aborts
// requests whose permissions are revoked.
type Server struct {
	config Config

	// Handlers and routing. These are read-only after New.
	env         call.Env
	kv          *kv.Handlers
	ops         *ops.Service
	advice      *advice.Service
	dynamoDB    *dynamodb.Service
	router      *chi.Mux
	keyRoutes   map[string]route // by method: the routes for one key, which bypass router
	nodeRoutes  map[string]route // by method and pattern: the routes that other nodes may relay to
	crossOrigin http.CrossOriginProtection

	// Users.
	anonymous  *auth.User                // the user of requests without credentials
	users      atomic.Pointer[userCache] // decoded from the most recently used layout
	quotas     quota.Tracker
	unverified *quota.Account // for the bodies of requests whose signature has not been verified yet

	// Connections and requests.
	port           *port.Port
	http           *http.Server
	pipelines      *pipeline.Server
	pipelinedCalls *budget.Limit // until their responses are written
	relayed        *relay.Target // nil without Config.RPC
	connections    connectionSet
	tickets        ticketBook
	callPool       sync.Pool // of *serverCall

	// Logs.
	auditLog    *auditLog
	slowLogRate rateLimiter

	// Shutdown.
	requests       context.Context    // the parent of the contexts of all requests
	cancelStreams  context.CancelFunc // cancels env.Stopping, which ends long-running requests
	cancelRequests context.CancelFunc // cancels all requests
	stopped        chan struct{}      // closed when Shutdown returns
	stoppedOnce    sync.Once
}

// New returns a server. It starts no goroutines.
func New(config Config) (*Server, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	config.setDefaults()

	s := &Server{
		config:    config,
		anonymous: auth.Anonymous(config.Anonymous),
		auditLog:  newAuditLog(config.Logger),
		stopped:   make(chan struct{}),
	}
	s.callPool.New = func() any { return new(serverCall) }
	s.port = port.New(port.Config{
		MaxConnections: config.MaxConnections,
		HeaderMemory:   config.headerMemory,
		Logger:         config.Logger,
		Certificate:    config.Certificate,
		RewriteError:   malformedRequestProblem,
	})
	if err := config.Metrics.SetScrapeSources(s.stats, config.Node.Metrics); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}

	requestsCtx, cancelRequests := context.WithCancel(context.Background())
	streamsCtx, cancelStreams := context.WithCancel(requestsCtx)
	s.requests = requestsCtx
	s.cancelRequests = cancelRequests
	s.cancelStreams = cancelStreams
	s.http = s.newHTTPServer(requestsCtx)
	s.pipelines = pipeline.NewServer(pipeline.ServerConfig{
		Logger:         config.Logger,
		IdleTimeout:    idleTimeout,
		WriteTimeout:   writeTimeout,
		ThroughProxies: config.Pipelines == PipelinesProxied,
	})
	s.unverified = quota.NewUnverifiedAccount()
	s.pipelinedCalls = budget.NewDividedLimit("pipelined_requests", pipelinedCallsPerRequest*config.MaxRequests)
	// Pipelines end only once the listener is closed. The calls that they turn away then cannot
	// connect, and so are certainly not applied.
	s.http.RegisterOnShutdown(s.pipelines.GoAway)

	s.initHandlers(streamsCtx)
	s.initRouter()
	if config.RPC != nil {
		s.relayed = relay.NewTarget(config.RPC, s.serveRelayed)
		redeemMethod.Handle(config.RPC, s.tickets.handleRedeem)
	}
	return s, nil
}

// initHandlers creates the handlers, and the environment that their calls share.
func (s *Server) initHandlers(stopping context.Context) {
	config := &s.config
	s.env = call.Env{
		Node:     config.Node,
		Logger:   config.Logger,
		Memory:   config.Memory,
		Requests: budget.NewDividedLimit("requests", config.MaxRequests),
		Stopping: stopping,
		Now:      config.Now,
		Proxies:  config.TrustedProxies,
	}
	s.kv = kv.New(kv.Config{
		Coordinator:   config.Coordinator,
		Transactions:  config.Transactions,
		Buckets:       config.Buckets,
		Node:          config.Node,
		Watchers:      config.Watchers,
		Quotas:        &s.quotas,
		MaxValue:      config.MaxValue,
		BulkMemory:    config.BulkMemory,
		TempDir:       config.TempDir,
		LocalClient:   s.localClientFor,
		MaxWatchers:   config.MaxConnections / 2, // the other half remains for ordinary requests
		TraceReplicas: config.SlowRequestThreshold > 0,

		IsProvisioning: config.IsProvisioning,
		UsersConfirmed: config.UsersConfirmed,
	})
	s.advice = &advice.Service{Node: config.Node, Buckets: config.Buckets, Nodes: config.Nodes, RPC: config.RPC}
	s.dynamoDB = dynamodb.New(dynamodb.Config{
		Coordinator:  config.Coordinator,
		Transactions: config.Transactions,
		Buckets:      config.Buckets,
		Node:         config.Node,
		Observer:     config.Metrics,
		Logger:       config.Logger,
		Now:          config.Now,
		ClientName:   config.NodeID,
		MaxValue:     config.MaxValue,

		EncryptedDisks: config.EncryptedDisks,
	})
	s.ops = ops.New(ops.Config{
		Now:     config.Now,
		Node:    config.Node,
		Ring:    config.Ring,
		History: config.History,
		Users:   s.userList,
		Secret:  config.Secret,

		MaxValue: config.MaxValue,
	})
}

// newHTTPServer returns the server for the connections of s.port. Canceling ctx cancels all requests.
func (s *Server) newHTTPServer(ctx context.Context) *http.Server {
	return &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if connectionOf(r).BeginRequest(r.ContentLength) {
				r.Close = true
				w.Header().Set("Connection", "close")
			}
			s.ServeHTTP(w, r)
		}),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            port.HeaderTimeout,
		WriteTimeout:                 writeTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHeaderBytes,
		ErrorLog:                     slog.NewLogLogger(s.config.Logger.Handler(), slog.LevelWarn),
		BaseContext:                  func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return s.connections.add(ctx, conn.(*port.Conn))
		},
		ConnState: func(conn net.Conn, state http.ConnState) {
			switch state {
			case http.StateIdle:
				conn.(*port.Conn).EndRequest()
			case http.StateClosed:
				s.connections.remove(conn.(*port.Conn))
			}
		},
	}
}

// Serve serves the connections of a listener, and closes it. After Shutdown, it returns nil.
func (s *Server) Serve(listener net.Listener) error {
	if s.relayed != nil {
		s.relayed.Open()
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	loops.Go(func() { s.revokeLoop(ctx) })
	loops.Go(func() { s.drainLoop(ctx) })
	loops.Go(func() { s.auditLog.reportRateLimited(ctx) })
	defer loops.Wait()
	defer cancel()

	err := s.http.Serve(s.port.Listen(listener))
	if s.env.Stopping.Err() != nil {
		<-s.stopped
		return nil
	}
	return err
}

// Shutdown stops accepting connections, and cancels long-running requests such as watches and repairs.
// Other requests may finish until ctx ends, and are then aborted. Shutdown returns when all
// connections are closed.
func (s *Server) Shutdown(ctx context.Context) error {
	defer s.stoppedOnce.Do(func() { close(s.stopped) })
	s.env.Drain.Stopping.Store(true)
	s.cancelStreams()

	err := s.http.Shutdown(ctx)
	err = cmp.Or(err, s.pipelines.Shutdown(ctx))
	s.cancelRequests()
	if s.relayed != nil {
		s.relayed.Close()
	}
	if err != nil {
		s.port.DisableLinger()
		err = errors.Join(fmt.Errorf("drain API: %w", err), s.http.Close())
	}

	deadline := time.Now().Add(closeTimeout)
	for s.port.OpenConnections() > 0 && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	return err
}

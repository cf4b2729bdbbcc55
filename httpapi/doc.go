// Package httpapi is the HTTP server of one node: connections, routing, authentication, authorization
// and the audit log. The handlers are in subpackages: kv for keys and buckets, ops for operators, and
// metrics. They share package call, which holds the state of one request. openapi.json describes the
// API.
//
// A request passes through these steps:
//
//  1. Server.ServeHTTP rejects cross-site and unencrypted requests, and finds the route.
//  2. serverCall.serve authenticates the user, and counts the request against the in-flight limit.
//  3. The route's call.Handler parses the query, authorizes the user, and runs the handler.
//  4. An error becomes a problem document, and serverCall.finish updates metrics and logs.
//
// Invariants:
//
//   - No response is a redirect, and no path is normalized: keys are arbitrary bytes.
//   - A native request is authorized before its body is read, and every request before any replica
//     is contacted.
//   - The limits in Config bound the memory use, whatever clients send.
//
// Files:
//
//	config.go        Config
//	server.go        Server: start and shutdown
//	drain.go         moving clients away from a node that is stopping or not ready
//	routes.go        the route table and routing
//	server_call.go   the life cycle of one request
//	connection.go    the state of client connections
//	pipeline.go      the upgrade to a pipeline, whose calls also pass through these steps
//	dynamodb.go      requests to DynamoDB's API, whose signed body is read before they are authorized
//	relay.go         requests with ?node=, which another node serves
//	local.go         requests from this process, for backups, restores, exports and imports
//	tls.go           the CA certificate, and the response to plain HTTP
//	origin.go        protection against cross-site requests and DNS rebinding
//	cors.go          the exception from it for listed origins
//	authenticate.go  credentials and sessions; users.go caches users and assigns quotas
//	authorize.go     the permission that each route requires
//	revoke.go        aborting requests whose user has lost permissions
//	ticket.go        single-use tickets, which keep a browser's resend from being applied twice
//	audit.go         which requests are audited; audit_log.go writes the records
//	slow_log.go      the slow request log
//	events.go        operator actions in the event history
//	health.go        /livez, /readyz and /metrics
//	standby.go       /livez while the node has no Server
//	pages.go         the console, documentation and profiles
//	malformed.go     problem documents for requests that net/http cannot parse
package httpapi

package httpapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/quorum/request"
)

// AuditLevel is the audit level, which selects the requests that get an audit record. Each level
// includes the lower ones.
type AuditLevel int

// The audit levels.
const (
	AuditNone    AuditLevel = iota
	AuditChanges            // changes of the cluster, of buckets and of users; denied requests
	AuditWrites             // also writes of keys
	AuditAll                // also reads

	neverAudited // above all levels, for public routes
)

// Size limits in bytes for each client-controlled field of a record that a non-admin has caused.
const (
	maxRejectedField = 64
	maxChangeField   = 256
)

// outcomeAborted is the outcome of a request whose connection was closed in place of a response.
const outcomeAborted api.Code = "aborted"

// auditedFields lists, for operations whose bodies may contain credentials, the fields that the audit
// log may show.
var auditedFields = map[string][]string{
	"users": {"grants", "expires", "keep"},
}

// minAuditLevel returns the lowest level at which the request is audited if it was not denied.
func (x *serverCall) minAuditLevel() AuditLevel {
	switch required := x.route.permission; {
	case required == public:
		return neverAudited
	case required == administer && x.IsWrite(), required == manageBucket:
		return AuditChanges
	case required == writePrefix: // it can empty a whole bucket
		return AuditChanges
	case x.route.pattern == exportPattern, x.route.pattern == importPattern:
		return AuditChanges
	case x.auditRequired, x.LogDetails.ExportsHashes:
		return AuditChanges
	case required == writeKey:
		return AuditWrites
	}
	return AuditAll
}

// isAccessDenied reports whether an error code means that authentication or authorization failed.
func isAccessDenied(code api.Code) bool {
	return code == problem.Unauthenticated || code == problem.PermissionDenied
}

// auditIfCovered adds the finished request to the audit log, if the audit level covers it.
func (x *serverCall) auditIfCovered() {
	level := x.server.config.Audit
	if level == AuditNone {
		return
	}
	if x.auditedByKey {
		return
	}
	if !isAccessDenied(x.LogDetails.Code) && level < x.minAuditLevel() {
		return
	}

	x.fillTargetFromPath()
	key := x.auditedKey(x.Key)
	switch {
	case x.Op == "users":
		key = ops.UserNameFromPath(x.Request)
	case x.Op == "backup":
		key = ops.IDFromPath(x.Request)
	case x.route.permission == writePrefix, x.route.pattern == exportPattern:
		key = x.auditedKey(x.Prefix)
	}
	x.addAuditRecord(key, x.LogDetails.Code)
}

// auditedKey returns a key or prefix as the audit log shows it. Only the levels that exist to record the
// access to keys show their names.
func (x *serverCall) auditedKey(key string) string {
	if x.server.config.Audit >= AuditWrites {
		return key
	}
	return redact.Key(key)
}

// fillTargetFromPath sets x.Bucket and x.Key for a request that was rejected before its handler did.
func (x *serverCall) fillTargetFromPath() {
	if x.Bucket != "" {
		return
	}
	switch keyPrefix := x.route.keyPathPrefix(); {
	case strings.HasPrefix(x.route.pattern, keyPrefix):
		x.Bucket, x.Key, _, _ = call.SplitBucketAndKey(x.Request.URL, keyPrefix)
	case x.route.pattern == settingsPattern:
		x.Bucket, _, _, _ = call.SplitBucketAndKey(x.Request.URL, call.BucketsPrefix)
	}
}

// AuditBatchOperation implements call.Hooks.
func (x *serverCall) AuditBatchOperation(key string, isWrite bool, err error) {
	x.auditedByKey = true
	level := x.server.config.Audit
	if level == AuditNone {
		return
	}
	minLevel := AuditAll
	if isWrite {
		minLevel = AuditWrites
	}
	code := errorCode(err)
	if isAccessDenied(code) || level >= minLevel {
		x.addAuditRecord(x.auditedKey(key), code)
	}
}

// errorCode returns the code of an operation's error, or "" for nil.
func errorCode(err error) api.Code {
	if err == nil {
		return ""
	}
	var quorumErr *request.Error
	if errors.As(err, &quorumErr) {
		return quorumErr.Code
	}
	if p, ok := errors.AsType[*api.Problem](err); ok {
		return p.Code
	}
	return api.CodeInternal
}

// RequireAudit implements call.Hooks. It applies the rate limit in advance: a change whose record
// would be dropped is rejected instead.
func (x *serverCall) RequireAudit() error {
	isRateLimited := x.server.config.Audit != AuditNone && !x.IsAdmin()
	if isRateLimited && !x.server.auditLog.allow(x.auditRateKey(x.Op)) {
		return request.OverloadedError(fmt.Sprintf("%d such changes by this user in a minute", auditsPerMinute))
	}
	x.auditRequired = true
	return nil
}

// addAuditRecord queues a record for the request, or for one operation of a batch. code is "" after a
// success.
func (x *serverCall) addAuditRecord(key string, code api.Code) {
	if x.local != nil && !x.isAuditedLocalRequest() {
		return
	}
	record := auditRecord{
		time:    x.Start,
		user:    x.claimedUser,
		action:  x.auditAction(),
		bucket:  x.Bucket,
		key:     key,
		outcome: cmp.Or(string(code), "ok"),
		traceID: x.TraceID(),
	}
	if x.Bucket != "" && call.CheckBucketName(x.Bucket) != nil {
		record.bucket = x.auditedKey(x.Bucket) // it includes the key if the client has escaped the slash
	}
	record.address, record.proxy = x.ClientAddress()
	if x.User != nil {
		record.user = x.User.Name
	}

	switch {
	case isAccessDenied(code) || !x.authorized:
		// Anybody can make a request fail before it is authorized, for example with a malformed
		// header, so such failures are rate-limited like denials.
		x.auditRejection(record)
	case x.minAuditLevel() == AuditChanges:
		x.auditChange(record)
	default:
		x.server.auditLog.add(record)
	}
}

// auditAction returns the method and the route's path without its variable parts, such as
// "PUT /v1/users/password".
func (x *serverCall) auditAction() string {
	path := strings.Replace(x.route.pattern, "/{name}", "", 1)
	path = strings.Replace(path, "/{id}", "", 1)
	path, _, _ = strings.Cut(path, "{")
	action := x.Request.Method + " " + strings.TrimRight(path, "/*")
	if x.LogDetails.ExportsHashes {
		action += "?hashes=true"
	}
	if x.LogDetails.Forced {
		action += "?force=true"
	}
	if x.relayedTo != "" {
		action += "?node=" + x.relayedTo
	}
	return action
}

// auditRejection queues the record of a rejected request, within the rate limit of its source.
func (x *serverCall) auditRejection(record auditRecord) {
	log := x.server.auditLog
	if !log.allow(x.auditRateKey("")) {
		log.rateLimited.Add(1)
		return
	}
	record.truncate(maxRejectedField)
	log.add(record)
}

// auditChange queues the record of a change. Records of admins are neither rate-limited nor
// truncated.
func (x *serverCall) auditChange(record auditRecord) {
	log := x.server.auditLog
	record.change = describeChange(x.Op, x.Response.Status, x.Body)
	record.effect = x.LogDetails.RingEffect
	if x.IsAdmin() {
		log.addImportant(record)
		return
	}

	record.truncate(maxChangeField)
	if x.auditRequired { // RequireAudit has applied the rate limit
		log.addImportant(record)
		return
	}

	// This is a change that was never proposed, or a request for many keys that the user could access
	// one by one without any record. At AuditChanges its record may therefore be dropped.
	if x.server.config.Audit == AuditChanges && !log.allow(x.auditRateKey(x.Op)) {
		log.rateLimited.Add(1)
		return
	}
	log.add(record)
}

// auditRateKey returns the source whose rate limit the request counts against. A name with a wrong
// password does not count as that user, or anybody could exhaust another user's limit.
func (x *serverCall) auditRateKey(op string) auditRateKey {
	if x.User != nil && x.User.Name != "" {
		return auditRateKey{user: x.User.Name, op: op}
	}
	if client, ok := x.ForwardedClient(); ok {
		return auditRateKey{host: client.String(), op: op}
	}
	host, _, _ := net.SplitHostPort(x.Request.RemoteAddr) // addresses without a port share ""
	return auditRateKey{host: host, op: op}
}

// describeChange returns the body of a change as JSON, without credentials or keys. It returns "" after a
// 4xx status, because the body of a rejected request may contain anything.
func describeChange(op string, status int, body []byte) string {
	if status >= http.StatusBadRequest && status < http.StatusInternalServerError {
		return ""
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return ""
	}

	_, setsPassword := fields["password_hash"]
	if shown, restricted := auditedFields[op]; restricted {
		maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
			return !slices.Contains(shown, name)
		})
	}
	if setsPassword { // so that the record does not look like a mere change of grants
		fields["password_hash"] = json.RawMessage(`"(hidden)"`)
	}
	for name, value := range fields {
		isRestoredData := slices.Contains([]string{"prefix", "keys", "sealed"}, strings.ToLower(name))
		if isRestoredData && string(value) != `""` {
			fields[name] = json.RawMessage(`"(hidden)"`)
		}
	}
	if len(fields) == 0 {
		return ""
	}

	encoded, _ := json.Marshal(fields) // cannot fail: it was just parsed
	return string(encoded)
}

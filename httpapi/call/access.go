package call

import (
	"fmt"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/problem"
)

var basicChallenge = []string{`Basic realm="rondo", charset="UTF-8"`}

// IsAdmin reports whether the user has the admin permission.
func (c *Call) IsAdmin() bool {
	return c.User != nil && c.User.IsAllowed(auth.Admin, "", "")
}

// CheckKeyAccess returns an error unless the user may read or write a key.
func (c *Call) CheckKeyAccess(action auth.Action, bucket, key string) error {
	if c.User.IsAllowed(action, bucket, key) {
		return nil
	}
	return c.ForbiddenError("%s this key in bucket %s", action, bucket)
}

// CheckManageAccess returns an error unless the user may create, configure and drop a bucket or table.
func (c *Call) CheckManageAccess(bucket string) error {
	if c.User.IsAllowed(auth.Manage, bucket, "") {
		return nil
	}
	return c.ForbiddenError("create, change or delete %s: that needs a manage grant for it", bucket)
}

// CanSeeBucket reports whether the user may learn that a bucket exists, and read its settings.
func (c *Call) CanSeeBucket(bucket string) bool {
	return c.User.IsAllowed(auth.Observe, "", "") || len(c.User.AllowedPrefixes(auth.Read, bucket)) > 0
}

// CanSeeBucketStatistics reports whether the user may learn the size or the traffic of a bucket. Access
// to a prefix is not enough, because they reveal something about all keys.
func (c *Call) CanSeeBucketStatistics(bucket string) bool {
	return c.User.IsAllowed(auth.Observe, "", "") || c.User.IsAllowed(auth.Read, bucket, "")
}

// ForbiddenError returns the error for an action that the user may not perform. The message
// completes the sentence "user X may not". Anonymous clients get a 401, so that they can retry with
// credentials.
func (c *Call) ForbiddenError(format string, args ...any) error {
	action := fmt.Sprintf(format, args...)
	if c.User.Name == "" {
		return c.UnauthenticatedError("the request has no credentials, and anonymous clients may not %s", action)
	}
	return problem.Reject(problem.PermissionDenied, "user %s may not %s", c.User.Name, action)
}

// UnauthenticatedError returns the error for missing or wrong credentials, and sets the
// WWW-Authenticate header.
func (c *Call) UnauthenticatedError(format string, args ...any) error {
	c.Response.Header()["Www-Authenticate"] = basicChallenge
	return problem.Reject(problem.Unauthenticated, format, args...)
}

package httpapi

import (
	"strings"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

// permission is what a route requires of its user. The zero value is not valid, and admits only
// admins.
type permission uint8

const (
	public       permission = iota + 1 // no authentication
	readKey                            // read the key in the path
	readPrefix                         // read all keys with the prefix in the query
	readAll                            // read all keys of all buckets
	writeKey                           // write the key in the path
	writePrefix                        // write all keys with the prefix in the query
	useBucket                          // access some keys of the bucket; the handler checks each key
	useKeys                            // access some keys of any bucket; the handler checks each key
	writeBucket                        // write some keys of the bucket; the handler checks each key
	seeBucket                          // access some keys of the bucket, or observe the cluster
	manageBucket                       // change the settings of the bucket, or drop it
	anyUser                            // the handler omits what the user may not see
	observe                            // read the state of the cluster
	administer                         // change the cluster
)

// Authorize returns an error unless the user has the permission that the route requires. It runs
// before the body is read and before anything is looked up, so a rejection reveals nothing about
// what exists.
func (x *serverCall) Authorize() error {
	err := x.checkPermission()
	x.authorized = err == nil
	return err
}

func (x *serverCall) checkPermission() error {
	if x.route.permission == public || x.IsAdmin() {
		return nil
	}
	permission := x.route.permission
	if permission == readPrefix && call.HistorySource(x.Request.URL) != "" {
		permission = readAll // as for a backup, because entries include values that have expired
	}
	switch permission {
	case readKey, writeKey, readPrefix, writePrefix, useBucket, writeBucket:
		return x.checkKeyPermission()
	case useKeys:
		if hasKeyAccess(x.User) {
			return nil
		}
		return x.ForbiddenError("read or write any key")
	case seeBucket:
		return x.checkBucketVisible()
	case manageBucket:
		return x.checkBucketManageable()
	case anyUser:
		return nil
	case readAll:
		if x.User.IsAllowed(auth.Read, "", "") {
			return nil
		}
		return x.ForbiddenError("read all buckets")
	case observe:
		if x.User.IsAllowed(auth.Observe, "", "") {
			return nil
		}
		return x.ForbiddenError("observe the cluster")
	}
	return x.ForbiddenError("administer the cluster")
}

// checkKeyPermission checks the permissions that depend on the bucket and the key in the path.
func (x *serverCall) checkKeyPermission() error {
	bucket, key, _, err := call.SplitBucketAndKey(x.Request.URL, x.route.keyPathPrefix())
	if err != nil {
		return err
	}
	switch x.route.permission {
	case readKey:
		return x.CheckKeyAccess(auth.Read, bucket, key)
	case readPrefix:
		return x.checkPrefixAccess(auth.Read, bucket)
	case writePrefix:
		return x.checkPrefixAccess(auth.Write, bucket)
	case writeBucket:
		if len(x.User.AllowedPrefixes(auth.Write, bucket)) > 0 {
			return nil
		}
		return x.ForbiddenError("write bucket %s", bucket)
	case useBucket:
		if len(x.User.AllowedPrefixes(auth.Read, bucket)) > 0 {
			return nil
		}
		return x.ForbiddenError("use bucket %s", bucket)
	}
	return x.CheckKeyAccess(auth.Write, bucket, key)
}

// checkPrefixAccess returns an error unless the user may read or write all keys with x.Prefix.
func (x *serverCall) checkPrefixAccess(action auth.Action, bucket string) error {
	if x.User.IsAllowed(action, bucket, x.Prefix) {
		return nil
	}

	allowed := x.User.AllowedPrefixes(action, bucket)
	if len(allowed) == 0 {
		return x.ForbiddenError("%s bucket %s", action, bucket)
	}
	for i, prefix := range allowed {
		allowed[i] = problem.QuoteInput(prefix)
	}
	return x.ForbiddenError("%s all these keys of bucket %s: use prefix= for those that begin with %s", action, bucket, strings.Join(allowed, " or "))
}

// checkBucketVisible returns an error unless the user may read the settings of the bucket in the path.
func (x *serverCall) checkBucketVisible() error {
	bucket, _, _, err := call.SplitBucketAndKey(x.Request.URL, call.BucketsPrefix)
	if err != nil {
		return err
	}
	if !x.CanSeeBucket(bucket) {
		return x.ForbiddenError("see bucket %s", bucket)
	}
	return nil
}

// checkBucketManageable returns an error unless the user may change the bucket in the path.
func (x *serverCall) checkBucketManageable() error {
	bucket, _, _, err := call.SplitBucketAndKey(x.Request.URL, call.BucketsPrefix)
	if err != nil {
		return err
	}
	return x.CheckManageAccess(bucket)
}

// keyPathPrefix returns what precedes the bucket in the path of a route for keys.
func (r *route) keyPathPrefix() string {
	switch {
	case strings.HasPrefix(r.pattern, call.WatchPrefix):
		return call.WatchPrefix
	case strings.HasPrefix(r.pattern, call.ExplainPrefix):
		return call.ExplainPrefix
	case r.pattern == exportPattern:
		return call.ExportPrefix
	case r.pattern == importPattern:
		return call.ImportPrefix
	}
	return call.KVPrefix
}

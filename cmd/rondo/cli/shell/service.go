package shell

import (
	"regexp"
	"strings"
)

var (
	serviceNames = regexp.MustCompile(`^RONDO_(\w+_)?` +
		`(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?|ENV_\w+)$`)
	linkName = regexp.MustCompile(`^/[^/]+/[^/]+$`)
)

// IsServiceVariable reports whether a variable is not a setting, but says where a service is whose
// name begins with "rondo". Kubernetes sets such variables in every pod beside the service, and
// Docker in containers with --link; its RONDO_NAME=/web/rondo has the name of a setting.
func IsServiceVariable(name, value string) bool {
	return serviceNames.MatchString(name) ||
		strings.HasSuffix(name, "_PORT") && strings.Contains(value, "://") ||
		strings.HasSuffix(name, "_NAME") && linkName.MatchString(value)
}

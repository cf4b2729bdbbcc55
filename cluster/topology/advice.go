package topology

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// Messages reach users of both curl and the CLI, so their advice names a request and its command.

// addRequest says how to add a node.
func addRequest(name string) string {
	return fmt.Sprintf(`POST /v1/cluster/ring {"add":[%q]} (rondo ring add %s)`, name, humanize.Arguments("", name))
}

// removeRequest says how to remove members.
func removeRequest(names ...string) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, strconv.Quote(name))
	}
	return fmt.Sprintf(`POST /v1/cluster/ring {"remove":[%s]} (rondo ring remove %s)`, strings.Join(quoted, ","), humanize.Arguments("", names...))
}

// replaceRequest says how to replace one member.
func replaceRequest(old, successor string) string {
	return replaceAllRequest([]api.Replacement{{Old: old, New: successor}})
}

// replaceAllRequest says how to replace several members in one change.
func replaceAllRequest(replacements []api.Replacement) string {
	var objects, arguments []string
	for _, r := range replacements {
		objects = append(objects, fmt.Sprintf(`{"old":%q,"new":%q}`, r.Old, r.New))
		arguments = append(arguments, r.Old, r.New)
	}
	return fmt.Sprintf(`POST /v1/cluster/ring {"replace":[%s]} (rondo ring replace %s)`, strings.Join(objects, ","), humanize.Arguments("", arguments...))
}

// removeRegionRequest says how to remove a region.
func removeRegionRequest(name string) string {
	return fmt.Sprintf(`POST /v1/cluster/ring {"regions":{%q:{"remove":true}}} (rondo region remove %s)`, name, humanize.Arguments("", name))
}

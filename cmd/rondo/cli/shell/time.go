package shell

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
)

// AtHelp describes the flag --at of the commands that can read the past.
const AtHelp = "read the state at this `TIME`, such as 2026-12-24T14:00:00Z, 2026-12-24 for the end of that day in UTC, or 2h for two hours ago; the bucket must keep history"

// ResolveTimes parses the named string flags with bulk.ParseTime, and returns those that were given. Durations all
// count back from one reading of the cluster's time.
func ResolveTimes(cmd *cobra.Command, c *client.Client, names ...string) (map[string]bulk.Interval, error) {
	times := map[string]bulk.Interval{}
	var now time.Time
	for _, name := range names {
		flag := cmd.Flags().Lookup(name)
		if !flag.Changed {
			continue
		}
		if now.IsZero() {
			// The client learns the time from a response.
			if err := c.Do(cmd.Context(), client.Request{Path: "/livez"}, nil); err != nil {
				return nil, err
			}
			now = c.ClusterTime()
		}
		parsed, err := bulk.ParseTime(flag.Value.String(), now)
		if err == nil && parsed.Since.IsZero() { // which would stand for the present
			err = fmt.Errorf("%s: use a later time", flag.Value)
		}
		if err != nil {
			return nil, UsageError(fmt.Errorf("--%s %w", name, err))
		}
		times[name] = parsed
	}
	return times, nil
}

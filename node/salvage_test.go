package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// salvage lists a bucket through n1 in small pages. It returns the keys and the missing partitions.
func (a *apiTest) salvage(bucket, query string) (keys []string, missing []int) {
	a.t.Helper()
	cursor := ""
	for {
		var page api.Page[string]
		r := a.ok("n1", "GET", "kv/"+bucket+"?salvage=true&limit=3"+query+cursor, "")
		require.NoError(a.t, json.Unmarshal([]byte(r.Body), &page))
		keys = append(keys, page.Keys...)
		missing = append(missing, page.MissingPartitions...)
		if page.Cursor == "" {
			return keys, slices.Compact(missing)
		}
		cursor = "&cursor=" + page.Cursor
	}
}

func TestSalvageNamesMissingPartitions(t *testing.T) {
	withTransfer(t, 5, func(t *testing.T, a *apiTest) {
		a.createBucket("b", linearizableSettings)
		var wantKeys []string
		lost := map[int]bool{}
		for i := range 60 {
			key := fmt.Sprintf("k%02d", i)
			a.ok("n1", "PUT", "kv/b/"+key, "1")
			var placed api.Explanation
			require.NoError(t, json.Unmarshal([]byte(a.ok("n1", "GET", "explain/b/"+key, "").Body), &placed))
			lost[placed.Partition] = !slices.Contains(a.owners("b", key), "n1")
			if !lost[placed.Partition] {
				wantKeys = append(wantKeys, key)
			}
		}
		a.do("wait 1s", "crash n2", "crash n3", "crash n4", "crash n5", "wait 2m")

		keys, missing := a.salvage("b", "")
		slices.Sort(keys)
		if !slices.Equal(keys, wantKeys) {
			t.Errorf("got the keys %v, want %v", keys, wantKeys)
		}
		for partition, want := range lost {
			if got := slices.Contains(missing, partition); got != want {
				t.Errorf("partition %d is reported as missing: got %t, want %t", partition, got, want)
			}
		}

		file := filepath.Join(t.TempDir(), "export")
		wantError := fmt.Sprintf("incomplete: no live and intact replica of %d partitions", len(missing))
		a.rondo(shell.ExitFailure, wantError, "export", "b", file, "--salvage")
		exported, err := os.ReadFile(file)
		require.NoError(t, err)
		if got := strings.Count(string(exported), "\n"); got != len(wantKeys) {
			t.Errorf("the file has %d keys, want %d", got, len(wantKeys))
		}
		a.rondo(shell.ExitFailure, "no backup was made: bucket b: keys are missing", "backup", t.TempDir(), "--salvage", "--consistency", "local")
	})
}

func TestSalvageOfAKeyGroup(t *testing.T) {
	withBucket(t, `{"group":"/"}`, func(t *testing.T, a *apiTest) {
		for _, key := range []string{"g/1", "g/2", "g/3", "g/4", "g/5", "g/6", "h/1"} {
			a.ok("n1", "PUT", "kv/b/"+key+"?w=all", "1")
		}
		a.ok("n1", "DELETE", "kv/b/g/4?w=all", "")
		a.do("crash n2", "crash n3", "wait 1m")

		keys, missing := a.salvage("b", "&prefix=g/&from=2&reverse=true")
		if want := []string{"g/6", "g/5", "g/3", "g/2"}; !slices.Equal(keys, want) {
			t.Errorf("got the keys %v, want %v", keys, want)
		}
		if len(missing) > 0 {
			t.Errorf("got the missing partitions %v, want none", missing)
		}
	})
}

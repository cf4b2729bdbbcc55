package sums

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rondodb/rondo/api"
)

// shown is what a cluster shows: the sums of its keys, whose names begin with their range.
type shown map[string]string

func (s shown) of(_ context.Context, name string) (*api.Sums, error) {
	out := &api.Sums{Range: name, Parts: make([]string, parts)}
	name, all := strings.CutSuffix(name, "*")
	if all && name == "b2" {
		return nil, errors.New("too many keys")
	}
	if all || len(name) == 4 {
		out.Parts = nil
	}
	for _, key := range slices.Sorted(maps.Keys(s)) {
		rest, within := strings.CutPrefix(key, name)
		if !within {
			continue
		}
		if out.Parts == nil {
			out.Keys = append(out.Keys, api.KeySum{Bucket: "b", Key: api.Key(key), Sum: s[key]})
			continue
		}
		var i int
		if _, err := fmt.Sscanf(rest[:2], "%x", &i); err != nil {
			return nil, err
		}
		if out.Parts[i] += key + s[key]; s[key] == api.Unsettled {
			out.Parts[i] = api.Unsettled
		}
	}
	return out, nil
}

func TestComparison(t *testing.T) {
	there := shown{
		"0000-same": "1", "0000-other": "1", "a703-there": "1", "a7ff-same": "2", "ffff-torn": "?",
		"ffff-same": "3",
	}
	here := shown{
		"0000-same": "1", "0000-other": "2", "0001-here": "1", "a7ff-same": "2", "ffff-torn": "?",
		"ffff-same": "3",
	}
	want := "0000-other 0001-here a703-there"
	for _, part := range []string{"b1", "b2"} { // where so many differ that all are listed at once
		there[part+"ff-same"], here[part+"ff-same"] = "1", "1"
		for i := range 2 * listAbove {
			key := fmt.Sprintf("%s%02x-there", part, i)
			there[key], want = "1", want+" "+key
		}
	}
	want += " ffff-torn"
	for _, quick := range []bool{true, false} {
		var mu sync.Mutex
		var found []string
		c := Comparison{
			There: there.of, Here: here.of, Progress: func(float64) {},
			Found: func(_ context.Context, keys []api.KeySum) error {
				mu.Lock()
				defer mu.Unlock()
				for _, k := range keys {
					found = append(found, string(k.Key))
				}
				return nil
			},
		}
		err := c.Run(t.Context(), quick)
		slices.Sort(found)
		if got := strings.Join(found, " "); err != nil || got != want {
			t.Errorf("quick %v: got %s, %v, want %s", quick, got, err, want)
		}
		enough := errors.New("enough")
		c.Found = func(context.Context, []api.KeySum) error { return enough }
		if err := c.Run(t.Context(), quick); !errors.Is(err, enough) {
			t.Errorf("quick %v: got %v after the end", quick, err)
		}
		c.Here = func(context.Context, string) (*api.Sums, error) { return nil, ErrUnavailable }
		if err := c.Run(t.Context(), quick); !errors.Is(err, ErrUnavailable) {
			t.Errorf("quick %v: got %v without the sums of one cluster", quick, err)
		}
	}
}

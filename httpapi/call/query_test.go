package call

import (
	"strings"
	"testing"
)

// A query is parsed before authentication, so repetitions must not multiply its size in memory.
func TestRepeatedParametersAreLimited(t *testing.T) {
	for count, wantKept := range map[int]int{maxParams: maxParams, maxParams + 1: 0, 4000: 0} {
		var q Query
		q.Parse("is" + strings.Repeat("&is", count-1))
		if got := len(q.Strings("is")); got != wantKept {
			t.Errorf("%d parameters: kept %d, want %d", count, got, wantKept)
		}
		if err, wantErr := q.Err(), wantKept == 0; (err != nil) != wantErr {
			t.Errorf("%d parameters: got the error %v, want one: %t", count, err, wantErr)
		}
	}
}

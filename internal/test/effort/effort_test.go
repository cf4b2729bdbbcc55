package effort

import (
	"fmt"
	"strings"
	"testing"
)

// recorder notes how a helper would have ended the test.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skipf(string, ...any)  { r.end("skipped") }
func (r *recorder) Fatalf(string, ...any) { r.end("failed") }

func (r *recorder) end(outcome string) {
	if r.outcome == "" {
		r.outcome = outcome
	}
}

func TestLevels(t *testing.T) {
	for _, test := range []struct {
		value       string
		pick        int
		pickNightly int
		requireFull string
	}{
		{"", 1, 1, "skipped"},
		{"quick", 1, 1, "skipped"},
		{"full", 2, 1, ""},
		{"nightly", 2, 2, ""},
	} {
		t.Setenv(variable, test.value)
		if got := Pick(1, 2); got != test.pick {
			t.Errorf("%q: Pick returned %d, want %d", test.value, got, test.pick)
		}
		if got := PickNightly(1, 2); got != test.pickNightly {
			t.Errorf("%q: PickNightly returned %d, want %d", test.value, got, test.pickNightly)
		}
		r := &recorder{TB: t}
		Require(r, Full)
		if r.outcome != test.requireFull {
			t.Errorf("%q: Require(Full) has outcome %q, want %q", test.value, r.outcome, test.requireFull)
		}
	}
}

func TestUnknownLevelIsRefused(t *testing.T) {
	t.Setenv(variable, "ful")
	defer func() {
		if message := fmt.Sprint(recover()); !strings.Contains(message, "use quick, full or nightly") {
			t.Errorf("got %q, want a panic that lists the levels", message)
		}
	}()
	Current()
}

func TestMissingFailsOnlyInCI(t *testing.T) {
	for ci, want := range map[string]string{"": "skipped", "true": "failed"} {
		t.Setenv("CI", ci)
		r := &recorder{TB: t}
		Missing(r, "needs root")
		if r.outcome != want {
			t.Errorf("CI=%q: the test is %s, want %s", ci, r.outcome, want)
		}
	}
}

package verdict

import (
	"testing"

	"github.com/rondodb/rondo/api"
)

func TestLinkText(t *testing.T) {
	age := func(s float64) *float64 { return &s }
	for want, l := range map[string]api.Link{
		"":                                {},
		"Clients may not write: we move.": {ReadOnly: "we move."},
		"Copies eu: 49 % of the keys compared, 1,234 copied, 5 waiting.": {
			Name: "eu", ReadOnly: "x", State: api.LinkCopying, Share: 0.499, Copied: 1234,
			Waiting: 5,
		},
		"Follows eu, 0.4 s behind.": {Name: "eu", State: api.LinkFollowing, Age: age(0.31)},
		"Follows eu, 0.1 s behind.": {Name: "eu", State: api.LinkFollowing, Age: age(0.0001)},
		"Follows eu, 3m20s behind. It tries again after a failure: no answer.": {
			Name: "eu", State: api.LinkFollowing, Age: age(200), Error: "no answer",
		},
		"Follows eu, nobody knows how far behind.": {Name: "eu", State: api.LinkFollowing},
	} {
		if got := LinkText(&l); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

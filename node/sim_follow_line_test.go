package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/internal/test/memnet"
)

// If the node that copies does not reach the other cluster any more, another one goes on, and stays
// at it.
func TestCopierWithoutLine(t *testing.T) {
	dir := simDir(t)
	synctest.Test(t, func(t *testing.T) {
		r, err := newRegions(dir, 1)
		if err == nil {
			err = r.follow()
		}
		age := func(when, not string) string {
			t.Helper()
			s, problem := r.status()
			if problem != nil {
				t.Fatal(problem)
			}
			if s.Age == nil || *s.Age > 2 || s.Node == not {
				t.Errorf("%s: %s", when, s.Raw)
			}
			return s.Node
		}
		if err == nil {
			time.Sleep(5 * time.Second)
			first := age("in the beginning", "")
			i := slices.IndexFunc(r.copy.hosts, func(h *simHost) bool { return h.name == first })
			r.lineOf(memnet.Rule{Cut: true}, r.copy.hosts[i])
			time.Sleep(25 * time.Second)
			second := age("the line of that node is cut", first)
			r.line(memnet.Rule{})
			time.Sleep(25 * time.Second)
			if third := age("the line is back", first); third != second {
				t.Errorf("%s copied, and then %s", second, third)
			}
			begun := func() int {
				log := r.copy.log.tail(10_000)
				return strings.Count(log, "this node copies from another cluster")
			}
			before := begun()
			if _, err := r.copy.run("crash " + first + " for 1s"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if more := begun() - before; more > 1 {
				t.Errorf("after a restart of %s, copying has begun %d times", first, more)
			}
		}
		if err := errors.Join(err, r.close()); err != nil {
			t.Error(err)
		}
		time.Sleep(simLinger)
	})
}

package follow

import (
	"encoding/json"
	"math"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// agreedOn is a node alone that knows what the members have agreed on, and nothing else.
type agreedOn struct{ layout *ring.Layout }

func (a agreedOn) Self() ring.NodeID      { return a.layout.Members()[0].ID }
func (a agreedOn) Layout() *ring.Layout   { return a.layout }
func (a agreedOn) Alive(ring.NodeID) bool { return true }

// After a restart, with the followed cluster gone for good, a copy that was whole can still be
// read. It is as old as the link at most.
func TestAgeAfterRestart(t *testing.T) {
	for _, whole := range []bool{true, false} {
		record, err := json.Marshal(record{Link: &link{
			LinkRequest: api.LinkRequest{Name: "eu"}, Since: time.Now().Add(-time.Hour),
			Whole: whole,
		}})
		if err != nil {
			t.Fatal(err)
		}
		layout, err := ring.NewLayout("c", 16, []ring.Member{
			{ID: "00000000000000000000000000000001", Name: "n1", Weight: 1},
		})
		if err == nil {
			layout, err = layout.WithPart(ring.Link, record)
		}
		if err != nil {
			t.Fatal(err)
		}
		f := New(Config{Membership: agreedOn{layout}})
		age, follows := f.Age()
		told := f.Link().Age
		if !follows || whole && (age.Round(time.Minute) != time.Hour || told == nil) ||
			!whole && (age != math.MaxInt64 || told != nil) {
			t.Errorf("whole %v: got the age %v, follows %v, tells %v", whole, age, follows, told)
		}
		if _, err := f.answer(" another"); err == nil {
			t.Error("it permits a node to copy, and may have permitted another one before")
		}
	}
}

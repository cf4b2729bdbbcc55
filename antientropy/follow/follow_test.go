package follow

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/vclock"
)

// A copy is as old as what was told of the source, and written here.
func TestAge(t *testing.T) {
	following(t, func(f *fake) {
		wait := make(chan struct{})
		f.mu.Lock()
		f.compare = wait
		f.mu.Unlock()
		f.change("a", false, "1")
		time.Sleep(time.Second)
		f.told()
		time.Sleep(time.Second)
		f.aged("before the first comparison", unknown, unknown)
		f.lines <- `{"reset":true,"mark":"1"}`
		time.Sleep(time.Second)
		f.mu.Lock()
		f.compare = nil
		f.mu.Unlock()
		close(wait)
		time.Sleep(2 * time.Second)
		f.shows("compared", "a=1")
		f.aged("compared again after the reset", time.Second, 4*time.Second)

		f.change("a", true, "2")
		f.told()
		time.Sleep(time.Second)
		f.shows("heard", "a=2")
		f.aged("heard", time.Second, 2*time.Second)
		late := f.since()
		time.Sleep(4 * time.Second)
		f.toldUntil(late) // this line was on its way for four seconds
		time.Sleep(time.Second)
		f.aged("a late line", 5*time.Second, 6*time.Second)

		f.mu.Lock()
		f.broken = errors.New("there is no quorum")
		f.mu.Unlock()
		f.change("a", true, "3")
		f.told()
		time.Sleep(10 * time.Second)
		f.told()
		time.Sleep(time.Second)
		f.aged("nothing can be written", 16*time.Second, 18*time.Second)
		f.mu.Lock()
		f.broken = nil
		f.mu.Unlock()
		time.Sleep(6 * time.Second)
		f.shows("it can again", "a=3")
		f.aged("it can again", 6*time.Second, 8*time.Second)
	})
}

// A comparison says nothing about what has changed since it began, if the stream was reset.
func TestResetDuringAComparison(t *testing.T) {
	following(t, func(f *fake) {
		time.Sleep(time.Second)
		f.told()
		time.Sleep(time.Second)
		f.aged("nothing is there", time.Second, 2*time.Second)
		wait := make(chan struct{})
		f.mu.Lock()
		f.compare = wait
		f.mu.Unlock()
		f.lines <- `{"reset":true,"mark":"1"}`
		time.Sleep(time.Second)
		f.change("lost", false, "1") // nobody tells of it
		f.lines <- `{"reset":true,"mark":"1"}`
		f.told()
		next := make(chan struct{})
		f.mu.Lock()
		f.compare = next
		f.mu.Unlock()
		synctest.Wait() // until the follower has seen the reset
		close(wait)     // the first comparison ends, and the second one begins
		time.Sleep(time.Second)
		f.told()
		time.Sleep(time.Second)
		f.shows("compared too early", "")
		f.aged("compared too early", 4*time.Second, 6*time.Second)
		f.mu.Lock()
		f.compare = nil
		f.mu.Unlock()
		close(next)
		time.Sleep(time.Second)
		f.shows("compared", "lost=1")
	})
}

// Changes of which nobody tells are found half a minute later.
func TestComparedNowAndThen(t *testing.T) {
	following(t, func(f *fake) {
		f.change("a", false, "1")
		f.change("b", false, "1")
		time.Sleep(time.Second)
		f.shows("in the beginning", "a=1 b=1")
		f.change("a", false)
		f.change("b", false, "2")
		f.change("c", false, "1")
		time.Sleep(compareEvery + time.Second)
		f.shows("half a minute later", "b=2 c=1")
	})
}

// Where another cluster has taken the place of the source, the copy stays as it is.
func TestAnotherClusterIsThere(t *testing.T) {
	following(t, func(f *fake) {
		f.change("a", false, "1")
		time.Sleep(time.Second)
		f.shows("copied", "a=1")
		f.mu.Lock()
		f.id, f.ttl = "second", "1h"
		f.mu.Unlock()
		f.change("a", true)
		time.Sleep(time.Minute)
		f.shows("the source has begun anew", "a=1")
		if ttl := f.Follower.config.Settings("b").TTL; ttl != "0s" {
			t.Errorf("the bucket got the settings of another cluster: ttl=%s", ttl)
		}
		if why := f.Link().Error; !strings.Contains(why, "another cluster") {
			t.Errorf("the problem is %q", why)
		}
	})
}

// Two clusters that follow each other would exchange their values for ever.
func TestNoCircle(t *testing.T) {
	following(t, func(f *fake) {
		f.mu.Lock()
		f.follows = f.Layout().PublicID()
		f.mu.Unlock()
		err := f.Begin(f.t.Context(), api.LinkRequest{Name: "first", Nodes: []string{"n1"}})
		if err == nil || !strings.Contains(err.Error(), "follows this cluster") {
			t.Errorf("got %v", err)
		}
	})
}

// A node has read a key there when it is stopped. Another one copies something newer meanwhile,
// which must stay.
func TestCopiesAfterAPause(t *testing.T) {
	following(t, func(f *fake) {
		set := func(slow chan struct{}, over bool) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.slow, f.over = slow, over
		}
		f.change("a", false, "1")
		time.Sleep(time.Second)
		wait := make(chan struct{})
		set(wait, false)
		f.change("a", true, "2")
		time.Sleep(100 * time.Millisecond)
		set(nil, true) // nobody permits it any more
		time.Sleep(permitTime + time.Second)
		f.change("a", false, "3")
		f.mu.Lock()
		f.here["a"] = written(f.here["a"], &quorum.Write{Value: quorum.Value{
			ContentType: vclock.TypeText, Bytes: []byte("3"),
		}})
		f.mu.Unlock()
		set(nil, false)
		time.Sleep(retryLast)
		close(wait)
		time.Sleep(time.Second)
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.shown) > 1 || f.text() != "a=3" {
			t.Errorf("the node wrote %q", f.shown)
		}
	})
}

// Only one node at a time may copy.
func TestOnePermit(t *testing.T) {
	following(t, func(f *fake) {
		time.Sleep(time.Second)
		if holder, err := f.answer("first another"); string(holder) != string(node(1)) {
			t.Errorf("two nodes may copy: %q, %v", holder, err)
		}
		if _, err := f.answer("second another"); err == nil {
			t.Error("a node may copy from another cluster")
		}
		f.job.Load().cancel()
		time.Sleep(permitTime)
		if holder, err := f.answer("first another"); err != nil || len(holder) > 0 {
			t.Errorf("once the first node has ended: %q, %v", holder, err)
		}
	})
}

// Copies also go to owners whose clocks are ahead, though these take their permits for over.
func TestClocksAhead(t *testing.T) {
	following(t, func(f *fake) {
		f.mu.Lock()
		f.ahead = time.Hour
		f.mu.Unlock()
		f.change("a", false, "1")
		time.Sleep(time.Minute)
		f.shows("a minute later", "a=1")
		f.change("a", true, "2")
		time.Sleep(time.Second)
		f.shows("from then on", "a=2")
	})
}

// Settings come too, also of buckets whose keys do not change. Where they cannot, the keys stay
// away, and the copy does not count as whole.
func TestSettings(t *testing.T) {
	following(t, func(f *fake) {
		set := func(ttl string, refuse error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.ttl, f.refuse = ttl, refuse
		}
		set("1h", &quorum.Error{Code: quorum.CodeConflict, Detail: "the bucket has keys"})
		f.change("a", false, "1")
		time.Sleep(time.Second)
		f.told()
		f.change("a", true, "2")
		time.Sleep(compareEvery)
		f.told()
		time.Sleep(time.Second)
		f.shows("the settings are refused", "")
		f.aged("the settings are refused", unknown, unknown)
		if why := f.Link().Error; !strings.Contains(why, "the bucket has keys") {
			t.Errorf("the problem is %q", why)
		}
		set("1h", nil)
		time.Sleep(2 * compareEvery)
		f.shows("they are not any more", "a=2")
		f.aged("they are not any more", 0, compareEvery+time.Second)
		set("2h", nil)
		time.Sleep(compareEvery + time.Second)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.set != "2h" {
			t.Errorf("half a minute after a change: the ttl is %s", f.set)
		}
	})
}

// If an answer has no room for all keys, the others are asked for at once.
func TestAnswersThatAreFull(t *testing.T) {
	following(t, func(f *fake) {
		f.mu.Lock()
		f.full = 7
		f.mu.Unlock()
		for i := range 200 {
			f.change(fmt.Sprint("k", i), false, "1")
		}
		time.Sleep(time.Second)
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.here) != 200 {
			t.Errorf("%d keys were copied, want 200", len(f.here))
		}
	})
}

// A node of the source that answers, but is cut off from the others there, does not stop the copy.
func TestNodeThatIsCutOff(t *testing.T) {
	following(t, func(f *fake) {
		to := api.LinkRequest{Name: "first", Nodes: []string{"n1", "n2"}}
		if err := f.Begin(f.t.Context(), to); err != nil {
			t.Fatal(err)
		}
		f.mu.Lock()
		f.deaf = "n1:7070"
		f.mu.Unlock()
		f.change("a", false, "1")
		time.Sleep(2 * time.Minute)
		f.shows("through the other node", "a=1")
		f.told()
		time.Sleep(time.Second)
		f.aged("through the other node", 0, 2*time.Second)
	})
}

// Over a slow line, answers with fewer keys come in time.
func TestSlowLine(t *testing.T) {
	following(t, func(f *fake) {
		f.mu.Lock()
		f.line = 200 * time.Millisecond
		f.mu.Unlock()
		for i := range 400 {
			f.change(fmt.Sprint("k", i), false, "1")
		}
		time.Sleep(5 * time.Minute)
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.here) != 400 {
			t.Errorf("%d keys were copied, want 400", len(f.here))
		}
	})
}

// A node that does not know that the link has ended copies nothing, once the others know.
func TestNoCopyWithoutPermit(t *testing.T) {
	following(t, func(f *fake) {
		f.change("a", false, "1")
		time.Sleep(time.Second)
		f.shows("permitted", "a=1")
		f.mu.Lock()
		f.over = true
		f.mu.Unlock()
		time.Sleep(permitTime)
		f.change("a", true, "2")
		time.Sleep(10 * time.Second)
		f.shows("the others know that it is over", "a=1")
		f.mu.Lock()
		f.over = false // now they do not, and may copy
		f.mu.Unlock()
		ended := make(chan error)
		go func() { ended <- f.End(f.t.Context()) }()
		time.Sleep(2 * time.Second)
		if f.ReadOnly() == "" {
			t.Error("clients may write while others may copy")
		}
		f.mu.Lock()
		f.over = true
		f.mu.Unlock()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if why := f.ReadOnly(); why != "" {
			t.Errorf("after the end: %s", why)
		}
		if _, follows := f.Age(); follows {
			t.Error("it still follows")
		}
	})
}

// A node that has not heard of the end of a link does not begin it again over what clients have
// written since.
func TestBeginAfterTheEnd(t *testing.T) {
	following(t, func(f *fake) {
		config := f.Follower.config
		config.Membership = agreedOn{f.Layout()}
		behind := New(config)
		f.mu.Lock()
		f.over = true
		f.mu.Unlock()
		if err := f.End(f.t.Context()); err != nil {
			t.Fatal(err)
		}
		to := api.LinkRequest{Name: "first", Nodes: []string{"n1"}}
		if err := behind.Begin(f.t.Context(), to); err == nil || f.ReadOnly() != "" {
			t.Errorf("got %v, and clients may not write: %s", err, f.ReadOnly())
		}
	})
}

// A member that does not answer may copy for as long as others have permitted it.
func TestEndWithoutAMember(t *testing.T) {
	following(t, func(f *fake) {
		time.Sleep(time.Second)
		f.mu.Lock()
		f.silent = node(3)
		f.mu.Unlock()
		ended := make(chan error)
		go func() { ended <- f.End(f.t.Context()) }()
		time.Sleep(2 * permitTime) // the other one hears late that the link has ended
		f.mu.Lock()
		f.over = true
		f.mu.Unlock()
		time.Sleep(permitTime - time.Second)
		if f.ReadOnly() == "" {
			t.Error("clients may write while the silent member may copy")
		}
		if err := <-ended; err != nil || f.ReadOnly() != "" {
			t.Errorf("in the end: %v, %s", err, f.ReadOnly())
		}
	})
}

// Whatever a key has here, it gets what it has there. Readers never miss what both have, nor what
// is new once something old is gone.
func TestDifferences(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		var here vclock.Object
		var there []api.Value
		var want []string
		most := []int{3, 3, 3, 100}[random.IntN(4)]
		for range random.IntN(most + 1) {
			value := quorum.Value{Bytes: fmt.Append(nil, random.IntN(5))}
			value.Expiry = uint64(random.IntN(2))
			here = written(here, &quorum.Write{
				Value: value, Options: quorum.WriteOptions{Fresh: random.IntN(20) > 0},
			})
		}
		if random.IntN(4) == 0 {
			here = written(here, &quorum.Write{Value: quorum.Value{Delete: true}})
		}
		for range random.IntN(most + 1) {
			v := api.Value{Data: fmt.Append(nil, random.IntN(5))}
			if random.IntN(2) == 0 {
				v.Expires = time.Unix(0, 1)
			}
			there = append(there, v)
			want = append(want, string(v.Data))
		}
		slices.Sort(want)
		began, d, writes := valuesOf(here), newDifference(there, here), 0
		if !here.Empty() && most < 100 && random.IntN(4) == 0 { // somebody else writes it, too
			here = written(here, &quorum.Write{
				Value: quorum.Value{Bytes: []byte("9")}, Options: quorum.WriteOptions{Fresh: true},
			})
			want = append(want, "9")
		}
		for w := d.next(); w != nil; w = d.next() {
			here = written(here, w)
			now := valuesOf(here)
			if writes++; len(now) > max(maxBeside, len(began)) || writes > len(there)+1 {
				t.Fatalf("%d values after %d writes", len(now), writes)
			}
			for _, v := range want {
				if slices.Contains(began, v) && !slices.Contains(now, v) {
					t.Fatalf("from %q to %q: there is no %s in %q", began, want, v, now)
				}
			}
			if len(began) > 0 && len(want) > 0 && len(now) < min(len(began), len(want)) {
				t.Fatalf("from %q to %q: only %q is left", began, want, now)
			}
		}
		if got := valuesOf(here); !slices.Equal(got, want) {
			t.Fatalf("from %q: got %q, want %q", began, got, want)
		}
		if w := newDifference(there, here).next(); w != nil && len(want) == len(there) {
			t.Fatalf("equal, and yet there is another write: %+v", w)
		}
	}
}

// A change that the source has announced is copied within 200 ms.
func TestReplicationLag(t *testing.T) {
	following(t, func(f *fake) {
		time.Sleep(5 * time.Second) // the first comparison
		for i := range 10 {
			value := fmt.Sprint(i)
			f.change("a", true, value)
			time.Sleep(200 * time.Millisecond)
			f.shows("200 ms after the change", "a="+value)
		}
	})
}

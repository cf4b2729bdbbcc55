package follow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a node that follows, beside a source with keys of one bucket. All times are virtual.
type fake struct {
	*Follower
	t      *testing.T
	layout atomic.Pointer[ring.Layout]
	began  time.Time // of the stream

	mu      sync.Mutex
	id      string              // the identity of the source
	follows string              // that of the cluster which it follows
	there   map[string][]string // values by key
	here    map[string]vclock.Object
	shown   []string      // each state of the keys here
	broken  error         // why nothing can be written here
	reads   int           // keys that were read there
	over    bool          // the other members know that the link has ended
	deaf    string        // a node of the source that is cut off from the others there
	silent  ring.NodeID   // a member that does not answer
	reaches ring.NodeID   // a member that reaches the source when this one does not
	ahead   time.Duration // the clocks of other owners
	full    int           // keys for which an answer of the source has room; 0 = all
	line    time.Duration // that each key takes on its way from the source
	ttl     string        // of the bucket there
	set     string        // of the bucket here
	refuse  error         // why the bucket here cannot have other settings
	lines   chan string
	compare chan struct{} // nil = comparisons do not wait
	slow    chan struct{} // nil = answers with values do not wait
}

// node is one of the members. The first one copies.
func node(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", i)) }

func (f *fake) Self() ring.NodeID        { return node(1) }
func (f *fake) Layout() *ring.Layout     { return f.layout.Load() }
func (f *fake) Alive(_ ring.NodeID) bool { return true }

func (f *fake) Ask(
	_ context.Context, to ring.NodeID, _ uint64, _ string, question []byte,
) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(question) == 0 && to != f.silent {
		return []byte(notCopying), nil
	}
	if strings.HasPrefix(string(question), askTake) {
		if to != f.reaches {
			return nil, errors.New("no")
		}
		return nil, nil
	}
	if to == f.silent || f.over != (string(question) == askEnded) {
		return nil, errors.New("no")
	}
	return nil, nil
}

// Batch is what the coordinator does.
func (f *fake) Batch(
	_ context.Context, reads []quorum.Read, writes []quorum.Write, _ *budget.Share,
) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range reads {
		reads[i].Result.Object = f.here[reads[i].Key.Name]
	}
	for i := range writes {
		w := &writes[i]
		if w.Err = f.broken; w.Err != nil {
			continue
		}
		if time.Now().After(w.Options.Until) {
			f.t.Error("a copy has no permit")
		}
		if time.Now().Add(f.ahead).After(w.Options.Until) {
			w.Err = &quorum.Error{Code: quorum.CodeTimeout, Outcome: quorum.NotApplied}
			continue
		}
		f.here[w.Key.Name] = written(f.here[w.Key.Name], w)
	}
	if len(writes) > 0 && f.broken == nil {
		f.shown = append(f.shown, f.text())
	}
	return nil
}

// written returns an object after a write.
func written(old vclock.Object, w *quorum.Write) vclock.Object {
	past := old.Clock
	if w.Options.Fresh {
		past = vclock.Clock{}
	} else if w.Options.Context != nil {
		past = w.Options.Context.Clock
	}
	next, _ := old.Put(1, past, vclock.Sibling{
		Time: old.MaxTime() + 1, Tombstone: w.Value.Delete, ContentType: w.Value.ContentType,
		Value: w.Value.Bytes, Expiry: w.Value.Expiry,
	})
	return next
}

// text is what readers see here. The caller holds mu.
func (f *fake) text() string {
	var out []string
	for key, o := range f.here {
		if values := valuesOf(o); len(values) > 0 {
			out = append(out, key+"="+strings.Join(values, "+"))
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func valuesOf(o vclock.Object) (values []string) {
	for _, s := range o.Siblings {
		if !s.Tombstone {
			values = append(values, string(s.Value))
		}
	}
	slices.Sort(values)
	return values
}

// sumsOf sums up some keys, all of which are in one of the smallest ranges.
func (f *fake) sums(part string, keys map[string][]string) *api.Sums {
	out := &api.Sums{Range: part, Cluster: f.id, Follows: f.follows}
	all, _ := json.Marshal(keys) // cannot fail
	switch {
	case len(part) == 4:
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			out.Keys = append(out.Keys, api.KeySum{
				Bucket: "b", Key: api.Key(key), Sum: strings.Join(keys[key], "+"),
			})
		}
	default:
		out.Parts = make([]string, 256)
		if strings.Trim(part, "0") == "" && len(keys) > 0 {
			out.Parts[0] = string(all)
		}
	}
	return out
}

// sumsHere is Config.Sums.
func (f *fake) sumsHere(_ context.Context, part string) (*api.Sums, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	keys := map[string][]string{}
	for key, o := range f.here {
		if values := valuesOf(o); len(values) > 0 {
			keys[key] = values
		}
	}
	return f.sums(part, keys), nil
}

// ServeHTTP is the source.
func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	want, id, deaf := r.URL.Query().Get("cluster"), f.id, f.deaf != "" && f.deaf == r.Host
	f.mu.Unlock()
	if deaf {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, `{"code":%q,"status":503}`, quorum.CodeUnavailable)
		return
	}
	if want != "" && want != id {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprintf(w, `{"code":%q}`, api.CodeWrongCluster)
		return
	}
	var answer any
	switch {
	case r.URL.Path == "/v1/watch":
		f.stream(w, r)
		return
	case r.URL.Path == "/v1/sums":
		f.mu.Lock()
		answer = f.sums(r.URL.Query().Get("range"), maps.Clone(f.there))
		wait := f.compare
		f.mu.Unlock()
		if wait != nil {
			<-wait
		}
	case r.URL.Path == "/v1/buckets/b":
		answer = f.settings()
	case r.URL.Path == "/v1/buckets":
		answer = api.Buckets{Buckets: map[string]api.Bucket{"b": f.settings()}}
	case r.URL.Path == "/v1/kv/b":
		answer = f.readThere(r)
		f.mu.Lock()
		wait, line := f.slow, f.line*time.Duration(len(answer.(map[string]any)["results"].([]any)))
		f.mu.Unlock()
		time.Sleep(line)
		if wait != nil {
			<-wait
		}
	}
	err := json.NewEncoder(w).Encode(answer)
	if err != nil && !errors.Is(err, io.ErrClosedPipe) { // it was waited for no longer
		f.t.Error(err)
	}
}

// settings are those of the bucket there.
func (f *fake) settings() api.Bucket {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := api.DefaultBucket
	s.TTL = f.ttl
	return s
}

func (f *fake) readThere(r *http.Request) any {
	if level := r.URL.Query().Get("r"); level != "quorum" {
		f.t.Errorf("a read of r=%q misses changes", level)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		f.t.Error(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var results []any
	for element := range api.Elements(body) {
		var o api.Operation
		if err := o.UnmarshalJSON(element); err != nil {
			f.t.Error(err)
		}
		f.reads++
		values := []any{}
		for _, v := range f.there[string(o.Key)] {
			values = append(values, map[string]any{"value": v, "content_type": vclock.TypeText})
		}
		switch {
		case f.full > 0 && len(results) >= f.full:
			results = append(results, map[string]any{"status": 413, "code": quorum.CodeTooLarge})
		case len(values) == 0:
			results = append(results, map[string]any{"status": 404, "code": api.CodeKeyNotFound})
		default:
			results = append(results, map[string]any{"status": 200, "values": values})
		}
	}
	return map[string]any{"results": results}
}

func (f *fake) stream(w http.ResponseWriter, r *http.Request) {
	flush := http.NewResponseController(w)
	f.mu.Lock()
	f.began = time.Now()
	f.mu.Unlock()
	if r.URL.Query().Get("since") == "" {
		fmt.Fprintln(w, `{"reset":true,"mark":"1"}`)
	}
	for flush.Flush() == nil {
		select {
		case line := <-f.lines:
			fmt.Fprintln(w, line)
		case <-time.After(beat):
			fmt.Fprintln(w, `{"mark":"1"}`)
		case <-r.Context().Done():
			return
		}
	}
}

// told is a line: everything until now was told.
func (f *fake) told() { f.toldUntil(f.since()) }

// since is how long the stream lasts.
func (f *fake) since() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.began)
}

func (f *fake) toldUntil(since time.Duration) {
	f.lines <- fmt.Sprintf(`{"mark":"1","told":%f}`, since.Seconds())
}

// change writes a key there, and tells of it if asked to.
func (f *fake) change(key string, tell bool, values ...string) {
	f.mu.Lock()
	if f.there[key] = values; len(values) == 0 {
		delete(f.there, key)
	}
	f.mu.Unlock()
	if tell {
		f.lines <- fmt.Sprintf(`{"bucket":"b","key":%q}`, key)
	}
}

// shows compares what readers see here.
func (f *fake) shows(when, want string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := f.text(); got != want {
		f.t.Errorf("%s: got %q, want %q", when, got, want)
	}
}

// age is how old the copy may be, by what it says.
func (f *fake) aged(when string, least, most time.Duration) {
	f.t.Helper()
	if age, _ := f.Age(); age < least || age > most {
		f.t.Errorf("%s: the copy is %v old, want %v to %v", when, age, least, most)
	}
}

const unknown = time.Duration(math.MaxInt64)

// following runs a test beside a node that follows.
func following(t *testing.T, test func(f *fake)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{
			t: t, id: "first", there: map[string][]string{}, here: map[string]vclock.Object{},
			lines: make(chan string), ttl: "0s", set: "0s",
		}
		var members []ring.Member
		for i := range 3 {
			members = append(members, ring.Member{
				ID: node(i + 1), Name: fmt.Sprint("n", i+1), Weight: 1,
			})
		}
		l, err := ring.NewLayout("copy", 16, members)
		if err == nil {
			l, err = l.WithBucketSettings([]byte("{}"))
		}
		if err != nil {
			t.Fatal(err)
		}
		f.layout.Store(l)
		pipes := memnet.NewPipes()
		server := &http.Server{Handler: f}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(pipes) })
		f.Follower = New(Config{
			Membership: f, Peers: f, Keys: f, Logger: slog.New(slog.DiscardHandler),
			Name: func(id ring.NodeID) string { return string(id) }, Sums: f.sumsHere,
			Settings: func(string) api.Bucket {
				f.mu.Lock()
				defer f.mu.Unlock()
				s := api.DefaultBucket
				s.TTL = f.set
				return s
			},
			SetUp: func(_ context.Context, _ string, to api.Bucket) error {
				f.mu.Lock()
				defer f.mu.Unlock()
				if f.refuse == nil {
					f.set = to.TTL
				}
				return f.refuse
			},
			Agree: func(_ context.Context, change func([]byte) ([]byte, error)) error {
				part, err := change(f.Layout().Part(ring.Link))
				if err != nil {
					return err
				}
				next, err := f.Layout().WithPart(ring.Link, part)
				f.layout.Store(next)
				return err
			},
			Dial: func(context.Context, string, string) (net.Conn, error) {
				return pipes.Dial(), nil
			},
			Now: time.Now,
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { f.Run(ctx) })
		if err := f.Begin(ctx, api.LinkRequest{Name: "first", Nodes: []string{"n1"}}); err != nil {
			t.Fatal(err)
		}
		test(f)
		cancel()
		running.Wait()
		_ = server.Close()
		serving.Wait()
	})
}

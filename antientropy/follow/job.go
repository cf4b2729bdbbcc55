package follow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// how often the followed cluster says that nothing has changed, and how long it may be silent
	beat    = 500 * time.Millisecond
	silence = 5 * time.Second
	// compareEvery is the pause between two comparisons of everything, which find what no news had
	compareEvery = 30 * time.Second
	retryFirst   = 100 * time.Millisecond // pause after a failure; doubled each time
	retryLast    = 5 * time.Second
	// renew is how long a stream lasts. Its times are counted from its beginning, by clocks there
	renew      = time.Minute
	maxWaiting = 20_000 // keys that a comparison has found, before it waits for the copying
)

// maxHeard bounds the keys that wait to be copied. With more, a comparison finds them again.
const maxHeard = 500_000

// name is a key of a bucket.
type name struct{ bucket, key string }

// job copies from another cluster until it is ended. Three loops share the work: one hears which
// keys change, one compares everything now and then, and one copies the keys that both have found.
type job struct {
	*Follower
	link   *link
	source *client.Client
	stream *client.Client // as source; it stays with a node, which knows its marks
	cancel context.CancelFunc
	life   context.Context // of the node, for writes that have begun
	loops  sync.WaitGroup
	told   bool   // the members know that everything has come once; for the loop that copies
	since  string // the last mark of the stream; for the loop that listens
	// number of the settings there, as the stream told it last; likewise
	settings uint64

	copies  atomic.Bool // the followed cluster follows another one itself
	found   pacing.Bell // there is something to copy
	room    pacing.Bell // the keys in changed were taken
	compare pacing.Bell // changes may have been missed

	most  atomic.Int64  // keys in one request
	large atomic.Bool   // the last answer was
	heavy chan struct{} // held while much is copied
	slack atomic.Int64  // nanoseconds by which clocks of other owners seem to be ahead

	mu      sync.Mutex
	permit  permit
	changed map[name]struct{} // to copy
	marks   []mark            // to apply once they are copied
	// counts the times after which changes may be missing. Only a comparison that began later is
	// worth something
	resets   int
	whole    time.Time // as in state
	complete int       // the value of resets for which a comparison has ended
	progress api.Link
	problems map[string]failure // by loop
	adopted  map[string]bool    // buckets whose settings are as there
	refused  map[string]error   // buckets that cannot have them, and are not copied
}

// failure is what is wrong, and since when.
type failure struct {
	error
	since time.Time
}

// mark says what is here when all keys before it are copied: everything that was acknowledged up to
// a time.
type mark struct {
	at       time.Time
	resets   int
	compared bool // it ends a comparison
}

// begin starts a job.
func (f *Follower) begin(ctx context.Context, l *link) (*job, error) {
	source, err := f.dial(&l.LinkRequest)
	if err != nil {
		return nil, err
	}
	life := ctx
	ctx, cancel := context.WithCancel(ctx)
	j := &job{
		Follower: f, life: life, link: l, source: source, cancel: cancel, found: pacing.NewBell(),
		room: pacing.NewBell(), compare: pacing.NewBell(), heavy: make(chan struct{}, 1),
		changed:  map[name]struct{}{},
		problems: map[string]failure{}, adopted: map[string]bool{},
		refused: map[string]error{}, complete: -1, told: l.Whole,
	}
	j.stream = source.Prefer(0)
	j.most.Store(atOnce)
	if old := f.state.Load(); old != nil {
		j.whole = old.whole // what another node has copied stays
	}
	f.config.Logger.Info("this node copies from another cluster", "cluster", l.Name, "nodes",
		l.Nodes)
	f.job.Store(j)
	j.loops.Go(func() { j.again(ctx, "listen", j.listen) })
	j.loops.Go(func() { j.again(ctx, "compare", j.compareAll) })
	j.loops.Go(func() { j.again(ctx, "copy", j.copyAll) })
	j.loops.Go(func() { j.again(ctx, "permit", j.askPermits) })
	j.loops.Go(func() { j.again(ctx, "hand over", j.handOver) })
	return j, nil
}

func (j *job) end() {
	j.cancel()
	j.loops.Wait()
	j.source.Close()
}

// again runs a loop until ctx ends, and once more after each failure.
func (j *job) again(ctx context.Context, loop string, run func(context.Context) error) {
	for pause := retryFirst; ; pause = min(2*pause, retryLast) {
		began := time.Now()
		err := run(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(began) > silence {
			pause = retryFirst
		}
		j.problem(loop, err)
		if pacing.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// problem notes what is wrong with a part of the work; nil = nothing.
func (j *job) problem(of string, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err == nil {
		delete(j.problems, of)
		return
	}
	next := failure{err, time.Now()}
	if old, failed := j.problems[of]; failed {
		next.since = old.since
	} else {
		j.config.Logger.Warn("copying from another cluster has a problem, will try again",
			"cluster", j.link.Name, "doing", of, "error", err)
	}
	j.problems[of] = next
}

// state returns how far the copy is.
func (j *job) state() *state {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := &state{Link: j.progress, whole: j.whole}
	s.Node, s.Waiting = j.config.Name(j.config.Membership.Self()), int64(len(j.changed))
	for _, of := range slices.Sorted(maps.Keys(j.problems)) {
		s.Error = j.problems[of].Error()
		break
	}
	return s
}

// listen hears which keys change there, until the stream ends.
func (j *job) listen(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(silence, func() {
		cancel(fmt.Errorf("%s has said nothing for %v", j.link.Name, silence))
	})
	defer silent.Stop()
	var sent atomic.Pointer[time.Time] // when the node got the request, at the earliest
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		// The client may ask several nodes at once, and the first one may be the one that answers.
		GotConn: func(httptrace.GotConnInfo) { sent.CompareAndSwap(nil, new(time.Now())) },
	})
	query := url.Values{
		"beat": {beat.String()}, "cluster": {j.link.Cluster}, "wait": {renew.String()},
	}
	if j.since != "" {
		query.Set("since", j.since)
	}
	err := j.stream.Do(ctx, client.Request{
		Path: "/v1/watch", Query: query,
		Each: func(line []byte) error {
			silent.Reset(silence)
			var news api.Watched
			if err := json.Unmarshal(line, &news); err != nil {
				return fmt.Errorf("decode a change: %w", err)
			}
			j.problem("listen", nil)
			if news.Settings > j.settings { // a comparison takes them over
				j.settings = news.Settings
				j.reset()
			}
			switch {
			case news.Reset:
				j.reset()
			case news.Key != "":
				j.add(name{news.Bucket, string(news.Key)})
			case news.Told > 0:
				began := *sent.Load()
				if apart := since(began) - time.Since(began); apart > time.Second {
					return errors.New("the clock was set, or the machine slept: listening anew")
				}
				// not from now back: the line may have been on its way for long
				j.mark(began.Add(time.Duration(news.Told * float64(time.Second))))
			}
			if news.Mark != "" {
				j.since = news.Mark
			}
			return nil
		},
	}, nil)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return explain(err)
}

// explain replaces the answer of a node of another cluster.
func explain(err error) error {
	var e *client.Error
	if errors.As(err, &e) && e.Code == api.CodeWrongCluster {
		return errOther
	}
	return err
}

// reset notes that changes may be missing.
func (j *job) reset() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.startOver()
}

// startOver has everything compared. The caller holds mu.
func (j *job) startOver() {
	j.resets++
	j.compare.Ring()
}

// add notes a key to copy.
func (j *job) add(n name) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.refused[n.bucket] != nil {
		return
	}
	if len(j.changed) >= maxHeard {
		clear(j.changed)
		j.startOver()
	}
	n.bucket, n.key = strings.Clone(n.bucket), strings.Clone(n.key)
	j.changed[n] = struct{}{}
	j.found.Ring()
}

// mark notes that all changes up to a time are among those to copy.
func (j *job) mark(at time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	next := mark{at: at, resets: j.resets}
	if n := len(j.marks); n > 0 && !j.marks[n-1].compared && j.marks[n-1].resets == next.resets {
		j.marks[n-1] = next
	} else {
		j.marks = append(j.marks, next)
	}
	j.found.Ring()
}

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/memnet"
)

// regions are two clusters in one bubble. The second one follows the first.
type regions struct {
	network      *memnet.Network
	source, copy *simulation
	keys         []*followed
	random       *rand.Rand // of the script

	mu       sync.Mutex
	problems []string
	reads    int  // of the copy, that were judged
	clocks   bool // some were wrong: values may have expired early, and late
}

const followBeat = 40 * time.Millisecond // between the writes of one key

// newRegions makes two clusters that run.
func newRegions(dir string, seed uint64) (*regions, error) {
	r := &regions{network: memnet.New(seed), random: rand.New(rand.NewPCG(seed, 7))}
	for i, s := range []**simulation{&r.source, &r.copy} {
		*s = newRegion(fmt.Sprint(dir, "/", i), seed<<1+uint64(i), r.network,
			fmt.Sprintf("10.0.%d.", i))
		(*s).parts = []int{16, 16, 64, 256}[r.random.IntN(4)]
		nodes := []int{3, 3, 3, 2}[r.random.IntN(4)]
		(*s).expect = nodes
		for range nodes {
			h := (*s).add()
			h.clock.ahead.Store(int64(r.random.IntN(2000)-1000) * int64(time.Millisecond))
		}
		(*s).add().absent = true // it may join later
		(*s).relink()
		for _, h := range (*s).present() {
			if err := (*s).boot(h); err != nil {
				return r, err
			}
		}
	}
	r.line(memnet.Rule{})
	return r, errors.Join(r.source.awaitReady(time.Minute), r.copy.awaitReady(time.Minute))
}

// line changes what connects both clusters.
func (r *regions) line(rule memnet.Rule) { r.lineOf(rule, r.copy.hosts...) }

// lineOf changes what connects some nodes of the copy with the source.
func (r *regions) lineOf(rule memnet.Rule, hosts ...*simHost) {
	rule.Delay += 20 * time.Millisecond
	rule.Jitter += 5 * time.Millisecond
	for _, a := range r.source.hosts {
		for _, b := range hosts {
			r.network.SetLink(a.ip, b.ip, rule)
			r.network.SetLink(b.ip, a.ip, rule)
		}
	}
}

func (r *regions) close() error {
	r.line(memnet.Rule{})
	// the copy first: it asks the source
	return errors.Join(r.copy.close(), r.source.close())
}

func (r *regions) problem(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.problems) < 20 {
		r.problems = append(r.problems, fmt.Sprintf("%v: ", time.Since(r.source.began))+
			fmt.Sprintf(format, args...))
	}
}

// link sends a request about the link to any node of the copy.
func (r *regions) link(method string, to *api.LinkRequest) error {
	nodes, _ := r.copy.urls()
	c, err := client.New(client.Config{
		Nodes: nodes, Dial: r.copy.dialFromClients, Timeout: 20 * time.Second,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	request := client.Request{Method: method, Path: "/v1/link", Timed: true}
	if to != nil {
		if request.Body, err = json.Marshal(to); err != nil {
			return err
		}
	}
	return c.Do(context.Background(), request, nil)
}

func (r *regions) follow() error {
	nodes, _ := r.source.urls()
	return r.link(http.MethodPut, &api.LinkRequest{Name: "first", Nodes: nodes})
}

// followed is a key with all that was done to it, by one client.
type followed struct {
	bucket, key string
	kind        string // siblings, merge, lww, linear
	mu          sync.Mutex
	ops         []*followedOp
}

// followedOp is one change of a key.
type followedOp struct {
	value       string // "" = a delete
	over        int    // it replaces the first ones
	sent, acked time.Time
	refused     bool
	ttl         time.Duration
}

func (r *regions) setUp() error {
	for bucket, change := range map[string]func(b *api.Bucket){
		"merge":  func(b *api.Bucket) { b.Resolve = "merge" },
		"lww":    func(b *api.Bucket) { b.Resolve = "lww" },
		"linear": func(b *api.Bucket) { b.Consistency = "linearizable" },
		"group":  func(b *api.Bucket) { b.Group = "/" },
		"plain":  nil, "two": func(b *api.Bucket) { b.N = 2 },
	} {
		kind := bucket
		if kind == "group" || kind == "plain" || kind == "two" {
			kind = "siblings"
		}
		for i := range 2 {
			r.keys = append(r.keys, &followed{
				bucket: bucket, key: fmt.Sprint("room/", i), kind: kind,
			})
		}
		if change == nil {
			continue
		}
		settings := api.DefaultBucket
		change(&settings)
		if err := r.source.setBucket("n1", bucket, settings); err != nil {
			return err
		}
	}
	return nil
}

// write changes one key of a cluster until ctx ends.
func (f *followed) write(ctx context.Context, c *client.Client, random *rand.Rand) {
	for ctx.Err() == nil {
		o := &followedOp{
			value: fmt.Sprintf("%s.%s.%d", f.bucket, f.key, len(f.ops)),
			over:  len(f.ops),
		}
		options := client.Options{}
		choice := random.IntN(20)
		switch {
		case choice < 3:
			o.value = ""
		case f.kind == "siblings" && choice < 9:
			// two at once, over what was there before the last change
			f.beside(ctx, c, random)
			continue
		case choice < 12 && f.kind != "merge":
			o.ttl = []time.Duration{
				2 * time.Second, 15 * time.Second, 10 * time.Minute,
			}[random.IntN(3)]
			options.TTL = o.ttl
		}
		if f.kind == "merge" && o.value != "" {
			o.over = 0
		}
		f.do(ctx, c.With(options), o)
		f.rest(ctx, random)
	}
}

func (f *followed) rest(ctx context.Context, random *rand.Rand) {
	pause := followBeat + time.Duration(random.Int64N(int64(10*followBeat)))
	if random.IntN(20) == 0 { // long enough for tombstones to be collected
		pause = time.Duration(random.IntN(20)) * time.Second
	}
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
}

// beside writes some values that do not know of each other.
func (f *followed) beside(ctx context.Context, c *client.Client, random *rand.Rand) {
	over := len(f.ops)
	before, err := c.Get(ctx, f.bucket, f.key)
	if err != nil {
		return
	}
	token := before.Context
	if token == "" {
		token = client.NoContext
	}
	for range 2 + random.IntN(3) {
		o := &followedOp{value: fmt.Sprintf("%s.%s.%d", f.bucket, f.key, len(f.ops)), over: over}
		f.do(ctx, c.With(client.Options{Context: token}), o)
		f.rest(ctx, random)
	}
}

func (f *followed) do(ctx context.Context, c *client.Client, o *followedOp) {
	f.mu.Lock()
	o.sent = time.Now()
	f.ops = append(f.ops, o)
	f.mu.Unlock()
	var err error
	switch {
	case o.value == "":
		_, err = c.Delete(context.WithoutCancel(ctx), f.bucket, f.key)
	case f.kind == "merge":
		_, err = c.Patch(context.WithoutCancel(ctx), f.bucket, f.key,
			fmt.Appendf(nil, `{"total":{"$add":1},"each":{%q:1}}`, o.value))
	default:
		_, err = c.Put(context.WithoutCancel(ctx), f.bucket, f.key, []byte(o.value))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var e *client.Error
	if err == nil {
		o.acked = time.Now()
	} else if errors.As(err, &e) && e.Outcome == api.NotApplied {
		o.refused = true
	}
}

// shownBy returns what a read has shown: the values, or the additions.
func (f *followed) shownBy(values []api.Value) (map[string]int, error) {
	out := map[string]int{}
	for _, v := range values {
		if f.kind != "merge" {
			out[string(v.Data)]++
			continue
		}
		var d struct {
			Total int
			Each  map[string]int
		}
		if err := json.Unmarshal(v.Data, &d); err != nil {
			return nil, err
		}
		if d.Total != len(d.Each) {
			return nil, fmt.Errorf("a total of %d of %d", d.Total, len(d.Each))
		}
		for id := range d.Each {
			out[id]++
		}
	}
	return out, nil
}

// clocksApart is how much values may expire earlier or later than this test thinks.
const clocksApart = 3 * time.Second

// judge says what is wrong with an answer that must include everything that was acknowledged before
// a time. whole reports whether the answer is the last one: then nothing may be there twice.
func (f *followed) judge(values []api.Value, limit, end time.Time, whole bool) string {
	shown, err := f.shownBy(values)
	if err != nil {
		return err.Error()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	first := 0 // what comes before needs not be shown
	known := map[string]*followedOp{}
	for i, o := range f.ops {
		if o.over == i && !o.acked.IsZero() && o.acked.Before(limit) {
			first = i
		}
		known[o.value] = o
	}
	for value, times := range shown {
		o := known[value]
		switch {
		case o == nil || o.refused:
			return fmt.Sprintf("%q was never written", value)
		case times > 1 && whole:
			return value + " is there twice"
		case !o.acked.IsZero() && (f.replaced(o, limit, true) ||
			o.ttl > 0 && limit.Sub(o.acked) > o.ttl+clocksApart):
			return fmt.Sprintf("%s is back: replaced or expired %v ago", value,
				time.Since(o.acked))
		}
	}
	for _, o := range f.ops[first:] {
		if o.value != "" && shown[o.value] == 0 && !o.acked.IsZero() && o.acked.Before(limit) &&
			(o.ttl == 0 || end.Sub(o.sent) < o.ttl-clocksApart) && !f.replaced(o, end, false) {
			return fmt.Sprintf("%s is missing: acknowledged %v before the limit", o.value,
				limit.Sub(o.acked))
		}
	}
	return ""
}

// replaced reports whether a value has been replaced: surely, by what was acknowledged before a
// time, or perhaps, by what was sent before it.
func (f *followed) replaced(o *followedOp, before time.Time, surely bool) bool {
	at := slices.Index(f.ops, o)
	for i, d := range slices.Backward(f.ops) {
		unknown := d.acked.IsZero() && !d.refused
		switch {
		case d.sent.Before(o.sent) && (surely || o.sent.Sub(d.sent) > 40*time.Second):
			return false
		case surely && i > at && d.over > at && !d.acked.IsZero() && d.acked.Before(before) &&
			o.acked.Before(d.sent):
			return true
		case !surely && (unknown || i > at && d.over > at && !d.refused && d.sent.Before(before)):
			return true // what is unknown may also have come late
		}
	}
	return false
}

// watch reads the copy until ctx ends, and judges each answer by the age that it claims.
func (r *regions) watch(ctx context.Context, random *rand.Rand) {
	transport := &http.Transport{DialContext: r.copy.dialFromClients, DisableKeepAlives: true}
	c := &http.Client{Transport: transport, Timeout: 3 * time.Second}
	for ctx.Err() == nil {
		f, h := r.keys[random.IntN(len(r.keys))], r.copy.hosts[random.IntN(len(r.copy.hosts))]
		began := time.Now()
		resp, err := c.Get("http://" + h.ip + ":7070/v1/kv/" + f.bucket + "/" + f.key +
			"?r=quorum&timeout=2s")
		if err == nil {
			r.check(f, h, resp, began)
		}
		time.Sleep(time.Duration(random.IntN(250)) * time.Millisecond)
	}
}

func (r *regions) check(f *followed, h *simHost, resp *http.Response, began time.Time) {
	defer resp.Body.Close()
	var o api.Object
	err := json.NewDecoder(resp.Body).Decode(&o)
	if err != nil || resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusNotFound {
		return
	}
	age, err := time.ParseDuration(resp.Header.Get("Rondo-Age") + "s")
	if err != nil {
		r.problem("an answer of %s without an age", h.name)
		return
	}
	r.mu.Lock()
	r.reads++
	clocks := r.clocks
	r.mu.Unlock()
	if clocks && f.expires() {
		return
	}
	if wrong := f.judge(o.Values, began.Add(-age), time.Now(), false); wrong != "" {
		r.problem("%s/%s on %s, %v old: %s; %s", f.bucket, f.key, h.name, age, wrong,
			valuesOf(o.Values))
	}
}

// expires reports whether any value may have expired.
func (f *followed) expires() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.ops, func(o *followedOp) bool { return o.ttl > 0 })
}

func valuesOf(values []api.Value) string {
	var out []string
	for _, v := range values {
		out = append(out, string(v.Data))
	}
	return strings.Join(out, " | ")
}

// differences says where both clusters do not show the same; "" = nowhere.
func (r *regions) differences() string {
	var out []string
	var clients []*client.Client
	for _, s := range []*simulation{r.source, r.copy} {
		c, err := s.client("n1")
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		clients = append(clients, c)
	}
	for _, f := range r.keys {
		all := client.Options{R: "all"}
		if f.kind == "linear" {
			all.R = ""
		}
		there, err := clients[0].With(all).Get(context.Background(), f.bucket, f.key)
		here, other := clients[1].With(all).Get(context.Background(), f.bucket, f.key)
		if err := errors.Join(err, other); err != nil {
			out = append(out, err.Error())
			continue
		}
		if a, b := exactly(there.Values), exactly(here.Values); a != b {
			out = append(out, fmt.Sprintf("%s/%s: %s, not %s", f.bucket, f.key, b, a))
		}
	}
	return strings.Join(out, "\n")
}

// exactly writes values in one order, with their types, and when they expire.
func exactly(values []api.Value) string {
	var out []string
	for _, v := range values {
		out = append(out, fmt.Sprintf("%s %s %v", v.Data, v.ContentType, v.Expires))
	}
	slices.Sort(out)
	return strings.Join(out, " | ")
}

// TestRegions plays seeds: clients change a cluster that another one follows, while nodes of both
// are killed, stopped and cut off, and so is the line between them.
func TestRegions(t *testing.T) {
	first, count := seedRange(10)
	if count == 0 {
		t.Skip("SKIPPED: runs with RONDO_EFFORT=full, or with -seeds=10 or more")
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			defer turn()()
			dir := simDir(t)
			synctest.Test(t, func(t *testing.T) {
				r, err := newRegions(dir, seed)
				if err == nil {
					err = r.play(t)
				}
				if err := errors.Join(err, r.close()); err != nil {
					r.problem("%v", err)
				}
				time.Sleep(simLinger)
				if len(r.problems) > 0 {
					t.Errorf("seed %d: %s\n\nthe copy:\n%s\n\nthe source:\n%s", seed,
						strings.Join(r.problems, "\n"), r.copy.log.tail(100),
						r.source.log.tail(60))
				}
			})
		})
	}
}

func (r *regions) play(t *testing.T) error {
	if err := r.setUp(); err != nil {
		return err
	}
	nodes, _ := r.source.urls()
	c, err := client.New(client.Config{
		Nodes: nodes, Dial: r.source.dialFromClients, Timeout: 2 * time.Second,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var writers, readers sync.WaitGroup
	for i, f := range r.keys {
		random := rand.New(rand.NewPCG(r.random.Uint64(), uint64(i)))
		writers.Go(func() { f.write(ctx, c.Prefer(i), random) })
	}
	time.Sleep(time.Second)
	if err := r.follow(); err != nil {
		return fmt.Errorf("begin to follow: %w", err)
	}
	reading, end := context.WithCancel(context.Background())
	defer end()
	for range 3 {
		random := rand.New(rand.NewPCG(r.random.Uint64(), 0))
		readers.Go(func() { r.watch(reading, random) })
	}
	defer func() {
		stop()
		writers.Wait()
		end()
		readers.Wait()
	}()
	time.Sleep(5 * time.Second)
	for range 3 + r.random.IntN(4) {
		r.fault()
		time.Sleep(time.Duration(1+r.random.IntN(8000)) * time.Millisecond)
	}
	stop()
	writers.Wait()
	r.line(memnet.Rule{})
	if err := errors.Join(r.source.healAll(), r.copy.healAll()); err != nil {
		return err
	}
	began := time.Now()
	for wrong := r.differences(); wrong != ""; wrong = r.differences() {
		if time.Since(began) > 90*time.Second {
			return fmt.Errorf("both differ for %v:\n%s", time.Since(began), wrong)
		}
		time.Sleep(500 * time.Millisecond)
	}
	equal := time.Since(began)
	end()
	time.Sleep(10 * time.Second) // another node may copy from now on
	before, err := r.status()
	if err != nil {
		return err
	}
	revision := r.copy.hosts[0].running().members.Layout().Revision()
	time.Sleep(70 * time.Second)
	after, err := r.status()
	if err != nil {
		return err
	}
	if after.Copied != before.Copied || after.Node != before.Node || after.Waiting > 0 ||
		after.Error != "" || after.Age == nil || *after.Age > 2 ||
		r.copy.hosts[0].running().members.Layout().Revision() != revision {
		r.problem("the copy does not come to rest: %s, then %s", before.Raw, after.Raw)
	}
	if wrong := r.differences(); wrong != "" {
		r.problem("both differ again: %s", wrong)
	}
	if r.source.parts == r.copy.parts { // otherwise groups are in other places
		there, err := r.source.hosts[0].running().sums.Range(context.Background(), "")
		here, other := r.copy.hosts[0].running().sums.Range(context.Background(), "")
		if err := errors.Join(err, other); err != nil || !slices.Equal(there.Parts, here.Parts) {
			r.problem("the sums differ: %v", err)
		}
	}
	took, err := r.promote(after.Node)
	t.Logf("equal after %v, promoted in %v; %d keys copied, %d reads judged, %v", equal, took,
		after.Copied, r.reads, time.Since(r.source.began))
	return err
}

// promote ends the link while clients still write to the source, and the node that copies has a
// bad time. From then on the copy takes writes, and nothing else changes its keys.
func (r *regions) promote(copies string) (took time.Duration, err error) {
	ctx, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	var clients []*client.Client
	for _, s := range []*simulation{r.source, r.copy} {
		nodes, _ := s.urls()
		c, err := client.New(client.Config{
			Nodes: nodes, Dial: s.dialFromClients, Timeout: 5 * time.Second,
		})
		if err != nil {
			return 0, err
		}
		defer c.Close()
		clients = append(clients, c)
	}
	for _, f := range r.keys {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				_, _ = clients[0].Put(context.Background(), f.bucket, f.key, fmt.Append(nil, `{"late":`, n,
					`}`)) // nobody wants to know
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	time.Sleep(time.Second)
	r.copy.ended = make(chan struct{}) // there are faults again
	fault := []string{"", "pause", "isolate", "crash"}[r.random.IntN(4)]
	if fault != "" && len(r.copy.present()) > 2 {
		if _, err := r.copy.run(fault + " " + copies + " for 12s"); err != nil {
			return 0, err
		}
		time.Sleep(time.Duration(r.random.IntN(5000)) * time.Millisecond)
	}
	began := time.Now()
	for err = r.link(http.MethodDelete, nil); err != nil; err = r.link(http.MethodDelete, nil) {
		if time.Since(began) > 30*time.Second {
			return 0, fmt.Errorf("end the link: %w", err)
		}
	}
	took = time.Since(began)
	want := map[*followed]string{}
	var all sync.WaitGroup
	var mu sync.Mutex
	for _, f := range r.keys {
		all.Go(func() {
			value := fmt.Sprintf(`{"here":%q}`, f.bucket+f.key)
			_, err := clients[1].Put(context.Background(), f.bucket, f.key, []byte(value))
			mu.Lock()
			defer mu.Unlock()
			if want[f] = value; err != nil {
				want[f] = ""
				r.copy.note("after the promotion: %v", err)
			}
		})
	}
	all.Wait()
	time.Sleep(40 * time.Second)
	if err := r.copy.healAll(); err != nil {
		return took, err
	}
	for f, value := range want {
		o, err := clients[1].Get(context.Background(), f.bucket, f.key)
		if err != nil {
			return took, err
		}
		if got := valuesOf(o.Values); value != "" && got != value {
			r.problem("%s/%s has %s after the promotion, not %s", f.bucket, f.key, got, value)
		}
	}
	return took, nil
}

// status returns how far the copy is.
func (r *regions) status() (*api.Link, error) {
	c, err := r.copy.client("n1")
	if err != nil {
		return nil, err
	}
	defer c.Close()
	out := &api.Link{}
	return out, c.Do(context.Background(), client.Request{Path: "/v1/link"}, out)
}

// fault breaks something in one of the clusters, or between them.
func (r *regions) fault() {
	lasts := time.Duration(200+r.random.IntN(8000)) * time.Millisecond
	s := r.source
	if r.random.IntN(2) == 0 {
		s = r.copy
	}
	present := s.present()
	node := present[r.random.IntN(len(present))].name
	switch choice := r.random.IntN(15); choice {
	case 0, 1, 2:
		if r.random.IntN(6) == 0 { // longer than tombstones are kept
			lasts += 3 * time.Minute
		}
		s.note("the line is cut for %v", lasts)
		r.line(memnet.Rule{Cut: true})
		time.Sleep(lasts)
		r.line(memnet.Rule{})
	case 3:
		s.note("the line is slow for %v", lasts)
		r.line(memnet.Rule{Delay: time.Duration(r.random.IntN(3000)) * time.Millisecond})
		time.Sleep(lasts)
		r.line(memnet.Rule{})
	case 4:
		s.note("connections between both break")
		for _, a := range r.source.hosts {
			for _, b := range r.copy.hosts {
				r.network.ResetConnections(a.ip, b.ip)
			}
		}
	case 14:
		lasts += 15 * time.Second // long enough for another node to copy
		h := r.copy.hosts[r.random.IntN(len(r.copy.hosts))]
		s.note("%s of the copy does not reach the source for %v", h.name, lasts)
		r.lineOf(memnet.Rule{Cut: true}, h)
		time.Sleep(lasts)
		r.line(memnet.Rule{})
	case 13:
		r.mu.Lock()
		r.clocks = true
		r.mu.Unlock()
		ahead := []string{"-1h", "+1h", "+1m", "-1m"}[r.random.IntN(4)]
		if _, err := s.run(fmt.Sprintf("clock %s %s for %v", node, ahead, 2*lasts)); err != nil {
			r.problem("%v", err)
		}
	case 12:
		if len(present) < len(s.hosts) {
			if _, err := s.run("start " + s.hosts[len(present)].name); err != nil {
				r.problem("%v", err)
			}
		}
	default:
		fault := []string{"crash", "power", "drain", "pause", "isolate", "crash", "pause"}[choice-5]
		if _, err := s.run(fmt.Sprintf("%s %s for %v", fault, node, lasts)); err != nil {
			r.problem("%v", err)
		}
	}
}

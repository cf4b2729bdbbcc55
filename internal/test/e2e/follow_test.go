//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// line is a connection to a node of another cluster that can be cut: a proxy for TCP.
type line struct {
	url, to string
	running sync.WaitGroup

	mu   sync.Mutex
	cut  bool
	open map[net.Conn]struct{}
}

// newLine returns a line to a node, which ends with the test.
func newLine(t *testing.T, to *process) *line {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &line{
		url: "http://" + listener.Addr().String(), to: strings.TrimPrefix(to.url, "http://"),
		open: map[net.Conn]struct{}{},
	}
	t.Cleanup(func() {
		listener.Close()
		l.set(true)
		l.running.Wait()
	})
	l.running.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			l.running.Go(func() { l.carry(c) })
		}
	})
	return l
}

// set cuts the line, or mends it.
func (l *line) set(cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = cut
	if cut {
		for c := range l.open {
			c.Close()
		}
	}
}

// keep notes connections to close when the line is cut. It returns false if that is now.
func (l *line) keep(all ...net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut {
		return false
	}
	for _, c := range all {
		l.open[c] = struct{}{}
	}
	return true
}

// carry connects a client to the node until one of them has closed its connection.
func (l *line) carry(from net.Conn) {
	defer from.Close()
	to, err := net.Dial("tcp", l.to)
	if err != nil {
		return
	}
	defer to.Close()
	if !l.keep(from, to) {
		return
	}
	var back sync.WaitGroup
	back.Go(func() {
		_, _ = io.Copy(from, to)
		from.Close()
	})
	_, _ = io.Copy(to, from)
	to.Close()
	back.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, from)
	delete(l.open, to)
}

// connect returns a client for all these nodes that starts at the first one.
func connect(t *testing.T, nodes ...*process) *client.Client {
	t.Helper()
	config := client.Config{Timeout: 5 * time.Second}
	for _, p := range nodes {
		config.Nodes = append(config.Nodes, p.url)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c.Prefer(0)
}

// follow has a cluster follow the one at these addresses.
func follow(t *testing.T, c *client.Client, nodes ...string) {
	t.Helper()
	body, err := json.Marshal(api.LinkRequest{Name: "eu", Nodes: nodes})
	if err == nil {
		err = c.Do(t.Context(), client.Request{Method: "PUT", Path: "/v1/link", Body: body}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// linkOf returns how far a copy is.
func linkOf(ctx context.Context, c *client.Client) (l api.Link, err error) {
	return l, c.Do(ctx, client.Request{Path: "/v1/link"}, &l)
}

// following waits until everything has come once.
func following(t *testing.T, c *client.Client, limit time.Duration) time.Duration {
	t.Helper()
	return holdFor(t, limit, func(ctx context.Context) error {
		l, err := linkOf(ctx, c)
		if err == nil && l.State != api.LinkFollowing {
			err = fmt.Errorf("the link is %+v", l)
		}
		return err
	})
}

// sameSums waits until two clusters show the same.
func sameSums(t *testing.T, limit time.Duration, a, b *client.Client) time.Duration {
	t.Helper()
	return holdFor(t, limit, func(ctx context.Context) error {
		var sums [2]api.Sums
		for i, c := range []*client.Client{a, b} {
			if err := c.Do(ctx, client.Request{Path: "/v1/sums"}, &sums[i]); err != nil {
				return err
			}
		}
		if slices.Contains(sums[0].Parts, api.Unsettled) ||
			!slices.Equal(sums[0].Parts, sums[1].Parts) {
			return fmt.Errorf("the sums are\n%s\nand\n%s", sums[0].Parts, sums[1].Parts)
		}
		return nil
	})
}

// ledger is what writers know of their keys.
type ledger struct {
	mu   sync.Mutex
	last map[string]entry // that were acknowledged
	// keys with a change whose outcome is unknown: it may have come after a later one
	doubtful map[string]bool
	pause    time.Duration // the longest without an acknowledged write
	latest   time.Time     // when there was one
}

// entry is the last change of a key.
type entry struct {
	value string // "" = deleted
	at    time.Time
}

func newLedger() *ledger { return &ledger{last: map[string]entry{}, doubtful: map[string]bool{}} }

// note notes a change, and reports whether it was acknowledged.
func (l *ledger) note(key, value string, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	var e *client.Error
	if err != nil {
		l.doubtful[key] = l.doubtful[key] || !errors.As(err, &e) || e.Outcome != api.NotApplied
		return false
	}
	now := time.Now()
	if !l.latest.IsZero() {
		l.pause = max(l.pause, now.Sub(l.latest))
	}
	l.latest, l.last[key] = now, entry{value, now}
	return true
}

// write changes keys until ctx ends, in the cluster that to returns. Each key has one writer.
func (l *ledger) write(ctx context.Context, to func() *client.Client, writer int) {
	const keys = 100
	random := rand.New(rand.NewPCG(7, uint64(writer)))
	for n := 0; ctx.Err() == nil; n++ {
		key, value := fmt.Sprintf("%d-%d", writer, random.IntN(keys)), ""
		for ctx.Err() == nil {
			var err error
			if random.IntN(3) > 0 {
				value = fmt.Sprintf("%s=%d", key, n)
				_, err = to().Put(context.WithoutCancel(ctx), "carts", key, []byte(value))
			} else {
				value = ""
				_, err = to().Delete(context.WithoutCancel(ctx), "carts", key)
			}
			if l.note(key, value, err) {
				break
			}
			time.Sleep(10 * time.Millisecond) // nodes are being killed
		}
		time.Sleep(2 * time.Millisecond) // others need the machine too
	}
}

// check wants that a cluster has what was written last, and nothing that was deleted. Changes
// between two times may be missing.
func (l *ledger) check(t *testing.T, c *client.Client, from, to time.Time) {
	t.Helper()
	deleted, doubtful := 0, 0
	for key, want := range l.last {
		o, err := c.Get(t.Context(), "carts", key)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, v := range o.Values {
			got = append(got, string(v.Data))
		}
		switch {
		case l.doubtful[key] || want.at.After(from) && want.at.Before(to):
			doubtful++
		case want.value == "":
			if deleted++; len(got) > 0 {
				t.Errorf("%s was deleted, and is %q", key, got)
			}
		case !slices.Equal(got, []string{want.value}):
			t.Errorf("%s is %q, want %q", key, got, want.value)
		}
	}
	t.Logf("%d keys, %d of them deleted, %d doubtful", len(l.last), deleted, doubtful)
	if deleted < 50 || doubtful > len(l.last)/2 {
		t.Error("that is too little to show anything")
	}
}

// A cluster of three follows another one under load. The line between them is cut for a while, and
// a node of each is killed, here the one that copies. Afterwards both show the same: nothing is
// lost, and nothing deleted is back. Once promoted, the copy takes writes, and keeps them.
func TestFollowThroughFaults(t *testing.T) {
	t.Parallel()
	source, copies := startCluster(t, 3), startCluster(t, 3)
	there, here := connect(t, source...), connect(t, copies...)
	var lines []*line
	var urls []string
	for _, p := range source {
		lines = append(lines, newLine(t, p))
		urls = append(urls, lines[len(lines)-1].url)
	}
	cut := func(cut bool) {
		for _, l := range lines {
			l.set(cut)
		}
	}
	l := newLedger()
	writing, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() { l.write(writing, func() *client.Client { return there }, i) })
	}
	defer writers.Wait()
	defer stop()
	time.Sleep(500 * time.Millisecond) // some keys are there before, and some come later
	follow(t, here, urls...)
	t.Log("everything has come after", following(t, here, 30*time.Second))

	if _, err := here.Put(t.Context(), "carts", "own", []byte("1")); err == nil {
		t.Error("a cluster that follows another one took a write")
	}
	cut(true)
	time.Sleep(effort.PickNightly(2*time.Second, 20*time.Second))
	now, err := linkOf(t.Context(), here)
	if err != nil || now.Age == nil || *now.Age < 1 || now.Error == "" {
		t.Errorf("while the line is cut, the link is %+v, %v", now, err)
	}
	cut(false)
	source[0].kill()
	for _, p := range copies {
		if p.Name == now.Node {
			p.kill()
		}
	}
	time.Sleep(effort.PickNightly(2*time.Second, 10*time.Second))
	for _, p := range slices.Concat(source, copies) {
		if !p.Running() {
			p.start()
			p.waitReady(30 * time.Second)
		}
	}
	time.Sleep(500 * time.Millisecond)
	stop()
	writers.Wait()
	t.Log("equal after", sameSums(t, 30*time.Second, there, here))
	l.check(t, there, time.Time{}, time.Time{})
	l.check(t, here, time.Time{}, time.Time{})

	if err := here.Do(t.Context(), client.Request{Method: "DELETE", Path: "/v1/link"},
		nil); err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		if _, err := here.Put(t.Context(), "carts", fmt.Sprint("own", i), []byte("1")); err != nil {
			t.Errorf("after the promotion: %v", err)
		}
	}
	if _, err := there.Put(t.Context(), "carts", "late", []byte("1")); err != nil {
		t.Error(err)
	}
	time.Sleep(time.Second) // a node that still copied would delete them now
	for i := range 20 {
		if o, err := here.Get(t.Context(), "carts", fmt.Sprint("own", i)); err != nil ||
			len(o.Values) != 1 {
			t.Errorf("own%d after the promotion: %+v, %v", i, o, err)
		}
	}
	if o, err := here.Get(t.Context(), "carts", "late"); err != nil || len(o.Values) != 0 {
		t.Errorf("a write to the other cluster has come after the promotion: %+v, %v", o, err)
	}
}

// Clients write to a cluster and read in the one that follows it, while a node of each is killed.
// What they see there was written, does not go back, and is everything in the end.
func TestVerifyCopy(t *testing.T) {
	t.Parallel()
	source, copies := startCluster(t, 3), startCluster(t, 3)
	here := connect(t, copies...)
	follow(t, here, source[0].url, source[1].url, source[2].url)
	following(t, here, 30*time.Second)
	config := verify.Config{Clients: 6, Pace: 20 * time.Millisecond, Seed: 1}
	for _, p := range copies {
		config.Copies = append(config.Copies, p.url)
	}
	clients := startClients(t, config, source...)
	for _, p := range []*process{source[0], copies[2]} {
		clients.await(time.Now(), 200)
		p.kill()
		clients.await(time.Now(), 200)
		p.start()
		p.waitReady(30 * time.Second)
	}
	result := clients.finish()
	read := 0
	for _, o := range result.History {
		if o.Copy && len(o.Values) > 0 {
			read++
		}
	}
	if t.Logf("%d reads there showed something", read); read < 100 {
		t.Error("that is too little to show anything")
	}
}

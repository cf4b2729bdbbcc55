package paxos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// cluster is nodes on a network in memory, in virtual time. Messages are lost, doubled, late and
// cut off; nodes crash, and come back with what their disks have kept. It notes what was decided,
// and complains of a second value.
type cluster struct {
	t     testing.TB
	ids   []string
	nodes map[string]*node

	mu     sync.Mutex
	rand   *rand.Rand
	loss   float64                            // of requests, of answers
	double float64                            // requests that arrive once more
	delay  time.Duration                      // at most, each way
	cut    func(from, to string) bool         // nil = none
	drop   func(from, to string, m Kind) bool // nil = none
	step   func(node string)                  // called before each step of a node; may be nil
	// by instance: requests to accept that a node was given
	accepted map[uint64]int
	decided  map[uint64]string // by instance
	faults   []string

	late sync.WaitGroup // messages under way
}

// node is a node, with its current process.
type node struct {
	c    *cluster
	id   string
	disk *disk

	mu      sync.Mutex
	life    int
	agent   *Agent // nil = down
	end     context.CancelFunc
	ctx     context.Context
	version uint64 // the instances up to this one are over, as this node knows
	value   string // of version
}

// disk forgets what PutMeta has not returned for, when the power goes; when a process is killed
// what was written is still there to be read.
type disk struct {
	c       *cluster
	id      string
	mu      sync.Mutex
	written map[string][]byte
	durable map[string][]byte
	life    int
	puts    int
	fail    error
	hang    chan struct{} // not nil: PutMeta waits for it
}

// session is the disk as one process of a node sees it.
type session struct {
	*disk
	life int
}

var errGone = errors.New("the process is gone")

func (s session) GetMeta(name string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life != s.disk.life {
		return nil, errGone
	}
	return bytes.Clone(s.written[name]), nil
}

func (s session) PutMeta(name string, value []byte) error {
	s.c.tell(s.id)
	s.mu.Lock()
	s.puts++
	if s.life != s.disk.life {
		s.mu.Unlock()
		return errGone
	}
	s.written[name] = bytes.Clone(value)
	hang, fail := s.hang, s.fail
	s.mu.Unlock()
	if hang != nil {
		<-hang
	}
	time.Sleep(s.c.upTo(5 * time.Millisecond))
	s.c.tell(s.id)
	s.mu.Lock()
	if s.life == s.disk.life && fail == nil {
		s.durable[name] = bytes.Clone(value)
	}
	s.mu.Unlock()
	s.c.tell(s.id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life != s.disk.life {
		return errGone
	}
	return fail
}

func (d *disk) failing(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fail = err
}

// inBubble runs the scenario with n nodes in virtual time, and reports its faults.
func inBubble(t *testing.T, n int, seed uint64, scenario func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, n, seed)
		scenario(c)
		c.stop()
		for _, f := range c.faults {
			t.Errorf("seed %d: %s", seed, f)
		}
	})
}

func newCluster(t testing.TB, n int, seed uint64) *cluster {
	c := &cluster{
		t: t, nodes: map[string]*node{}, rand: rand.New(rand.NewPCG(seed, 1)),
		delay: 10 * time.Millisecond, accepted: map[uint64]int{}, decided: map[uint64]string{},
	}
	for i := range n {
		id := string(rune('a' + i))
		c.ids = append(c.ids, id)
		c.nodes[id] = &node{
			c: c, id: id, disk: &disk{
				c: c, id: id, written: map[string][]byte{}, durable: map[string][]byte{},
			},
		}
		c.nodes[id].start()
	}
	return c
}

func (c *cluster) stop() {
	for _, n := range c.nodes {
		n.crash(false)
	}
	c.late.Wait()
}

func (c *cluster) fault(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.faults = append(c.faults, fmt.Sprintf(format, args...))
}

func (c *cluster) upTo(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Duration(c.rand.Int64N(int64(d) + 1))
}

func (c *cluster) chance(p float64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rand.Float64() < p
}

func (c *cluster) tell(node string) {
	c.mu.Lock()
	step := c.step
	c.mu.Unlock()
	if step != nil {
		step(node)
	}
}

// set changes the network.
func (c *cluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// passes reports whether something sent now arrives.
func (c *cluster) passes(from, to string, k Kind) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (c.cut == nil || !c.cut(from, to)) && (k == 0 || c.drop == nil ||
		!c.drop(from, to, k)) && c.rand.Float64() >= c.loss
}

// cutOff lets nothing pass between these nodes and the others.
func (c *cluster) cutOff(side ...string) {
	c.set(func() {
		c.cut = func(from, to string) bool {
			return slices.Contains(side, from) != slices.Contains(side, to)
		}
	})
}

func (n *node) start() {
	n.disk.mu.Lock()
	s := session{n.disk, n.disk.life}
	n.disk.mu.Unlock()
	agent, err := New(Config{Self: n.id, Peers: link{n, s.life}, Store: s, Admit: n.admit})
	require.NoError(n.c.t, err)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.life, n.agent = s.life, agent
	n.ctx, n.end = context.WithCancel(context.Background())
}

// crash ends the node's process. With power, whatever was not synced is lost.
func (n *node) crash(power bool) {
	n.disk.mu.Lock()
	n.disk.life++
	if power {
		n.disk.written = maps.Clone(n.disk.durable)
	}
	n.disk.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.end()
	n.agent = nil
}

// now returns the agent of the current process, or nil if there is none, and its context.
func (n *node) now() (*Agent, context.Context, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.agent, n.ctx, n.life
}

// admit is as a ring of versions has it.
func (n *node) admit(register string, instance uint64, from string, about []byte) Admission {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case register != "ring" || string(about) != "about it":
		return Admission{Refused: "what is that?"}
	case instance <= n.version:
		return Admission{Chosen: fmt.Appendf(nil, "%d %s", n.version, n.value)}
	case instance > n.version+1:
		return Admission{Refused: fmt.Sprintf("it knows version %d", n.version)}
	}
	return Admission{}
}

// adopt has the node know what was decided.
func (n *node) adopt(version uint64, value string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if version > n.version {
		n.version, n.value = version, value
	}
	if n.agent != nil {
		n.agent.MarkChosenBelow("ring", n.version+1)
	}
}

func (n *node) next() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.version + 1
}

// propose proposes in the instance, and notes what was decided.
func (n *node) propose(d time.Duration, instance uint64, value string) (string, error) {
	agent, life, _ := n.now()
	if agent == nil {
		return "", errGone
	}
	ctx, stop := context.WithTimeout(life, d)
	defer stop()
	got, err := agent.Propose(ctx, "ring", instance, n.c.ids, []byte("about it"), []byte(value))
	if err != nil {
		return "", err
	}
	n.c.note(n.id, instance, string(got))
	return string(got), nil
}

// note compares a chosen value with what other nodes have learned.
func (c *cluster) note(who string, instance uint64, value string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, known := c.decided[instance]; known && old != value {
		c.faults = append(c.faults, fmt.Sprintf("instance %d: %s says that %q is decided, and %q was", instance, who, value, old))
	}
	c.decided[instance] = value
}

// link is the network as one process of a node sees it.
type link struct {
	*node
	life int
}

func (w link) Call(ctx context.Context, to string, payload []byte) ([]byte, error) {
	w.c.tell(w.id)
	m, err := decodeMessage(payload)
	if err != nil {
		return nil, err
	}
	back := make(chan []byte, 1)
	send := func() {
		if !w.c.passes(w.id, to, m.Kind) {
			return
		}
		w.c.late.Go(func() {
			time.Sleep(w.c.upTo(w.c.delay))
			b, err := w.c.nodes[to].handle(w.id, m, payload)
			if err == nil && w.c.passes(to, w.id, 0) {
				time.Sleep(w.c.upTo(w.c.delay))
				select {
				case back <- b:
				default:
				}
			}
		})
	}
	send()
	if w.c.chance(w.c.double) {
		w.c.late.Go(func() { time.Sleep(w.c.upTo(3 * time.Second)); send() })
	}
	select {
	case b := <-back:
		if _, _, life := w.now(); life != w.life {
			return nil, errGone
		}
		return b, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// handle passes the current process a message that it must not retain.
func (n *node) handle(from string, m message, payload []byte) ([]byte, error) {
	agent, ctx, life := n.now()
	if agent == nil {
		return nil, errGone
	}
	if m.Kind == Accept {
		n.c.set(func() { n.c.accepted[m.instance]++ })
	}
	mine := bytes.Clone(payload)
	b, err := agent.Handle(ctx, from, mine)
	for i := range mine {
		mine[i] = 0xff
	}
	n.c.tell(n.id)
	if _, _, now := n.now(); now != life || ctx.Err() != nil {
		return nil, errGone
	}
	return b, err
}

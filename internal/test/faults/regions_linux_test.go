//go:build system

package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// The link between two regions has far less bandwidth than the write rate. Local requests still
// succeed in both regions, the backlog does not accumulate in memory, and no node stays marked as
// dead in its own region. Once the bandwidth is restored, all replicas converge without read repair.
func TestThinLinkBetweenRegions(t *testing.T) {
	t.Parallel()
	const (
		valueSize = 48 << 10 // bytes
		pause     = 10 * time.Millisecond
		maxMemory = 400 << 20 // bytes
	)
	n, c := namespaces(t, 6)
	eu := c.nodes[:3]
	us := c.nodes[3:]
	for i := range eu {
		eu[i].Region = "eu"
		us[i].Region = "us"
	}
	link := n.separate(us, 40*time.Millisecond)
	c.start()
	inEU := c.clientFor(eu[0])
	inUS := c.clientFor(us[0])

	local := c.medianWrite(inEU, "local", 100, times(50))
	quorum := c.medianWrite(inEU, "quorum", 100, times(10))
	t.Logf("wide link, median of small writes: local %v, quorum %v", local, quorum)

	link.limit("1mbit")
	began := time.Now()
	flood, endFlood := context.WithCancel(t.Context())
	duringFlood := func(int) bool { return wait(flood, 5*pause) }
	var smallInEU, smallInUS time.Duration
	var observers sync.WaitGroup
	observers.Go(func() { smallInEU = c.medianWrite(inEU, "local", 100, duringFlood) })
	observers.Go(func() { smallInUS = c.medianWrite(inUS, "local", 101, duringFlood) })
	observers.Go(func() {
		for wait(flood, 2*pollTick) {
			if err := errors.Join(noneStaysDead(t.Context(), eu), noneStaysDead(t.Context(), us)); err != nil {
				t.Error(err)
				return
			}
		}
	})
	// One node coordinates all large writes, so the whole backlog is its own. Only the nightly
	// backlog is larger than maxMemory.
	writes := effort.PickNightly(350, 10_000)
	large := c.medianWrite(inEU, "local", valueSize, func(i int) bool { return i < writes && wait(flood, pause) })
	endFlood()
	observers.Wait()
	t.Logf("thin link for %v, median of local writes: small %v in eu and %v in us, large %v", time.Since(began), smallInEU, smallInUS, large)

	if dropped := link.dropped(); dropped == 0 {
		t.Error("the link dropped no packet, so it was not too thin")
	}
	link.unlimit()
	t.Logf("all owners are equal %v after the limit was lifted", c.awaitInSync(2*repairTime))
	for _, p := range c.nodes {
		peak := peakMemory(t, p)
		t.Logf("%s used at most %d MiB", p.Name, peak>>20)
		if peak > maxMemory {
			t.Errorf("%s used %d MiB of memory, want at most %d", p.Name, peak>>20, maxMemory>>20)
		}
	}
}

func times(count int) func(int) bool {
	return func(i int) bool { return i < count }
}

// medianWrite writes random values of a size and reads them back, while more returns true for the
// number of writes so far. It returns the median latency of the writes. No request may fail. Callers
// that run concurrently must use different sizes, because the size selects the keys.
func (c *cluster) medianWrite(through *client.Client, level string, size int, more func(int) bool) time.Duration {
	const keys = 50 // few, so that catching up takes little time
	ctx := c.t.Context()
	through = through.With(client.Options{R: level, W: level})
	value := make([]byte, size)
	var latencies []time.Duration
	for i := 0; more(i); i++ {
		key := fmt.Sprint(level, "-", size, "-", i%keys)
		rand.Read(value)
		began := time.Now()
		if _, err := through.Put(ctx, loadBucket, key, value); err != nil {
			c.t.Errorf("write %d, of %s: %v", i, key, err)
			return 0
		}
		latencies = append(latencies, time.Since(began))
		got, err := through.Get(ctx, loadBucket, key)
		if err != nil {
			c.t.Errorf("read %d, of %s: %v", i, key, err)
			return 0
		}
		if !assert.Equal(c.t, 1, len(got.Values), "read %d: versions of %s", i, key) {
			return 0
		}
		if !assert.True(c.t, bytes.Equal(got.Values[0].Data, value), "read %d, of %s: got %.40q, want %.40q", i, key, got.Values[0].Data, value) {
			return 0
		}
	}
	return check.NewQuantiles(latencies).P50
}

// noneStaysDead is noneDead, except for a short time. The other region does consider these nodes dead,
// and gossips that. A node that hears it refutes it, but its neighbors may hear it first.
func noneStaysDead(ctx context.Context, nodes []*proc.Process) error {
	const refutationTime = 2 * time.Second
	began := time.Now()
	for {
		err := noneDead(ctx, nodes)
		if err == nil || time.Since(began) > refutationTime || !wait(ctx, pollTick) {
			return err
		}
	}
}

// noneDead returns an error if any of the nodes considers another of them dead.
func noneDead(ctx context.Context, nodes []*proc.Process) error {
	for _, p := range nodes {
		all, err := members(ctx, p)
		if err != nil {
			return err
		}
		for _, m := range all {
			if m.Region == p.Region && m.Health == "dead" {
				return fmt.Errorf("%s takes %s, of its own region, for dead", p.Name, m.Name)
			}
		}
	}
	return nil
}

// peakMemory returns the largest resident set that a process has had, in bytes.
func peakMemory(t *testing.T, p *proc.Process) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	require.NoError(t, err)
	return numberAfter(t, "VmHWM:", string(status)) << 10
}

// numberAfter returns the number that follows the first occurrence of a label in a text.
func numberAfter(t *testing.T, label, text string) (number int) {
	t.Helper()
	_, rest, _ := strings.Cut(text, label)
	if _, err := fmt.Sscanf(rest, "%d", &number); err != nil {
		t.Fatalf("no number after %q: %v\n%s", label, err, text)
	}
	return number
}

// regionLink connects the switches of two regions.
type regionLink struct {
	n       *network
	lobby   string   // namespace of the switches
	devices []string // packets leave a region through one of these
}

// separate moves nodes to a switch of their own, which is connected to the first one by a link with
// this delay in each direction. The delay comes from a delayedLink, because not every kernel has
// netem. The test is plugged into both switches, so its requests do not cross the link.
func (n *network) separate(nodes []*proc.Process, delay time.Duration) *regionLink {
	n.t.Helper()
	if _, err := exec.LookPath("tc"); err != nil {
		effort.Missing(n.t, "the program tc (iproute2) is needed: "+err.Error())
	}
	lobby := n.prefix + ".switch"
	outer, inner, err := n.taps(lobby)
	require.NoError(n.t, err)
	line := delayedLink{delay: delay}
	var copiers sync.WaitGroup
	copiers.Go(func() { line.carry(outer, inner, n.t.Error) })
	copiers.Go(func() { line.carry(inner, outer, n.t.Error) })
	n.t.Cleanup(func() {
		assert.NoError(n.t, errors.Join(outer.Close(), inner.Close()))
		copiers.Wait()
	})

	plug := n.prefix + "t" // deleted with the namespace of its peer
	source := nth(n.net, 2).String()
	commands := []string{
		"ip -n " + lobby + " link add bridge1 type bridge",
		"ip -n " + lobby + " link set bridge1 up",
		"ip -n " + lobby + " link set " + n.prefix + "o master bridge0 up",
		"ip -n " + lobby + " link set " + n.prefix + "i master bridge1 up",
		"ip link add " + plug + " type veth peer name test1 netns " + lobby,
		"ip -n " + lobby + " link set test1 master bridge1 up",
		"ip addr add " + source + "/32 dev " + plug,
		"ip link set " + plug + " up",
	}
	for _, p := range nodes {
		commands = append(commands, "ip -n "+lobby+" link set "+p.Name+" master bridge1", "ip route add "+p.Host+" dev "+plug+" src "+source)
	}
	require.NoError(n.t, runCommands(commands...))
	for _, device := range []string{n.prefix, plug} {
		// Otherwise each device also answers for the address of the other, from across the link.
		require.NoError(n.t, os.WriteFile("/proc/sys/net/ipv4/conf/"+device+"/arp_ignore", []byte("1"), 0o644))
	}
	return &regionLink{n: n, lobby: lobby, devices: []string{n.prefix + "o", n.prefix + "i"}}
}

// limit restricts each direction to a rate, such as 1mbit. Packets queue for up to 200 ms.
func (l *regionLink) limit(rate string) {
	l.n.t.Helper()
	for _, device := range l.devices {
		if err := runCommands("tc -n " + l.lobby + " qdisc add dev " + device + " root tbf rate " + rate + " burst 16k latency 200ms"); err != nil {
			effort.Missing(l.n.t, "cannot limit a link with tbf: "+err.Error())
		}
	}
}

// dropped returns how many packets the limit has dropped.
func (l *regionLink) dropped() (packets int) {
	l.n.t.Helper()
	for _, device := range l.devices {
		statistics, err := output("", "tc", "-n", l.lobby, "-s", "qdisc", "show", "dev", device)
		require.NoError(l.n.t, err)
		packets += numberAfter(l.n.t, "dropped", statistics)
	}
	return packets
}

func (l *regionLink) unlimit() {
	l.n.t.Helper()
	for _, device := range l.devices {
		require.NoError(l.n.t, runCommands("tc -n "+l.lobby+" qdisc del dev "+device+" root"))
	}
}

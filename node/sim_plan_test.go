package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// simPlan generates the script for a seed: a cluster, clients, and faults of every kind, which
// occur singly, overlapping or in bursts. The result depends only on the seed.
func simPlan(seed uint64) []string {
	p := &planner{random: rand.New(rand.NewPCG(seed, 99))}
	p.nodes = []int{3, 3, 3, 3, 4, 5, 5, 5, 6, 7}[p.random.IntN(10)]
	p.changes = p.nodes <= ringNodes && p.random.IntN(10) < 7
	p.autoRemove = p.changes && seed%3 == 2
	if p.autoRemove {
		p.nodes = max(p.nodes, 4) // so that enough members remain
		p.add("set auto-remove=%v", planAutoRemove)
	}
	p.first = p.nodes
	deliversHints := true
	switch p.random.IntN(10) {
	case 0:
		if !p.changes { // so no node leaves while it stores data for others
			deliversHints = false
			p.add("set hints=off") // anti-entropy alone must repair the replicas
		}
	case 1, 2:
		p.add("set hint-limit=%d", 500+p.random.IntN(5000))
	}
	if seed%2 == 0 {
		p.add("secret")
	}
	if p.changes {
		p.nodes = min(ringNodes, p.nodes+1+p.random.IntN(3))
		p.add("cluster %d spare=%d", p.first, p.nodes-p.first)
		for i := range p.first {
			p.in = append(p.in, "n"+strconv.Itoa(i+1))
		}
	} else {
		p.add("cluster %d", p.nodes)
	}
	levels := p.levels()
	if p.autoRemove {
		levels = "" // a removed member may have the only replica of a write below quorum
	}
	extra := levels
	if p.random.IntN(3) == 0 {
		percent := 10 + p.random.IntN(91)
		if deliversHints { // otherwise a write that only fallback replicas have never reaches its owners
			extra += fmt.Sprintf(" sloppy=%d", percent)
		}
	}
	if p.random.IntN(4) == 0 {
		extra += " ttl=3s skew=1ms"
	}
	if p.random.IntN(4) > 0 {
		extra += " quiet"
	}
	switch seed % 4 { // keys look like sim-set-0-7
	case 1:
		extra += " group=-0-" // one group per workload
	case 2:
		extra += " group=-" // a single group
	}
	if seed%3 == 0 {
		extra += " sums"
	}
	extra += impatienceOf(seed)
	search := seed%5 < 3
	if search {
		extra += " search"
	}
	if p.changes && p.random.IntN(3) == 0 { // so that a data transfer takes seconds
		p.add("limit %d", 1024<<p.random.IntN(4))
	}
	clients, pace, keys := 4+p.random.IntN(5), 60+p.random.IntN(120), 2+p.random.IntN(5)
	if seed%4 == 3 { // only registers, under high contention
		extra += " work=linearizable"
		pace, keys = pace/6, (keys+1)/2
	}
	p.add("load clients=%d txns=3 pace=%dms keys=%d seed=%d%s", clients, pace, keys, seed, extra)
	p.add("wait %v", p.span(time.Second, 3*time.Second))
	faults := 4 + p.random.IntN(7)
	// At most one fault loses a disk, so every quorum write survives on another.
	disk := faults
	if levels == "" {
		disk = p.random.IntN(faults)
	}
	for i := range faults {
		if i%3 == 0 {
			p.add("settings n%d", 1+i%p.first)
		}
		if seed%3 == 1 && i%2 == 1 {
			p.add("recreate")
		}
		if search && i%4 == 1 {
			p.add("reindex n%d", 1+i%p.first)
		}
		if seed%4 == 0 && i%3 == 1 {
			p.add("rotate")
		}
		if p.changes && (i == 0 || p.random.IntN(2) == 0) {
			p.change()
		}
		switch {
		case i == disk && p.autoRemove: // a removal gives up a disk
			p.outlastAutoRemove()
		case i == disk:
			p.disk()
		default:
			p.fault()
		}
		if p.random.IntN(4) > 0 { // otherwise the next fault starts simultaneously
			p.add("wait %v", p.span(200*time.Millisecond, 8*time.Second))
		}
	}
	if p.random.IntN(4) == 0 { // long enough for the longest faults to expire
		p.add("wait %v", p.span(30*time.Second, 55*time.Second))
	} else {
		p.add("wait %v", p.span(2*time.Second, 12*time.Second))
	}
	p.add("finish")
	return p.lines
}

type planner struct {
	random     *rand.Rand
	nodes      int      // including those that are started later
	first      int      // nodes that form the first ring
	changes    bool     // the plan includes ring changes
	autoRemove bool     // members that stay dead are removed automatically
	in, out    []string // members and former members, if every change succeeded
	started    int      // number of spare nodes started so far
	lines      []string

	longestFault time.Duration // limits faultDuration; 0 = no limit
}

func (p *planner) add(format string, args ...any) {
	p.lines = append(p.lines, fmt.Sprintf(format, args...))
}

func (p *planner) span(least, most time.Duration) time.Duration {
	return (least + time.Duration(p.random.Int64N(int64(most-least)))).Round(10 * time.Millisecond)
}

func (p *planner) node() string { return "n" + strconv.Itoa(1+p.random.IntN(p.nodes)) }

// levels returns consistency levels, usually the bucket's defaults. None of them may lose an
// acknowledged write, and the quorum guarantees hold whenever r+w>n.
func (p *planner) levels() string {
	return []string{
		" w=all r=one", " w=one dw=one r=all", " w=one dw=one r=one", " dw=all w=all", " dw=one",
		"", "", "", "", "",
	}[p.random.IntN(10)]
}

// twoNodes returns two different nodes.
func (p *planner) twoNodes() string {
	both := p.random.Perm(p.nodes)[:2]
	return fmt.Sprintf("n%d n%d", both[0]+1, both[1]+1)
}

// someNodes usually returns one node, sometimes a majority, and rarely all nodes.
func (p *planner) someNodes() string {
	var count int
	switch p.random.IntN(6) {
	case 0:
		return "all"
	case 1, 2:
		count = 1 + p.random.IntN(p.nodes)
	default:
		count = 1
	}
	var names []string
	for _, i := range p.random.Perm(p.nodes)[:count] {
		names = append(names, "n"+strconv.Itoa(i+1))
	}
	return strings.Join(names, " ")
}

// faultDuration returns the duration of a fault: usually seconds, but sometimes longer than memberlist
// remembers dead nodes by default.
func (p *planner) faultDuration() time.Duration {
	if p.longestFault > 0 {
		return p.span(100*time.Millisecond, p.longestFault)
	}
	switch p.random.IntN(8) {
	case 0:
		if p.random.IntN(5) == 0 { // longer than any timeout
			return p.span(80*time.Second, 120*time.Second)
		}
		return p.span(30*time.Second, 50*time.Second)
	case 1, 2:
		return p.span(100*time.Millisecond, time.Second)
	}
	return p.span(time.Second, 10*time.Second)
}

// disk adds a fault that loses all, part, or the most recent data of one disk. A ring change that
// abandons a dead member counts as such a fault.
func (p *planner) disk() {
	if p.changes && p.random.IntN(3) == 0 {
		p.abandonMember()
		return
	}
	node := "n" + strconv.Itoa(1+p.random.IntN(p.first))
	switch p.random.IntN(8) {
	case 0:
		if p.random.IntN(2) == 0 {
			p.add("joinless %s", node)
		}
		p.add("lose %s for %v", node, p.faultDuration())
	case 1:
		p.add("rot %s", node)
	case 2: // while the node is stopped; the next start detects it
		p.add("drain %s for %v", node, p.span(2*time.Second, 5*time.Second))
		p.add("wait 1s")
		p.add("rot %s %s", node, []string{"table", "journal", "manifest"}[p.random.IntN(3)])
	default: // the others remember a start between the snapshot and the restore
		p.add("snapshot %s", node)
		p.add("%s %s for 1s", []string{"crash", "drain"}[p.random.IntN(2)], node)
		p.add("wait %v", p.span(2*time.Second, 10*time.Second))
		how := []string{"restore", "rollback", "rollback", "rsync"}[p.random.IntN(4)]
		if how != "rollback" || p.random.IntN(2) == 0 {
			p.fault()
		}
		p.add("%s %s for %v", how, node, p.faultDuration())
	}
}

func (p *planner) fault() {
	switch p.random.IntN(25) {
	case 0, 1:
		p.add("crash %s for %v", p.someNodes(), p.faultDuration())
	case 2, 3:
		p.add("power %s for %v", p.someNodes(), p.faultDuration())
	case 4:
		p.add("drain %s for %v", p.node(), p.faultDuration())
	case 5, 6:
		p.add("pause %s for %v", p.node(), p.faultDuration())
	case 7:
		p.add("cut %s for %v", p.twoNodes(), p.faultDuration())
	case 8:
		p.add("oneway %s for %v", p.twoNodes(), p.faultDuration())
	case 9:
		p.add("isolate %s for %v", p.node(), p.faultDuration())
	case 10:
		p.add("mute %s for %v", p.node(), p.faultDuration())
	case 11, 12:
		p.add("split %s for %v", p.groups(), p.faultDuration())
	case 13:
		p.add("flap %s every %v for %v", p.twoNodes(), p.span(500*time.Millisecond, 3*time.Second), p.span(5*time.Second, 20*time.Second))
	case 14:
		p.add("slow %s %v for %v", p.node(), p.span(50*time.Millisecond, 1500*time.Millisecond), p.faultDuration())
	case 15:
		p.add("%s %d%% for %v", []string{"lossy", "double"}[p.random.IntN(2)], 5+p.random.IntN(45), p.faultDuration())
	case 16:
		p.add("reset %s", p.twoNodes())
	case 17, 18:
		if p.random.IntN(2) == 0 {
			p.add("drift %s %+d%% for %v", p.node(), p.random.IntN(41)-20, p.faultDuration())
			return
		}
		ahead := []time.Duration{
			time.Second, time.Minute, time.Hour, 365 * 24 * time.Hour,
		}[p.random.IntN(4)]
		if p.random.IntN(2) == 0 {
			ahead = -ahead
		}
		p.add("clock %s %v for %v", p.node(), ahead, p.faultDuration())
	case 19:
		p.add("%s %s for %v", []string{"full", "eio"}[p.random.IntN(2)], p.node(), p.faultDuration())
	case 20:
		p.add("unreadable %s for %v", p.someNodes(), p.faultDuration())
	case 21, 22:
		p.add("closed %s for %v", p.someNodes(), p.faultDuration())
	case 23:
		names := p.someNodes()
		p.add("joinless %s", names)
		p.add("crash %s for %v", names, p.faultDuration())
	default:
		p.add("storm every %v for %v", p.span(4*time.Second, 8*time.Second), p.span(8*time.Second, 25*time.Second))
	}
}

// groups returns the two or three sides of a network partition.
func (p *planner) groups() string {
	order := p.random.Perm(p.nodes)
	at := 1 + p.random.IntN(p.nodes-1)
	var b strings.Builder
	for i, n := range order {
		if i == at || i == at+2 && p.random.IntN(4) == 0 {
			b.WriteString("/ ")
		}
		fmt.Fprintf(&b, "n%d ", n+1)
	}
	return strings.TrimSpace(b.String())
}

// isFault reports whether a script line injects a fault, and so may be removed when shrinking.
func isFault(line string) bool {
	switch word, _, _ := strings.Cut(line, " "); word {
	case "secret", "cluster", "regions", "failover", "must", "abandon", "load", "wait", "finish":
		return false
	case "deploy", "ledger", "take-over", "audit", "check-nothing-recovered", "mirrors":
		return false
	}
	return true
}

// impatienceOf returns the setting of "load" that makes the clients of some seeds give up requests early.
func impatienceOf(seed uint64) string {
	if slices.Contains([]uint64{2, 3, 4, 5}, seed%7) {
		return " impatient=20"
	}
	return ""
}

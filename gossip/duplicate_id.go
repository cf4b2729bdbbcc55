package gossip

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/ring"
)

// If this node's id appears at two addresses, there are two possible reasons. Usually the second
// address is this node's previous one, which the others have not forgotten yet. But if another
// process responds there, a data directory was copied and both copies are running. They would give
// the same version numbers to different values. So this node sends a challenge to the other address,
// and the process that started last leaves the cluster, unless the other one is known to be its copy.
// Then neither does: the copy may be a clone, or the node after a move.
//
// Usually the peers have refused the second process before that, so this is for two that have both
// been accepted, on the two sides of a network partition.
//
// Anyone can send a message with any address in it. So a response counts only if it echoes the
// random number of the challenge.

// idClaim is a challenge or a response to one, encoded as JSON.
type idClaim struct {
	ID      ring.NodeID `json:"id"`
	Process uint64      `json:"process"`           // in a challenge, the random number; in a response, the process id
	Echo    uint64      `json:"echo,omitempty"`    // in a response, the random number of the challenge
	Uptime  int64       `json:"uptime_ns"`         // of the sender
	CopyID  uint64      `json:"copy_id,omitempty"` // of the sender; see Config
	Addr    string      `json:"addr"`              // of the sender
}

const (
	maxClaim             = 512 // bytes
	maxDisputed          = 16  // addresses that are checked at the same time
	challengesPerAddress = 3   // challenges per address
)

// duplicateDetector challenges the addresses at which another process may be using this node's id.
type duplicateDetector struct {
	*agent
	table  *nodeTable
	failed chan error // see Membership.Failed

	mu             sync.Mutex     // guards the remaining fields
	challengesLeft map[string]int // by address: challenges left to send
	challenge      uint64         // the random number in this node's challenges, new for each dispute
}

// disputeAddress handles gossip that claims this node's id at another address.
func (d *duplicateDetector) disputeAddress(addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.scheduleChallenges(addr)
	d.table.markAddressDisputed()
	d.wakeJoin.Notify()
}

// scheduleChallenges schedules challenges to an address. The caller holds mu.
func (d *duplicateDetector) scheduleChallenges(addr string) {
	if len(d.challengesLeft) == 0 {
		d.challengesLeft = map[string]int{}
		d.challenge = randomID()
	}
	if len(d.challengesLeft) < maxDisputed {
		d.challengesLeft[addr] = challengesPerAddress
	}
}

// handleIDClaim processes a message, and responds if it is a challenge.
func (d *duplicateDetector) handleIDClaim(b []byte) {
	if len(b) > maxClaim {
		return
	}
	var c idClaim
	if err := json.Unmarshal(b, &c); err != nil {
		return
	}
	if CheckAddr(c.Addr) != nil {
		return
	}
	if d.evaluateIDClaim(&c) {
		d.sendIDClaim(c.Addr, d.processID, c.Process)
	}
}

// evaluateIDClaim processes a message, and reports whether it needs a response. If the message proves
// that a process with a better claim has this node's id, it marks this node as failed.
func (d *duplicateDetector) evaluateIDClaim(c *idClaim) (respond bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// A process with two addresses may receive its own message.
	fromSelf := c.Process == d.processID || c.Process == d.challenge
	stopped := d.table.checkRunning() != nil
	if c.ID != d.config.Self || fromSelf || stopped {
		return false
	}

	// A process that has run in isolation must not displace a member. The peers decide about it.
	l := d.layout()
	if l != nil && len(l.Members()) > 1 && !d.config.IsAccepted() {
		return false
	}

	// Without the echo, the message proves nothing: challenge its sender in turn.
	if c.Echo == 0 || c.Echo != d.challenge {
		if _, scheduled := d.challengesLeft[c.Addr]; !scheduled {
			d.scheduleChallenges(c.Addr)
		}
		d.wakeJoin.Notify()
		return c.Echo == 0 // responses to late responses would never end
	}

	uptime := time.Since(d.table.currentView().openedAt).Nanoseconds()
	startedFirst := uptime > c.Uptime || uptime == c.Uptime && d.processID > c.Process
	isOriginal := d.config.CopyID < c.CopyID
	if startedFirst || isOriginal {
		if d.markFirstOccurrence("duplicate " + c.Addr) {
			d.log.Error("another process runs with this node's id, because its data directory was copied: unless one of the two exits, stop the one that is outdated or a test", "addr", c.Addr)
		}
		return false
	}

	d.stop("another process with this node's ID is running at " + c.Addr)
	return false
}

// ErrDuplicate means that another running process has this node's id.
var ErrDuplicate = errors.New("the data directory was copied")

// StopAsDuplicate makes this node give way to another process with its id; see Failed. evidence
// is for the message. It may be called before Open.
func (m *Membership) StopAsDuplicate(evidence string) { m.duplicates.stop(evidence) }

func (d *duplicateDetector) stop(evidence string) {
	err := fmt.Errorf("%w: %s", ErrDuplicate, evidence)
	if !d.table.markDuplicate(err) {
		return
	}
	d.log.Error("duplicate node id: this node is leaving the cluster", "error", err)
	d.failed <- err
	d.wakeJoin.Notify()
}

// sendIDChallenges sends the challenges that are due. If this node turned out to be a duplicate, it
// stops gossiping. It does not announce that it leaves, because that would affect the other
// process.
func (d *duplicateDetector) sendIDChallenges() error {
	d.mu.Lock()
	duplicate := d.table.isDuplicate()
	challenge := d.challenge
	addrs := slices.Collect(maps.Keys(d.challengesLeft))
	for _, addr := range addrs {
		d.challengesLeft[addr]--
		if d.challengesLeft[addr] == 0 {
			delete(d.challengesLeft, addr)
		}
	}
	d.mu.Unlock()

	if duplicate {
		return d.stopMemberlist()
	}
	for _, addr := range addrs {
		d.sendIDClaim(addr, challenge, 0)
	}
	return nil
}

// sendIDClaim sends a challenge (echo is 0) or a response.
func (d *duplicateDetector) sendIDClaim(addr string, process, echo uint64) {
	list := d.list.Load()
	if list == nil { // not open yet; the challenge will be repeated
		return
	}
	c := idClaim{
		ID:      d.config.Self,
		Process: process,
		Echo:    echo,
		CopyID:  d.config.CopyID,
		Uptime:  time.Since(d.table.currentView().openedAt).Nanoseconds(),
		Addr:    d.table.ownAddress(),
	}

	b, _ := json.Marshal(c) // strings and integers cannot fail
	if err := list.SendToAddress(memberlist.Address{Addr: addr}, b); err != nil {
		d.log.Debug("cannot check an address for a duplicate node id", "addr", addr, "error", err)
	}
}

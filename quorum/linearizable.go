package quorum

import (
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
)

// Linearizable is the part of a Coordinator that only linearizable buckets need. It finds leaders, sends
// prepares, queues requests for locked keys, and rewrites registers in the background. Client operations
// reach it through the Coordinator. All methods are safe for concurrent use.
type Linearizable struct {
	c *Coordinator

	// Who leads each replica group. See ballots.go and leader.go.
	ballots  ballots
	suspects suspectedNodes

	// Requests that wait for locked keys. See lock_wait.go and lease.go.
	lockQueues    *lockQueues
	lockClock     lockClock
	heldLeases    heldLeases
	grantedLeases grantedLeases

	// accepts orders the writes of each key in buckets with history. See write_in_order.go.
	accepts keyLocks

	// lastBusyKeyWarning is when a busy key was last logged, in Unix nanoseconds.
	lastBusyKeyWarning atomic.Int64

	// Registers that await background work. See repropose.go and expiry.go.
	reproposals reproposalQueue
	expired     expiredKeys
}

func newLinearizable(c *Coordinator) *Linearizable {
	return &Linearizable{
		c:             c,
		lockQueues:    newLockQueues(c.config.Memory.Coordinator),
		lockClock:     lockClock{value: min(version.Nanos(c.config.Now()), request.MaxTimestamp), setAt: time.Now()},
		heldLeases:    heldLeases{byID: map[leaseID]*Lease{}},
		grantedLeases: grantedLeases{byID: map[leaseID]*grantedLease{}},
		expired:       expiredKeys{keys: map[ring.Key]bool{}},
	}
}

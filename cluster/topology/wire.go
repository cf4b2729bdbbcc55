package topology

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

// progressReport is the progress of one node.
type progressReport struct {
	Ring           uint64         `json:"ring"` // version of its layout
	Revision       uint64         `json:"revision"`
	Epoch          ring.Epoch     `json:"epoch"`
	SinceS         float64        `json:"since_s"` // for how many seconds it has had that version
	Progress       Progress       `json:"progress"`
	TransferStatus TransferStatus `json:"fill"`
	Refused        string         `json:"refused"`    // why it does not add nodes that want to join
	FreeSpace      int64          `json:"free_space"` // see Data.FreeSpace
	DiskSize       int64          `json:"disk_size"`  // see Data.DiskSize

	// WasInRing is its Membership.WasInRing.
	WasInRing bool `json:"was_in_ring,omitempty"`
	// OutOfService is its Config.OutOfService.
	OutOfService bool `json:"out_of_service,omitempty"`
	// FencedBy is its Membership.FencedBy.
	FencedBy ring.Epoch `json:"fenced_by,omitempty"`

	// AutoRemoveS is its Config.AutoRemove in seconds; negative if that is turned off.
	AutoRemoveS float64 `json:"auto_remove_s"`
	// AbsentS holds for how many seconds it has seen each dead member dead: see trackDeadTimes.
	AbsentS map[ring.NodeID]float64 `json:"absent_s,omitempty"`

	// FailoverSurvivors lists the surviving regions of a forced failover that the node's acceptor has
	// accepted without learning the outcome.
	FailoverSurvivors []string `json:"failover_keeps,omitempty"`
	// FailoverChange describes that failover: see describeLayout.
	FailoverChange string `json:"failover_change,omitempty"`
	// FailoverHash is the hash of that failover's first layout, which differs between attempts.
	FailoverHash uint64 `json:"failover_hash,omitempty"`
}

// progressRequest asks for a report, and passes on what the sender knows.
type progressRequest struct {
	Epoch    ring.Epoch `json:"epoch"`
	AllAcked uint64     `json:"all_acked"` // the newest Joint version that all nodes have acknowledged
}

// bucketKeysRequest asks whether a node has ever held a key of a bucket.
type bucketKeysRequest struct {
	Revision uint64 `json:"revision"` // the node responds once it has this revision of the layout
	Bucket   string `json:"bucket"`   // "" only waits for the revision
}

// stopRisksRequest asks what would be at risk if a node stopped: see Data.StopRisks.
type stopRisksRequest struct {
	Node ring.NodeID `json:"node"`
}

type stopRisksResponse struct {
	Risks       []string         `json:"risks"`
	Impairments []api.Impairment `json:"impairments,omitempty"` // see Config.Impairments
}

// knownRevisions is what a voter reports to a node that is recovering its vote.
type knownRevisions struct {
	// Revision is that of its layout.
	Revision uint64 `json:"revision"`
	// MayHaveLostVotes is set if it may have forgotten revisions and votes, or abstains from the next
	// revision.
	MayHaveLostVotes bool `json:"may_have_lost_votes"`
	// Pending is the revision for which it has accepted a value without learning the outcome, or 0.
	Pending uint64 `json:"pending"`
}

// Limits on values from other nodes.
const (
	maxRisks         = 100            // stop risks per node
	maxRiskBytes     = 1000           // bytes
	maxErrorBytes    = 1000           // bytes
	maxAgeSeconds    = 1e9            // seconds
	maxReceivedBytes = int64(1) << 52 // bytes that a node has received
	maxGroupSize     = int64(1) << 40 // objects or bytes of a group, so that sums over all groups and moves cannot overflow
)

// appendSizes encodes group sizes as four unsigned varints per replica group: partition, n, objects,
// bytes. It skips invalid groups.
func appendSizes(b []byte, sizes []GroupSize) []byte {
	for _, size := range sizes {
		g := size.ReplicaGroup
		if g.Partition < 0 || g.N < 1 {
			continue
		}
		b = binary.AppendUvarint(b, uint64(g.Partition))
		b = binary.AppendUvarint(b, uint64(g.N))
		b = binary.AppendUvarint(b, uint64(max(size.Objects, 0)))
		b = binary.AppendUvarint(b, uint64(max(size.Bytes, 0)))
	}
	return b
}

// readSizes decodes group sizes. It rejects unknown or repeated groups, and limits the amounts so
// that their sum cannot overflow.
func readSizes(b []byte, partitions int) ([]GroupSize, error) {
	var out []GroupSize
	seen := map[ring.ReplicaGroup]bool{}
	r := wire.NewReader(b, errGroups)
	for len(r.Rest()) > 0 {
		var g ring.ReplicaGroup
		g.Partition = r.UvarintUpTo(partitions - 1)
		g.N = r.UvarintUpTo(ring.MaxReplicas)
		if g.N < 1 || seen[g] {
			r.Fail("no replicas, or a duplicate group")
		}
		seen[g] = true
		objects := r.UvarintUpTo(math.MaxInt64)
		size := r.UvarintUpTo(math.MaxInt64)
		out = append(out, GroupSize{
			ReplicaGroup: g,
			Objects:      min(int64(objects), maxGroupSize),
			Bytes:        min(int64(size), maxGroupSize),
		})
	}
	return out, r.Finish()
}

var errGroups = errors.New("malformed list of replica groups")

// newRecoveringGroups converts a list of groups to one mask per partition. It skips invalid groups.
func newRecoveringGroups(groups []ring.ReplicaGroup, partitions int) recoveringGroups {
	out := make(recoveringGroups, partitions)
	for _, g := range groups {
		validPartition := g.Partition >= 0 && g.Partition < partitions
		if validPartition && g.N >= 1 && g.N <= ring.MaxReplicas {
			out[g.Partition] |= 1 << g.N
		}
	}
	return out
}

// appendRecovering encodes recovering groups. They start with the version of the ring. Then each run of
// partitions with the same mask has its length and the mask, a byte in which bit n stands for replica count
// n. Version and length are unsigned varints.
func appendRecovering(b []byte, version uint64, groups recoveringGroups) []byte {
	b = binary.AppendUvarint(b, version)
	for len(groups) > 0 {
		mask := groups[0]
		run := 1
		for run < len(groups) && groups[run] == mask {
			run++
		}
		b = binary.AppendUvarint(b, uint64(run))
		b = append(b, mask)
		groups = groups[run:]
	}
	return b
}

// readRecovering decodes recovering groups. It rejects responses from an older ring: a node may stop
// trusting its data when it learns of the next one.
func readRecovering(b []byte, l *ring.Layout) (recoveringGroups, error) {
	r := wire.NewReader(b, errGroups)
	version := r.Uvarint()
	if version < l.Version() {
		r.Fail(fmt.Sprintf("it is for ring %d, but this node has ring %d", version, l.Version()))
	}

	out := make(recoveringGroups, 0, l.Partitions())
	for len(r.Rest()) > 0 {
		run := r.UvarintUpTo(l.Partitions() - len(out))
		mask := r.Byte()
		repeatsMask := len(out) > 0 && out[len(out)-1] == mask
		if run == 0 || mask&1 != 0 || repeatsMask {
			r.Fail("invalid run of partitions")
		}
		out = append(out, bytes.Repeat([]byte{mask}, run)...)
	}
	if len(out) < l.Partitions() {
		r.Fail("too few partitions")
	}
	return out, r.Finish()
}

// clamp limits the values that another node has reported to sane ranges.
func (rep *progressReport) clamp() {
	f := &rep.TransferStatus
	f.Groups = max(f.Groups, 0)
	f.Left = max(f.Left, 0)
	f.Leftovers = max(f.Leftovers, 0)
	f.Bytes = min(max(f.Bytes, 0), maxReceivedBytes)
	f.Resumed = min(max(f.Resumed, 0), maxReceivedBytes)
	f.Kept = max(f.Kept, 0)
	validRate := f.Rate >= 0 && f.Rate < 1e15 // false for NaN
	if !validRate {
		f.Rate = 0
	}
	f.Error = humanize.Truncate(f.Error, maxErrorBytes)

	rep.Refused = humanize.Truncate(rep.Refused, maxErrorBytes)
	rep.AutoRemoveS = min(rep.AutoRemoveS, maxAgeSeconds)
	rep.SinceS = min(max(rep.SinceS, 0), maxAgeSeconds)
	rep.FailoverSurvivors = rep.FailoverSurvivors[:min(len(rep.FailoverSurvivors), ring.MaxRegions)]
	rep.FailoverChange = humanize.Truncate(rep.FailoverChange, maxErrorBytes)
}

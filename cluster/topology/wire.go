package topology

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

// wireVersion is the first byte of every message. A request continues with a kind and a body, and a
// response with a body. Most bodies are JSON, but Paxos messages are passed through, and large lists
// are binary:
//
//   - Group sizes are four unsigned varints per replica group: partition, n, objects, bytes.
//   - Recovering groups start with the version of the ring. Then each run of partitions with the same
//     mask has its length and the mask, a byte in which bit n stands for replica count n. Version and
//     length are unsigned varints.
const wireVersion = 1

// The kinds of requests, with the types of their bodies and responses.
const (
	kindPaxos         byte = iota + 1 // a message of package paxos
	kindSizes                         // no body; group sizes
	kindProgress                      // progressRequest; report
	kindStopRisks                     // stopRisksRequest; stopRisksResponse
	kindRevisions                     // empty object; knownRevisions
	kindRecovering                    // no body; recovering groups
	kindHeld                          // bucketKeysRequest; true or false
	kindBuckets                       // empty object; api.BucketSize by bucket name
	kindRemovalNotice                 // removalNotice; empty object
	kindChosen                        // revisionID; chosenHash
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
	Risks []string `json:"risks"`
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

// Handle serves a request from another node's Manager.
func (m *Manager) Handle(ctx context.Context, from ring.NodeID, payload []byte) ([]byte, error) {
	if len(payload) < 2 || payload[0] != wireVersion {
		return nil, errors.New("topology request in an unsupported format")
	}
	kind := payload[1]
	body := payload[2:]
	switch kind {
	case kindPaxos:
		b, err := m.paxosAgent.Handle(ctx, string(from), body)
		return append([]byte{wireVersion}, b...), err
	case kindSizes:
		sizes, err := m.config.Data.EstimateGroupSizes(ctx)
		if err != nil {
			return nil, fmt.Errorf("estimate the sizes of replica groups: %w", err)
		}
		return appendSizes([]byte{wireVersion}, sizes), nil
	case kindProgress:
		return serveJSON(body, func(req progressRequest) (progressReport, error) {
			if req.Epoch == m.epoch() {
				m.allAcked.Store(max(m.allAcked.Load(), req.AllAcked))
			}
			return m.ownReport(), nil
		})
	case kindStopRisks:
		return serveJSON(body, func(req stopRisksRequest) (stopRisksResponse, error) {
			return stopRisksResponse{m.config.Data.StopRisks(req.Node)}, nil
		})
	case kindRevisions:
		return serveJSON(body, func(struct{}) (knownRevisions, error) { return m.votes.knownRevisions(), nil })
	case kindHeld:
		return serveJSON(body, func(req bucketKeysRequest) (bool, error) { return m.serveEverStoredBucket(ctx, req) })
	case kindChosen:
		return serveJSON(body, func(id revisionID) (chosenHash, error) { return m.history.lookUp(id), nil })
	case kindBuckets:
		return serveJSON(body, func(struct{}) (map[string]api.BucketSize, error) {
			return m.config.Data.BucketSizes(ctx)
		})
	case kindRemovalNotice:
		return serveJSON(body, func(notice removalNotice) (struct{}, error) {
			m.remover.recordRemovalNotice(notice)
			return struct{}{}, nil
		})
	case kindRecovering:
		l := m.config.Membership.Layout()
		if l == nil { // then this node does not know what it should hold
			return nil, errors.New("this node has no ring yet")
		}
		groups := newRecoveringGroups(m.config.Data.RecoveringGroups(), l.Partitions())
		return appendRecovering([]byte{wireVersion}, l.Version(), groups), nil
	}
	return nil, fmt.Errorf("topology request of unknown kind %d", kind)
}

// serveJSON decodes a JSON request, passes it to handle, and encodes the response.
func serveJSON[Request, Response any](body []byte, handle func(Request) (Response, error)) ([]byte, error) {
	var req Request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, errors.New("malformed topology request")
	}
	resp, err := handle(req)
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(resp)
	return append([]byte{wireVersion}, b...), err
}

// call sends a request and returns the body of the response.
func (m *Manager) call(ctx context.Context, to ring.NodeID, kind byte, body []byte) ([]byte, error) {
	b, err := m.config.Peers.Call(ctx, to, append([]byte{wireVersion, kind}, body...))
	if err != nil {
		return nil, err
	}
	if len(b) < 1 || b[0] != wireVersion {
		return nil, errors.New("topology response in an unsupported format")
	}
	return b[1:], nil
}

// callJSON sends a request with a JSON body, and decodes the JSON response into response.
func (m *Manager) callJSON(ctx context.Context, to ring.NodeID, kind byte, request, response any, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err := m.call(ctx, to, kind, body)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, response)
}

// paxosPeers sends the messages of the Paxos agent.
type paxosPeers struct{ m *Manager }

func (p paxosPeers) Call(ctx context.Context, to string, payload []byte) ([]byte, error) {
	return p.m.call(ctx, ring.NodeID(to), kindPaxos, payload)
}

// appendSizes encodes group sizes. It skips invalid groups.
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
		g.N = r.UvarintUpTo(maxReplicas)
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
		if validPartition && g.N >= 1 && g.N <= maxReplicas {
			out[g.Partition] |= 1 << g.N
		}
	}
	return out
}

// appendRecovering encodes recovering groups with run-length encoding: see wireVersion.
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
	f.Kept = max(f.Kept, 0)
	validRate := f.Rate >= 0 && f.Rate < 1e15 // false for NaN
	if !validRate {
		f.Rate = 0
	}
	f.Error = truncate(f.Error, maxErrorBytes)

	rep.Refused = truncate(rep.Refused, maxErrorBytes)
	rep.AutoRemoveS = min(rep.AutoRemoveS, maxAgeSeconds)
	rep.SinceS = min(max(rep.SinceS, 0), maxAgeSeconds)
	rep.FailoverSurvivors = rep.FailoverSurvivors[:min(len(rep.FailoverSurvivors), ring.MaxRegions)]
	rep.FailoverChange = truncate(rep.FailoverChange, maxErrorBytes)
}

// queryInParallel calls ask for all nodes in parallel, and returns the successful responses.
func queryInParallel[T any](ids []ring.NodeID, ask func(ring.NodeID) (T, error)) map[ring.NodeID]T {
	responses := map[ring.NodeID]T{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			resp, err := ask(id)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			responses[id] = resp
		})
	}
	wg.Wait()
	return responses
}

package quorum

import (
	"bytes"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	key := ring.NewKey("bucket", "name")
	object, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 2, ContentType: "t", Value: []byte("v")})
	context := object.Context()
	value := request.Value{ContentType: "t", Bytes: []byte("v"), TTL: time.Hour}
	put := forwardedWrite{key: key, value: value, maxRole: roleLastResort, deposedBallot: 7, options: WriteOptions{
		W: request.All, DW: request.None, Sloppy: Yes, Context: &context, FullReceipt: true, region: "eu",
		StartBy: time.Unix(0, 3), ID: register.DecodeID(bytes.Repeat([]byte{7}, register.IDLen)),
	}}
	empty := []byte{}
	restore := &request.Restore{Revision: 4, Older: []vclock.Sibling{{Expiry: 5, ContentType: "u", Value: []byte("w")}}}

	replicas := []api.ReplicaReceipt{
		{Replica: api.Replica{Node: "n1", Region: "eu", Zone: "z", Role: "owner", OK: true, MS: 1000}},
		{Replica: api.Replica{Node: "n2", Role: "fallback", Error: "gone"}, Durable: true},
	}
	done := forwardResponse{kind: forwardDone, result: WriteResult{
		Replayed: true, Dot: vclock.Dot{Actor: 3, Counter: 9}, Expiry: 99, Context: context, Object: object,
		Receipt: api.Receipt{N: 5, Required: 3, Acked: 4, Durable: 2, Fallbacks: 1, Ring: 7, Coordinator: "n1", Region: "eu", Replicas: replicas},
	}}
	failure := &request.Error{
		Code: api.CodeTooManySiblings, Detail: "why", Outcome: api.NotApplied, N: 5, Required: 3, Acked: 2, Durable: 1,
		Context: &context, RetryAfter: time.Second, Replicas: replicas,
	}
	proposal := &openProposal{object: []byte("o"), votes: 1, isChange: true}
	declined := forwardResponse{kind: forwardDeclined, failure: &request.Error{}, leader: register.Promise{Ballot: 1, Nonce: 2, Leader: "n"}}

	golden.Check(t,
		golden.Wire("put", put),
		golden.Wire("patch", forwardedWrite{
			key:     key,
			value:   request.Value{Patch: true, ContentType: "application/json", Bytes: []byte("{}"), TTL: -1},
			options: WriteOptions{W: request.LocalQuorum, DW: request.EachQuorum, Sloppy: No, ReturnValue: true},
		}),
		golden.Wire("delete", forwardedWrite{key: key, value: request.Value{Delete: true, Bytes: empty}, options: WriteOptions{W: request.Quorum, DW: 1}}),
		golden.Wire("barrier", forwardedWrite{key: key, value: request.Value{Bytes: empty}, options: WriteOptions{register: registerOptions{barrier: true}}}),
		golden.Wire("release", forwardedWrite{key: key, value: request.Value{Bytes: empty}, options: WriteOptions{
			user: "u", register: registerOptions{barrier: true, finishesTxn: true, step: &register.Step{Lock: register.Lock{Txn: register.TxnID{N: 3, Slot: "s", Revision: 1}}, Release: true}},
		}}),
		golden.Wire("lock", forwardedWrite{key: key, value: request.Value{Bytes: empty}, maxWait: 3, options: WriteOptions{
			register: registerOptions{barrier: true, leaseID: 1, maxLockedSize: 2, step: &register.Step{Lock: register.Lock{Txn: register.TxnID{N: 3, Slot: "s", Revision: 1}}}},
		}}),
		golden.Wire("lease update", leaseUpdate{renewed: []leaseID{1}, ended: []leaseID{3}}),
		golden.Wire("lease status", leaseStatus{queued: []leaseID{1}, revoked: []leaseID{3}}),
		golden.Wire("restore", forwardedWrite{
			key:     key,
			value:   request.Value{ContentType: "t", Bytes: []byte("v"), Expiry: 6, Restore: restore},
			options: WriteOptions{EmptyContext: true},
		}),
		golden.Wire("batch", forwardedBatch{writes: []forwardedWrite{put}}),
		golden.Wire("done", done),
		golden.Wire("put with a vote", forwardedWrite{key: key, value: value, options: WriteOptions{
			register: registerOptions{offer: &voteOffer{time: 7, promise: declined.leader, counter: 3}},
		}}),
		golden.Constant("kind before a proposal", proposalFollows),
		golden.Wire("done with a proposal", forwardResponse{kind: forwardDone, result: done.result, proposal: proposal}),
		golden.Wire("failed with a proposal", forwardResponse{kind: forwardFailed, failure: failure, proposal: proposal}),
		golden.Wire("failed", forwardResponse{kind: forwardFailed, failure: failure}),
		golden.Wire("unable", forwardResponse{kind: forwardUnable, failure: &request.Error{}}),
		golden.Wire("declined", declined),
		golden.Wire("batch response", forwardedBatchResponse{responses: []forwardResponse{declined}}),
		golden.Wire("cursor", cursor{bucketDigest: 1, scopeDigest: 2, Position: replica.Position{Partition: 3, Name: "k"}}),
	)
}

package gossip

import (
	"errors"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/ring"
)

// delegate implements memberlist's callbacks. memberlist holds its own lock during most of them, so
// they must not block or call memberlist.
type delegate Membership

// Reasons for which NotifyAlive rejects a node.
var (
	errOtherRing = errors.New("it belongs to another ring with the same cluster name")
	errExcluded  = errors.New("a forced failover has excluded it")
	errNotAnID   = errors.New("its name is not a node id")
	errStarting  = errors.New("it is an earlier process of this node, which is still starting")
)

// NodeMeta returns this node's encoded metadata, with random padding.
func (d *delegate) NodeMeta(int) []byte {
	own := d.table.ownMeta()
	return own.appendEncoded(nil, d.randomInt(maxPad+1))
}

// NotifyMsg handles a user message, which is a layoutStamp, an echo or an idClaim. memberlist reuses b.
func (d *delegate) NotifyMsg(b []byte) {
	if isStamp(b) {
		d.stamps.receiveStamp(b)
		return
	}
	if isEcho(b) {
		d.udp.receiveEcho(b)
		return
	}
	d.duplicates.handleIDClaim(b)
}

// GetBroadcasts adds this node's stamp to a gossip message, if it has just adopted a layout.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	stamp := d.stamps.nextGossipStamp(limit - overhead)
	if stamp == nil {
		return nil
	}
	return [][]byte{stamp}
}

// LocalState adds this node's stamp to a full state sync. In a join, which may reach a node of
// another ring, the summary of this ring follows.
func (d *delegate) LocalState(join bool) []byte {
	stamp := d.stamps.ownStamp(stampNotice)
	if stamp == nil || !join {
		return stamp
	}
	return append(stamp, d.table.encodedRingSummary()...)
}

// MergeRemoteState receives the other node's LocalState at the end of a full state sync.
func (d *delegate) MergeRemoteState(b []byte, join bool) {
	d.stamps.receiveStamp(b)
	if join && len(b) > stampSize {
		d.conflicts.receiveRingSummary(b[stampSize:])
	}
}

// NotifyAlive filters every message that says a node is alive. It rejects nodes with invalid
// metadata, nodes that a forced failover has excluded, and nodes of another ring.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == string(d.config.Self) {
		return d.admitOwnID(n)
	}
	id := ring.NodeID(n.Name)
	if !id.Valid() {
		return errNotAnID
	}
	announced, err := decodeMeta(n.Meta)
	if err != nil {
		d.logUndecodableMeta(n, err)
		return err
	}

	return d.table.admitNode(n, &announced)
}

// admitOwnID rejects other processes with this node's id until memberlist has started. memberlist listens before
// it registers its own node. If it refutes such a process meanwhile, the registration can be ignored as outdated.
func (d *delegate) admitOwnID(n *memberlist.Node) error {
	if d.list.Load() != nil {
		return nil
	}
	if announced, err := decodeMeta(n.Meta); err == nil && announced.Process != d.processID {
		return errStarting
	}
	return nil
}

// logUndecodableMeta logs, once for each node, why its metadata cannot be decoded.
func (d *delegate) logUndecodableMeta(n *memberlist.Node, err error) {
	if !d.markFirstOccurrence("malformed " + n.Name) {
		return
	}
	if errors.Is(err, errMetaFormat) {
		d.log.Error("refused a node that runs an incompatible release: run the same release on all nodes",
			"node", ring.NodeID(n.Name), "addr", n.Address(), "error", err)
		return
	}
	d.log.Warn("ignoring a node with malformed gossip metadata", "node", ring.NodeID(n.Name), "addr", n.Address(), "error", err)
}

// NotifyJoin handles a node that appeared or came back.
func (d *delegate) NotifyJoin(n *memberlist.Node) { d.table.updateNodeEntry(n, true) }

// NotifyUpdate handles a node's new metadata.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.table.updateNodeEntry(n, true) }

// NotifyLeave handles a node that left or died.
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.table.updateNodeEntry(n, false) }

// NotifyConflict handles an id that is claimed at two addresses.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	if existing.Name == string(d.config.Self) {
		d.duplicates.disputeAddress(other.Address())
		return
	}
	if d.markFirstOccurrence("address " + existing.Name + other.Address()) {
		d.log.Info("a node has a new address; the old one is used until it is declared dead",
			"node", ring.NodeID(existing.Name), "old", existing.Address(), "new", other.Address())
	}
}

// AckPayload records that another node has probed this one, and adds this node's stamp to the ack.
func (d *delegate) AckPayload() []byte {
	d.contacts.recordContact()
	return d.stamps.ownStamp(stampNotice)
}

// NotifyPingComplete records that a node has acknowledged this node's own probe, and its stamp.
func (d *delegate) NotifyPingComplete(n *memberlist.Node, roundTrip time.Duration, payload []byte) {
	d.contacts.recordContact()
	d.table.recordAck(ring.NodeID(n.Name), roundTrip)
	d.udp.recordResponse(ring.NodeID(n.Name))
	d.stamps.receiveStamp(payload)
}

package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/ring"
)

// nodeMeta is the metadata that each node gossips about itself, in at most 512 bytes. Other nodes
// store part of it on disk as JSON. The encoding uses big-endian integers:
//
//	format 1 byte · flags 1 · weight 2 · partitions 4 · layout version 8 · layout hash 8 ·
//	  settings 8 · hash of the visible founders 8 · process 8 · epoch 8 ·
//	  hash of the named founders 8 · superseding ring 8 · protocol 1 ·
//	name, region, zone, HTTP address, peer address, version, cluster identity, each with a 1-byte length ·
//	padding and the fingerprints of the cluster secret, likewise · security settings 1
//
// A change of the settings alone is not announced here, so the layout hash and the settings version may
// be those of an earlier revision; see layoutStamp.
//
// The padding gives messages different lengths. memberlist's queue (v0.7.0) loses one of two
// messages of equal length if their sequence numbers are equal too, which happens when a few nodes
// change at the same time.
//
// A later release may append fields, which this one skips. The format number changes only if two
// releases must not form a cluster: a node ignores every node with another format.
type nodeMeta struct {
	Flags           uint8  `json:"-"`
	Weight          uint16 `json:"weight"`
	Partitions      uint32 `json:"-"`
	LayoutVersion   uint64 `json:"-"` // 0 if the node has no ring yet
	LayoutHash      uint64 `json:"-"`
	SettingsVersion uint64 `json:"-"`               // version of the settings in the layout
	Epoch           uint64 `json:"epoch,omitempty"` // of the layout

	FoundersHash uint64 `json:"-"` // of Config.Founders
	SupersededBy uint64 `json:"-"` // see nodeTable.supersededBy

	// NewNodesHash is a hash of the ids of all founders without a ring that this node sees, itself
	// included. It is 0 if the node cannot form a ring.
	NewNodesHash uint64 `json:"-"`

	Process   uint64 `json:"-"` // random, new at each start
	Name      string `json:"name"`
	Region    string `json:"region,omitempty"`
	Zone      string `json:"zone,omitempty"`
	HTTPAddr  string `json:"http"`
	PeerAddr  string `json:"peer"`
	Version   string `json:"version,omitempty"`  // of the build
	ClusterID string `json:"ring,omitempty"`     // of its ring; "" if it has none yet
	Protocol  uint8  `json:"protocol,omitempty"` // newest replica protocol version of the node

	// Secret holds the fingerprints of the lines of the cluster secret that the node accepts, 4 bytes
	// each. The node uses the first. It is "" if the node has no secret.
	Secret string `json:"-"`

	Security uint8 `json:"-"` // see Config.Security
}

const (
	metaFormat    = 2
	metaFixedSize = 1 + 1 + 2 + 4 + 8*8 + 1 // bytes before the first text
)

// Flags of meta.
const (
	flagDraining     = 1 << iota // shutting down
	flagAccepted                 // has no ring, and has accepted a proposal to form one
	flagWantsToJoin              // asks to become a member
	flagHasData                  // a member of its ring has held a key at some time
	flagOutOfService             // see Membership.OutOfService
	flagDiskFailed               // see Node.DiskFailed
	flagDiskSuspect              // see Node.DiskSuspect
)

var (
	errMeta       = errors.New("malformed node metadata")
	errMetaFormat = errors.New("incompatible gossip format")
)

// revision returns the revision of the layout.
func (m *nodeMeta) revision() uint64 { return m.LayoutVersion + m.SettingsVersion }

func (m *nodeMeta) hasNoRing() bool           { return m.LayoutVersion == 0 }
func (m *nodeMeta) isDraining() bool          { return m.Flags&flagDraining != 0 }
func (m *nodeMeta) hasAcceptedProposal() bool { return m.Flags&flagAccepted != 0 }
func (m *nodeMeta) wantsToJoin() bool         { return m.Flags&flagWantsToJoin != 0 }
func (m *nodeMeta) hasData() bool             { return m.Flags&flagHasData != 0 }
func (m *nodeMeta) isOutOfService() bool      { return m.Flags&flagOutOfService != 0 }
func (m *nodeMeta) hasFailedDisk() bool       { return m.Flags&flagDiskFailed != 0 }
func (m *nodeMeta) hasSuspectDisk() bool      { return m.Flags&flagDiskSuspect != 0 }

func (m *nodeMeta) setFlag(flag uint8, on bool) {
	m.Flags &^= flag
	if on {
		m.Flags |= flag
	}
}

// stringFields returns the string fields in the order of their encoding.
func (m *nodeMeta) stringFields() [7]*string {
	return [7]*string{&m.Name, &m.Region, &m.Zone, &m.HTTPAddr, &m.PeerAddr, &m.Version, &m.ClusterID}
}

// maxPad is the most padding in bytes.
const maxPad = 15

// appendEncoded appends the encoding of m to b, with pad bytes of padding, at most maxPad. Each
// text must be at most 255 bytes long.
func (m *nodeMeta) appendEncoded(b []byte, pad int) []byte {
	b = append(b, metaFormat, m.Flags)
	b = binary.BigEndian.AppendUint16(b, m.Weight)
	b = binary.BigEndian.AppendUint32(b, m.Partitions)
	for _, v := range []uint64{m.LayoutVersion, m.LayoutHash, m.SettingsVersion, m.NewNodesHash, m.Process, m.Epoch, m.FoundersHash, m.SupersededBy} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = append(b, m.Protocol)
	for _, s := range m.stringFields() {
		b = append(b, byte(len(*s)))
		b = append(b, *s...)
	}
	b = append(b, byte(pad))
	b = append(b, make([]byte, pad)...)
	b = append(b, byte(len(m.Secret)))
	b = append(b, m.Secret...)
	return append(b, m.Security)
}

// decodeMeta decodes a node's metadata, and skips fields that later releases append. It does not
// retain b.
func decodeMeta(b []byte) (nodeMeta, error) {
	if len(b) > 0 && b[0] != metaFormat {
		return nodeMeta{}, fmt.Errorf("%w %d, this build reads %d", errMetaFormat, b[0], metaFormat)
	}
	if len(b) < metaFixedSize {
		return nodeMeta{}, fmt.Errorf("%w: %d bytes", errMeta, len(b))
	}

	var m nodeMeta
	m.Flags = b[1]
	m.Weight = binary.BigEndian.Uint16(b[2:])
	m.Partitions = binary.BigEndian.Uint32(b[4:])
	for i, v := range []*uint64{&m.LayoutVersion, &m.LayoutHash, &m.SettingsVersion, &m.NewNodesHash, &m.Process, &m.Epoch, &m.FoundersHash, &m.SupersededBy} {
		*v = binary.BigEndian.Uint64(b[8+8*i:])
	}
	m.Protocol = b[metaFixedSize-1]

	rest := b[metaFixedSize:]
	texts := m.stringFields()
	pad := ""
	fields := append(texts[:], &pad, &m.Secret)
	for _, s := range fields {
		if len(rest) == 0 || len(rest)-1 < int(rest[0]) {
			return nodeMeta{}, fmt.Errorf("%w: truncated", errMeta)
		}
		end := 1 + int(rest[0]) // computed as int, because 1+255 overflows a byte
		*s = string(rest[1:end])
		rest = rest[end:]
		if s != &m.Secret && !utf8.ValidString(*s) {
			return nodeMeta{}, fmt.Errorf("%w: not UTF-8", errMeta)
		}
	}
	if len(rest) == 0 {
		return nodeMeta{}, fmt.Errorf("%w: truncated", errMeta)
	}
	m.Security = rest[0]

	if err := m.validate(); err != nil {
		return nodeMeta{}, err
	}
	return m, nil
}

// validate checks the values of decoded metadata.
func (m *nodeMeta) validate() error {
	longest := max(len(m.Name), len(m.Zone), len(m.Region), len(m.ClusterID))
	switch {
	case m.Name == "" || longest > ring.MaxName:
		return fmt.Errorf("%w: name, region, zone or cluster identity", errMeta)
	case m.Weight < 1 || m.Weight > ring.MaxWeight:
		return fmt.Errorf("%w: weight %d", errMeta, m.Weight)
	case (m.LayoutVersion == 0) != (m.ClusterID == ""):
		return fmt.Errorf("%w: layout %d of cluster %q", errMeta, m.LayoutVersion, m.ClusterID)
	case len(m.Secret)%fingerprintSize != 0:
		return fmt.Errorf("%w: cluster secret", errMeta)
	case CheckAddr(m.HTTPAddr) != nil || CheckAddr(m.PeerAddr) != nil:
		return fmt.Errorf("%w: addresses %q, %q", errMeta, m.HTTPAddr, m.PeerAddr)
	}
	return nil
}

// SetDraining announces that this node is shutting down.
func (m *Membership) SetDraining() {
	m.table.updateOwnMeta(func(own *nodeMeta) { own.setFlag(flagDraining, true) })
}

// SetDiskFailed announces that this node is about to leave because of its disk.
func (m *Membership) SetDiskFailed() {
	m.table.updateOwnMeta(func(own *nodeMeta) { own.setFlag(flagDiskFailed, true) })
}

// SetDiskSuspect announces whether writes to this node's disk seem to hang or fail.
func (m *Membership) SetDiskSuspect(suspect bool) {
	m.table.updateOwnMeta(func(own *nodeMeta) { own.setFlag(flagDiskSuspect, suspect) })
}

// updateOwnMeta changes this node's metadata and announces it. change runs with mu held.
func (t *nodeTable) updateOwnMeta(change func(*nodeMeta)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.own
	change(&t.own)
	if t.own != before {
		t.rebuildView()
		t.announce.Notify()
	}
}

// announceLoop gossips this node's metadata when it has changed, and repeats it a few times.
// Messages may be lost, and a full state sync would correct that only much later.
func (a *agent) announceLoop() {
	repeats := len(announceRepeatDelays) // done since the last change
	for {
		var repeatDue <-chan time.Time
		if repeats < len(announceRepeatDelays) {
			repeatDue = time.After(a.jitter(announceRepeatDelays[repeats]))
		}
		select {
		case <-a.ctx.Done():
			return
		case <-a.announce:
			repeats = 0
		case <-repeatDue:
			repeats++
		}

		// UpdateNode queues the metadata at once. It will be sent even if this timeout is too short.
		if err := a.gossipOwnMeta(time.Millisecond); err != nil {
			a.log.Debug("own metadata is still queued for gossip", "reason", err)
		}
	}
}

// announceRepeatDelays holds the delays before each repetition of an announcement.
var announceRepeatDelays = [...]time.Duration{300 * time.Millisecond, 700 * time.Millisecond, 2 * time.Second}

// gossipOwnMeta queues this node's metadata for gossip, and waits until it has been sent once.
// memberlist allows only one caller at a time.
func (a *agent) gossipOwnMeta(timeout time.Duration) error {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()
	if a.hasLeft {
		return nil // memberlist would ignore the update, or panic once it has forgotten this node
	}
	return a.list.Load().UpdateNode(timeout)
}

package ring

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	// MaxSettings is the maximum size of a layout's bucket settings, in bytes.
	MaxSettings = 4 << 20
	// MaxParts is the maximum size of all parts of a layout together, in bytes. With it, the
	// largest layout is smaller than paxos.MaxValue.
	MaxParts = 2 << 20
)

// Part identifies an opaque, cluster-wide setting that the members agree on. Numbers start at 1.
type Part byte

// The parts.
const (
	Users      Part = 1 // the users of the HTTP API and their grants
	LastBackup Part = 2 // when the last backup completed
	ReadOnly   Part = 3 // the reason for read-only mode, as plain text; absent if writes are allowed
	proposalID Part = 4 // see WithProposalID
	founding   Part = 5 // see Founding

	Jobs         Part = 7  // the recent backup and restore jobs
	Provisioned  Part = 8  // the buckets, users and grants that provisioning files have applied
	BackupSecret Part = 9  // random bytes that protect the metadata of encrypted backups
	Lineage      Part = 10 // the marks that distinguish the cluster from its clones
	FileEdits    Part = 11 // the versions of the provisioning files, and what their edits have changed
	RemovedUsers Part = 12 // the names of removed users, which a restore must not bring back unasked
)

// ChangeLog describes the log of changed keys that each store keeps for a bucket with keep_changes.
type ChangeLog struct {
	ID   uint64        // random and not 0; see bucket.Entry.ChangeLogID
	Keep time.Duration // how long entries are kept
}

// settings are agreed on by the members and distributed together with the ring.
type settings struct {
	version uint64 // number of agreements on settings; 0 in a new cluster
	limit   int64  // see TransferLimit
	encoded []byte // bucket settings, opaque to this package
	parts   []part // sorted by number; none is empty
}

type part struct {
	number  Part
	encoded []byte // opaque to this package
}

// Settings returns the bucket settings as they were given to WithBucketSettings, and the number of
// agreements on any settings so far. A new cluster has version 0 and no bytes. The caller must not
// modify the bytes.
func (l *Layout) Settings() (version uint64, encoded []byte) {
	return l.settings.version, l.settings.encoded
}

// SettingsID identifies the settings of a layout: within a cluster, layouts with equal IDs have equal
// settings. The version alone does not, because a forced failover reuses the versions of the
// agreements that it loses.
type SettingsID struct {
	epoch   Epoch
	version uint64
}

// SettingsID returns the key under which anything that is derived from the settings may be cached.
func (l *Layout) SettingsID() SettingsID {
	return SettingsID{epoch: l.Epoch(), version: l.settings.version}
}

// TransferLimit returns how many bytes per second each node may receive for a ring change; 0 means
// no limit.
func (l *Layout) TransferLimit() int64 { return l.settings.limit }

// Revision counts all agreements of the members from 1, on the ring and on settings. The layout
// with the higher revision is the newer one.
func (l *Layout) Revision() uint64 { return l.version + l.settings.version }

// Part returns the value last set with WithPart, or nil. The caller must not modify it.
func (l *Layout) Part(number Part) []byte {
	for _, p := range l.settings.parts {
		if p.number == number {
			return p.encoded
		}
	}
	return nil
}

// WithBucketSettings returns the next revision of the layout: the same ring with other bucket
// settings. Nodes with either revision can work together. It fails if the settings are larger than
// MaxSettings.
func (l *Layout) WithBucketSettings(encoded []byte) (*Layout, error) {
	to := l.settings
	to.encoded = bytes.Clone(encoded)
	return l.nextRevision(to)
}

// WithTransferLimit returns the next revision of the layout: the same ring with another transfer limit.
func (l *Layout) WithTransferLimit(bytesPerSecond int64) (*Layout, error) {
	to := l.settings
	to.limit = max(bytesPerSecond, 0)
	return l.nextRevision(to)
}

// WithPart returns the next revision of the layout: the same ring with the part set to encoded, or
// removed if encoded is empty. It fails if all parts together are larger than MaxParts.
func (l *Layout) WithPart(number Part, encoded []byte) (*Layout, error) {
	return l.WithParts(map[Part][]byte{number: encoded})
}

// WithParts is like WithPart, and sets several parts in one revision.
func (l *Layout) WithParts(parts map[Part][]byte) (*Layout, error) {
	to := l.settings
	for number, encoded := range parts {
		to = to.withPart(number, encoded)
	}
	return l.nextRevision(to)
}

// WithProposalID returns the same revision, marked with a random ID that has no other meaning. It
// distinguishes the layouts of two proposers who make the same change at once, only one of which is
// applied. The revision must be one that has changed the settings. It fails like WithPart.
func (l *Layout) WithProposalID(id uint64) (*Layout, error) {
	return l.withSettings(l.settings.withPart(proposalID, binary.BigEndian.AppendUint64(nil, id)))
}

// nextRevision returns the next revision of the layout, with the given settings.
func (l *Layout) nextRevision(to settings) (*Layout, error) {
	if l.Revision() == math.MaxUint64 {
		return nil, fmt.Errorf("amend layout %d: no revision follows", l.Revision())
	}
	to.version = l.settings.version + 1
	return l.withSettings(to)
}

// withSettings returns the same ring with other settings, unless they are too large.
func (l *Layout) withSettings(to settings) (*Layout, error) {
	switch size := to.partsSize(); {
	case len(to.encoded) > MaxSettings:
		return nil, fmt.Errorf("amend layout %d: %d bytes of settings, want at most %d", l.Revision(), len(to.encoded), MaxSettings)
	case size > MaxParts:
		return nil, fmt.Errorf("amend layout %d: %d bytes of parts, want at most %d", l.Revision(), size, MaxParts)
	}

	out := *l
	out.settings = to
	out.updateEncoding()
	return &out, nil
}

// WithSettingsOf returns this version of the ring with the settings of another layout.
func (l *Layout) WithSettingsOf(settings *Layout) *Layout {
	out := *l
	out.settings = settings.settings
	out.updateEncoding()
	return &out
}

// OnlyJobsChangedSince reports whether l directly follows previous, which may be nil, and differs from
// it only in the part Jobs. A running job causes such a revision every few seconds.
func (l *Layout) OnlyJobsChangedSince(previous *Layout) bool {
	if previous == nil || bytes.Equal(l.Part(Jobs), previous.Part(Jobs)) {
		return false
	}
	expected, err := previous.WithParts(map[Part][]byte{Jobs: l.Part(Jobs), proposalID: l.Part(proposalID)})
	return err == nil && expected.Equal(l)
}

// withPart returns a copy of the settings with one part replaced, or removed if encoded is empty.
func (s *settings) withPart(number Part, encoded []byte) settings {
	out := *s
	out.parts = slices.DeleteFunc(slices.Clone(s.parts), func(p part) bool {
		return p.number == number
	})
	if len(encoded) > 0 {
		out.parts = append(out.parts, part{number, bytes.Clone(encoded)})
		slices.SortFunc(out.parts, func(a, b part) int { return int(a.number) - int(b.number) })
	}
	return out
}

func (s *settings) partsSize() (size int) {
	for _, p := range s.parts {
		size += len(p.encoded)
	}
	return size
}

// appendEncoded appends the settings to b.
func (s *settings) appendEncoded(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, s.version)
	b = binary.BigEndian.AppendUint64(b, uint64(s.limit))
	b = binary.BigEndian.AppendUint32(b, uint32(len(s.encoded)))
	b = append(b, s.encoded...)
	b = append(b, byte(len(s.parts)))
	for _, p := range s.parts {
		b = binary.BigEndian.AppendUint32(append(b, byte(p.number)), uint32(len(p.encoded)))
		b = append(b, p.encoded...)
	}
	return b
}

// decodeFrom decodes and validates the settings of a layout with the given ring version.
func (s *settings) decodeFrom(r *fieldReader, ringVersion uint64) error {
	s.version = r.uint64()
	s.limit = int64(r.uint64())
	size := int(r.uint32())
	if r.truncated || size > min(len(r.rest), MaxSettings) {
		return fmt.Errorf("%w: settings %d of %d bytes", ErrEncoding, s.version, size)
	}
	if size > 0 {
		s.encoded = bytes.Clone(r.take(size))
	}
	if err := s.readParts(r); err != nil {
		return err
	}

	hasAgreedParts := slices.ContainsFunc(s.parts, func(p part) bool { return p.number != founding })
	empty := s.limit == 0 && size == 0 && !hasAgreedParts
	switch {
	case s.limit < 0:
		return fmt.Errorf("%w: transfer limit %d", ErrEncoding, s.limit)
	case s.version == 0 && !empty:
		return fmt.Errorf("%w: settings without a version", ErrEncoding)
	case s.version > math.MaxUint64-ringVersion:
		return fmt.Errorf("%w: settings version %d overflows the revision", ErrEncoding, s.version)
	}
	return nil
}

func (s *settings) readParts(r *fieldReader) error {
	var last Part
	for range r.byte() {
		number := Part(r.byte())
		size := int(r.uint32())
		validSize := size > 0 && size <= len(r.rest)
		if r.truncated || !validSize || number <= last {
			return fmt.Errorf("%w: part %d of %d bytes after part %d", ErrEncoding, number, size, last)
		}
		s.parts = append(s.parts, part{number, bytes.Clone(r.take(size))})
		last = number
	}
	if r.truncated || s.partsSize() > MaxParts {
		return fmt.Errorf("%w: parts of %d bytes", ErrEncoding, s.partsSize())
	}
	return nil
}

// ReadOnlyReason returns the reason that an operator gave for making the cluster read-only. It returns
// "" if the cluster accepts writes, or if layout is nil.
func ReadOnlyReason(layout *Layout) string {
	if layout == nil {
		return ""
	}
	return string(layout.Part(ReadOnly))
}

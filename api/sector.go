package api

import (
	"encoding/binary"
	"encoding/json"
	"errors"
)

const (
	// Sectors is the number of equal token ranges for which backups detect changes.
	Sectors = 1 << 16

	// MaxListedSectors is how many sectors or subsectors one request may name. It keeps URLs short enough for proxies.
	MaxListedSectors = 500
)

// Digests is the response to GET /v1/digests/{bucket}. It covers all buckets with that bucket's n.
type Digests struct {
	ResponseMeta

	// Epoch changes when stored objects get another meaning, as when a bucket is dropped. Digests of
	// different epochs cannot be compared. It is "" if the replicas cannot provide digests at present.
	Epoch string `json:"epoch"`

	// Replicas identifies the replicas that have responded, and changes when one of them restarts. Change
	// counts can be compared only while it stays the same.
	Replicas string `json:"replicas"`

	// Sectors is in ascending order. It omits sectors that are empty and have a change count of 0.
	Sectors SectorDigests `json:"sectors"`

	// Subsectors takes the place of Sectors if the request names sectors. It has their subsectors in ascending order,
	// except for those without values.
	Subsectors SubsectorDigests `json:"subsectors,omitempty"`
}

// SectorDigest summarizes the objects in one sector, including tombstones and locks.
type SectorDigest struct {
	Sector  uint16
	Changes uint32 // grows with each change on a replica, even one that brings an earlier digest back
	Digest  uint64 // 0 if the sector is empty; UnknownDigest if the replicas differ
}

// UnknownDigest is the digest of a sector that must be read. It matches no digest, not even itself.
const UnknownDigest uint64 = 1<<64 - 1

// SectorDigests is encoded as one base64 string of big-endian records, because it can have 65,536 of them.
type SectorDigests []SectorDigest

// MarshalJSON implements json.Marshaler.
func (s SectorDigests) MarshalJSON() ([]byte, error) { return marshalRecords(s) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *SectorDigests) UnmarshalJSON(text []byte) (err error) {
	*s, err = unmarshalRecords[SectorDigest](text)
	return err
}

// Subsector is one of the 65,536 equal token ranges of a sector. Few keys share one, even in a large key group.
type Subsector uint32

// FirstSubsector returns the lowest subsector of a sector.
func FirstSubsector(sector int) Subsector { return Subsector(sector) << 16 }

// Sector returns the sector that contains the subsector.
func (s Subsector) Sector() int { return int(s >> 16) }

// SubsectorDigest summarizes the values that a read returns for one key, or for all keys in a subsector. The digest of
// a subsector is the XOR of those of its keys, or UnknownDigest.
type SubsectorDigest struct {
	Subsector Subsector
	Digest    uint64
}

// SubsectorDigests is encoded like SectorDigests.
type SubsectorDigests []SubsectorDigest

// MarshalJSON implements json.Marshaler.
func (s SubsectorDigests) MarshalJSON() ([]byte, error) { return marshalRecords(s) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *SubsectorDigests) UnmarshalJSON(text []byte) (err error) {
	*s, err = unmarshalRecords[SubsectorDigest](text)
	return err
}

// marshalRecords encodes structs of a fixed size, with their fields in the order of declaration.
func marshalRecords[T any](records []T) ([]byte, error) {
	packed, err := binary.Append([]byte{}, binary.BigEndian, records)
	if err != nil {
		return nil, err
	}
	return json.Marshal(packed)
}

func unmarshalRecords[T any](text []byte) ([]T, error) {
	var packed []byte
	if err := json.Unmarshal(text, &packed); err != nil {
		return nil, err
	}
	size := binary.Size(new(T))
	if len(packed)%size != 0 {
		return nil, errors.New("the digests are truncated")
	}
	records := make([]T, len(packed)/size)
	_, err := binary.Decode(packed, binary.BigEndian, records)
	return records, err
}

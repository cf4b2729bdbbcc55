package api

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
)

const (
	// Sectors is the number of equal token ranges for which backups detect changes.
	Sectors = 1 << 16

	// MaxListedSectors is how many sectors one listing may name. It keeps URLs short enough for proxies.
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

const sectorDigestSize = 2 + 4 + 8

// MarshalJSON implements json.Marshaler.
func (s SectorDigests) MarshalJSON() ([]byte, error) {
	packed := make([]byte, 0, len(s)*sectorDigestSize)
	for _, sector := range s {
		packed = binary.BigEndian.AppendUint16(packed, sector.Sector)
		packed = binary.BigEndian.AppendUint32(packed, sector.Changes)
		packed = binary.BigEndian.AppendUint64(packed, sector.Digest)
	}
	return json.Marshal(packed)
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *SectorDigests) UnmarshalJSON(text []byte) error {
	var packed []byte
	if err := json.Unmarshal(text, &packed); err != nil {
		return err
	}
	if len(packed)%sectorDigestSize != 0 {
		return errors.New("the digests of the sectors are truncated")
	}
	*s = make(SectorDigests, 0, len(packed)/sectorDigestSize)
	for record := range slices.Chunk(packed, sectorDigestSize) {
		*s = append(*s, SectorDigest{
			Sector:  binary.BigEndian.Uint16(record),
			Changes: binary.BigEndian.Uint32(record[2:]),
			Digest:  binary.BigEndian.Uint64(record[6:]),
		})
	}
	return nil
}

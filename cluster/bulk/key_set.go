package bulk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"os"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// The layout of a keySet, in bytes. A page has the number of its entries, all their hashes, and then all
// their positions.
const (
	keyPageSize     = 4096
	keyHashSize     = 12 // among a billion keys, two share a hash in one of 10^11 imports
	keysPerPage     = (keyPageSize - 1) / (keyHashSize + 8)
	keyPositions    = 1 + keysPerPage*keyHashSize
	keyPagesInRAM   = 512 // 2 MiB, for about 80,000 keys
	keySetDiskShare = 4   // the file grows by at most a quarter of the free space
)

// keySet remembers where each key of an input first appeared, with bounded memory. It is a hash table of
// pages that doubles when one of them is full. Pages beyond keyPagesInRAM are in a temporary file. The
// hashes have random seeds, so no input can provoke collisions, and the file reveals no key.
type keySet struct {
	dir    string // for the file; "" means the system's temporary directory
	seeds  [2]maphash.Seed
	pages  int64 // a power of two
	memory []*keyPage
	file   *os.File // nil while all pages are in memory
	buffer keyPage  // the page that was read from the file last
}

type keyPage [keyPageSize]byte

func (p *keyPage) hash(i int) []byte     { return p[1+i*keyHashSize:][:keyHashSize] }
func (p *keyPage) position(i int) []byte { return p[keyPositions+i*8:][:8] }

func (p *keyPage) append(hash, position []byte) {
	copy(p.hash(int(p[0])), hash)
	copy(p.position(int(p[0])), position)
	p[0]++
}

func newKeySet(dir string) *keySet {
	return &keySet{dir: dir, seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, pages: 1, memory: []*keyPage{{}}}
}

// add inserts a key, unless it is present. It then returns the position with which it was inserted.
func (s *keySet) add(key string, at position) (first position, isPresent bool, err error) {
	var entry [keyHashSize + 8]byte
	low := maphash.String(s.seeds[0], key)
	binary.LittleEndian.PutUint64(entry[:], low)
	binary.LittleEndian.PutUint32(entry[8:], uint32(maphash.String(s.seeds[1], key)))
	binary.LittleEndian.PutUint64(entry[keyHashSize:], uint64(at))
	hash := entry[:keyHashSize]

	for {
		index := int64(low) & (s.pages - 1)
		page, err := s.read(index)
		if err != nil {
			return 0, false, err
		}
		for i := range int(page[0]) {
			if binary.LittleEndian.Uint64(page.hash(i)) == low && bytes.Equal(page.hash(i), hash) {
				return position(binary.LittleEndian.Uint64(page.position(i))), true, nil
			}
		}
		if page[0] < keysPerPage {
			page.append(hash, entry[keyHashSize:])
			return 0, false, s.write(index, page)
		}
		if err := s.double(); err != nil {
			return 0, false, err
		}
	}
}

// double splits each page by the next bit of its hashes.
func (s *keySet) double() error {
	if s.pages < keyPagesInRAM {
		for range s.pages {
			s.memory = append(s.memory, &keyPage{})
		}
	} else if err := s.prepareFile(s.pages * keyPageSize); err != nil {
		return err
	}

	halves := new([2]keyPage)
	for index := range s.pages {
		page, err := s.read(index)
		if err != nil {
			return err
		}
		*halves = [2]keyPage{}
		for i := range int(page[0]) {
			bit := binary.LittleEndian.Uint64(page.hash(i)) / uint64(s.pages) % 2
			halves[bit].append(page.hash(i), page.position(i))
		}
		if err := cmp.Or(s.write(index, &halves[0]), s.write(index+s.pages, &halves[1])); err != nil {
			return err
		}
	}
	s.pages *= 2
	return nil
}

// prepareFile makes sure that the file exists, and may grow by a number of bytes.
func (s *keySet) prepareFile(growth int64) error {
	dir := cmp.Or(s.dir, os.TempDir())
	free, _, err := disk.VolumeSpace(dir)
	switch {
	case errors.Is(err, errors.ErrUnsupported): // a full disk will fail a write
	case err != nil:
		return err
	case growth > free/keySetDiskShare:
		return fmt.Errorf("%s has %s free, and needs %s", dir, humanize.Bytes(free), humanize.Bytes(growth*keySetDiskShare))
	}
	if s.file != nil {
		return nil
	}
	s.file, err = os.CreateTemp(dir, ".rondo-import-") // with mode 0600
	if err != nil {
		return err
	}
	_ = os.Remove(s.file.Name()) // so that a crash leaves nothing; where an open file must stay, close removes it
	return nil
}

// read returns a page, which is valid until the next call.
func (s *keySet) read(index int64) (*keyPage, error) {
	if index < keyPagesInRAM {
		return s.memory[index], nil
	}
	_, err := s.file.ReadAt(s.buffer[:], (index-keyPagesInRAM)*keyPageSize)
	return &s.buffer, err
}

func (s *keySet) write(index int64, page *keyPage) error {
	if index < keyPagesInRAM {
		*s.memory[index] = *page
		return nil
	}
	_, err := s.file.WriteAt(page[:], (index-keyPagesInRAM)*keyPageSize)
	return err
}

// close frees the disk space. Errors do not matter, since the content is no longer needed.
func (s *keySet) close() {
	if s.file != nil {
		_ = s.file.Close()
		_ = os.Remove(s.file.Name())
	}
}

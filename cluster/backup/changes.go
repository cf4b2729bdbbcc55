package backup

import (
	"slices"

	"github.com/rondodb/rondo/api"
)

const (
	// A sector with fewer lines than minLinesToCompare is read whole, which costs no more than comparing it.
	minLinesToCompare = 3

	// So is one with more than maxChangedSubsectors, because each listing of subsectors scans all names of a partition.
	maxChangedSubsectors = 100

	// These limit how much the replicas scan for one call of a SubsectorReader, unless that is a single sector.
	maxComparedLines = 20_000
	maxComparedBytes = 16 << 20
)

// Changes is the part of the ring that an incremental backup must read.
type Changes struct {
	Sectors    []int           // ascending
	Subsectors []api.Subsector // ascending, and in other sectors
}

// Contains reports whether the keys in a subsector must be read.
func (c *Changes) Contains(subsector api.Subsector) bool {
	_, hasSector := slices.BinarySearch(c.Sectors, subsector.Sector())
	_, hasSubsector := slices.BinarySearch(c.Subsectors, subsector)
	return hasSector || hasSubsector
}

// addSectors adds whole sectors, which must be ascending.
func (c *Changes) addSectors(sectors []int) {
	added := Changes{Sectors: sectors}
	c.Subsectors = slices.DeleteFunc(c.Subsectors, added.Contains)
	c.Sectors = append(c.Sectors, sectors...)
	slices.Sort(c.Sectors)
	c.Sectors = slices.Compact(c.Sectors)
}

// SubsectorReader returns the current digests of the subsectors in up to api.MaxListedSectors sectors. A subsector may occur
// once for each replica count. ok is false if the cluster cannot provide them.
type SubsectorReader func(sectors []int) (subsectors api.SubsectorDigests, ok bool)

// narrowChanges replaces changed sectors that have many lines by the subsectors in which those differ from the cluster.
func narrowChanges(sectors []int, lines map[int][]oldLine, readSubsectors SubsectorReader) *Changes {
	narrowed := map[int][]api.Subsector{}
	large := slices.DeleteFunc(slices.Clone(sectors), func(sector int) bool { return len(lines[sector]) < minLinesToCompare })
	for len(large) > 0 {
		batch := nextSectors(large, lines)
		large = large[len(batch):]
		current, ok := readSubsectors(batch)
		if !ok {
			continue
		}
		for _, sector := range batch {
			narrowed[sector] = nil
		}
		for _, subsector := range differingSubsectors(batch, lines, current) {
			narrowed[subsector.Sector()] = append(narrowed[subsector.Sector()], subsector)
		}
	}

	changes := &Changes{}
	for _, sector := range sectors {
		subsectors, isNarrowed := narrowed[sector]
		if isNarrowed && len(subsectors) <= maxChangedSubsectors {
			changes.Subsectors = append(changes.Subsectors, subsectors...)
		} else {
			changes.Sectors = append(changes.Sectors, sector)
		}
	}
	return changes
}

// nextSectors returns the prefix of the sectors that one call of a SubsectorReader gets.
func nextSectors(sectors []int, lines map[int][]oldLine) []int {
	var count int
	var size int64
	for i, sector := range sectors {
		count += len(lines[sector])
		for _, line := range lines[sector] {
			size += line.lineSize()
		}
		if i == api.MaxListedSectors || count > maxComparedLines || size > maxComparedBytes {
			return sectors[:max(i, 1)]
		}
	}
	return sectors
}

// differingSubsectors returns the subsectors in which the lines of some sectors lack the current digest, in ascending order.
func differingSubsectors(sectors []int, lines map[int][]oldLine, current api.SubsectorDigests) (differing []api.Subsector) {
	differences := make(map[api.Subsector]uint64, len(current))
	for _, sector := range sectors {
		for _, line := range lines[sector] {
			differences[line.subsector()] ^= line.digest()
		}
	}
	for _, subsector := range current {
		differences[subsector.Subsector] ^= subsector.Digest
		if subsector.Digest == api.UnknownDigest {
			differing = append(differing, subsector.Subsector) // two of them would cancel out
		}
	}
	for subsector, difference := range differences {
		if difference != 0 {
			differing = append(differing, subsector)
		}
	}
	slices.Sort(differing)
	return slices.Compact(differing)
}

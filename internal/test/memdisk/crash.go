package memdisk

import (
	"bytes"
	"math/rand/v2"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Residue specifies how much unsynced data survives a crash.
type Residue int

// Residues of a crash.
const (
	// Nothing keeps only synced data.
	Nothing Residue = iota
	// Something keeps a random subset of the unsynced directory changes, and a random prefix of
	// each file's unsynced tail, with some of its pages zeroed.
	Something
	// Everything keeps all data, as after kill -9. See Clone.
	Everything
)

// page is the unit of writeback. Pages reach the disk in any order.
const page = 4096

// Crash returns the disk as it would be after a power failure at this moment. The original disk
// remains usable, and the two share no mutable state. rng is used only for Something.
func (d *Disk) Crash(residue Residue, rng *rand.Rand) *Disk {
	if residue == Everything {
		return d.Clone()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.durable.clone()
	for _, change := range d.pending {
		if residue == Something && rng.IntN(2) == 0 {
			change.apply(found)
		}
	}
	out := New()
	out.capacity = d.capacity
	out.live.meta = found.meta
	out.mark = d.durableMark
	if residue == Something { // the newest mark is the one most likely to cause a false alarm
		out.mark = d.mark
	}
	out.durableMark = out.mark
	for _, fd := range found.list(storage.TypeAll) {
		data := found.files[fd].afterCrash(residue, rng)
		out.live.files[fd] = &inode{data: data, synced: len(data)}
	}
	out.durable = out.live.clone()
	return out
}

// afterCrash returns the contents of the file after a power failure.
func (n *inode) afterCrash(residue Residue, rng *rand.Rand) []byte {
	data := n.data
	tail := len(n.data) - n.synced
	if len(n.lost) > 0 {
		data = bytes.Clone(data)
		for _, s := range n.lost {
			clear(data[s.from:s.to])
		}
	}
	switch {
	case tail == 0:
		return slices.Clip(data)
	case residue == Nothing:
		return slices.Clip(data[:n.synced])
	}
	kept := n.synced + rng.IntN(tail+1)
	if rng.IntN(4) == 0 {
		kept = len(data)
	}
	data = bytes.Clone(data[:kept])
	for from := n.synced; from < kept; from = (from/page + 1) * page {
		if rng.IntN(4) == 0 { // the size reached the disk, but the bytes did not
			clear(data[from:min((from/page+1)*page, kept)])
		}
	}
	return data
}

// Clone returns the disk as the next process would find it after this one is killed. Unsynced data
// stays unsynced, so a later Crash of the clone can still lose it. The clone shares no mutable
// state with the original. It has the same capacity, but no injected faults.
func (d *Disk) Clone() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := New()
	nodes := map[*inode]*inode{}
	same := func(n *inode) *inode {
		if n != nil && nodes[n] == nil {
			nodes[n] = &inode{data: slices.Clip(n.data), synced: n.synced, lost: slices.Clip(n.lost)}
		}
		return nodes[n]
	}
	out.capacity = d.capacity
	out.mark = d.mark
	out.durableMark = d.durableMark
	out.live.meta = d.live.meta
	out.durable.meta = d.durable.meta
	for fd, n := range d.live.files {
		out.live.files[fd] = same(n)
	}
	for fd, n := range d.durable.files {
		out.durable.files[fd] = same(n)
	}
	for _, r := range d.pending {
		out.pending = append(out.pending, rename{r.from, r.to, same(r.node)})
	}
	return out
}

// Files lists the files, by type and number.
func (d *Disk) Files() []storage.FileDesc {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.live.list(storage.TypeAll)
}

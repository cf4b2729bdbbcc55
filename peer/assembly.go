package peer

import (
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/wire"
)

// What an assembly charges for bookkeeping, in bytes. This also bounds the number of its entries.
const (
	partOverhead    = 256
	requestOverhead = 4 << 10 // mostly the stack of its goroutine
)

// assembly brings multipart requests together with their awaited parts, whichever arrives first. It is
// safe for concurrent use.
type assembly struct {
	limit int64 // maximum of used, in bytes

	mu    sync.Mutex // guards the fields below, and those of the slots
	used  int64      // bytes of the waiting requests and of the parts
	slots map[PartID]*partSlot
}

// partSlot is a part that has arrived, or that a request is waiting for.
type partSlot struct {
	arrived   chan struct{} // closed when data is set
	arrivedAt time.Time     // zero until then
	data      []byte
	charged   int64 // its share of assembly.used
	claimed   bool  // a request is waiting for it, and will remove it
}

// slotFor returns the slot of a part, and creates it if necessary. The caller holds mu.
func (a *assembly) slotFor(id PartID) *partSlot {
	slot := a.slots[id]
	if slot == nil {
		slot = &partSlot{arrived: make(chan struct{})}
		a.slots[id] = slot
	}
	return slot
}

// removeSlot frees a slot, if it exists. The caller holds mu.
func (a *assembly) removeSlot(id PartID) {
	if slot := a.slots[id]; slot != nil {
		a.used -= slot.charged
		delete(a.slots, id)
	}
}

// addPart keeps a part for its request, and reports whether there was room.
func (a *assembly) addPart(id PartID, data []byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	cost := int64(len(data) + partOverhead)
	if a.used+cost > a.limit {
		return false
	}
	slot := a.slotFor(id)
	if !slot.arrivedAt.IsZero() {
		return true // a duplicate
	}
	a.used += cost
	slot.charged = cost
	slot.data = data
	slot.arrivedAt = time.Now()
	close(slot.arrived)
	return true
}

// expireParts drops the parts whose request was lost, or had given up before they arrived.
func (a *assembly) expireParts() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, slot := range a.slots {
		if !slot.claimed && time.Since(slot.arrivedAt) > MaxPartWait {
			a.removeSlot(id)
		}
	}
}

// waitingRequest is a multipart request that an assembly has admitted.
type waitingRequest struct {
	Multipart
	slots   []*partSlot // parallel to Parts; nil for those that are not awaited
	charged int64       // its share of assembly.used, without the awaited parts
}

// addRequest admits a request, or returns nil if there is no room. The caller must call removeRequest.
func (a *assembly) addRequest(m Multipart) *waitingRequest {
	a.mu.Lock()
	defer a.mu.Unlock()
	cost := int64(requestOverhead + m.size() + len(m.Parts)*partOverhead)
	if a.used+cost > a.limit {
		return nil
	}
	a.used += cost
	w := &waitingRequest{Multipart: m, slots: make([]*partSlot, len(m.Parts)), charged: cost}
	for i, part := range m.Parts {
		if part.Awaited {
			w.slots[i] = a.slotFor(part.ID)
			w.slots[i].claimed = true
		}
	}
	return w
}

// removeRequest frees a request and its parts.
func (a *assembly) removeRequest(w *waitingRequest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.used -= w.charged
	for _, part := range w.Parts {
		if part.Awaited {
			a.removeSlot(part.ID)
		}
	}
}

// awaitParts fills in the awaited parts, and reports whether all of them have arrived in time.
func (w *waitingRequest) awaitParts(ctx context.Context) bool {
	timer := time.NewTimer(w.Wait)
	defer timer.Stop()
	for i, slot := range w.slots {
		if slot == nil {
			continue
		}
		select {
		case <-slot.arrived:
			w.Parts[i].Data = slot.data
		case <-timer.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// handlePart serves OpPart. The response is that of a write.
func (c *serverConn) handlePart(f frame) error {
	var part partCopy
	if err := wire.Unmarshal(wire.NewReader(f.payload, errMessage), &part); err != nil {
		return err
	}
	if !c.server.assembly.addPart(part.id, ownedCopy(part.data, f.owned)) {
		c.respondError(f.header, newRejectionError(codeOverloaded, textNoMemory), true)
		return nil
	}
	c.queueResponse(f.header, 0, []byte{0}, nil, true)
	return nil
}

// handleMultipart copies the parts of a request to the nodes that await them, and serves the request
// once it is complete. The copies leave from the connection's reader, so they depend neither on a free
// worker nor on whether the Handler accepts the request.
func (c *serverConn) handleMultipart(f frame, deadline int64) error {
	s := c.server
	var m Multipart
	if err := wire.Unmarshal(wire.NewReader(f.payload, errMessage), &m); err != nil {
		return err
	}
	complete := true
	for i := range m.Parts {
		part := &m.Parts[i]
		complete = complete && !part.Awaited
		if len(part.CopyTo) > 0 && s.config.Client != nil {
			s.config.Client.copyPart(part)
		}
	}
	if complete {
		f.flags &^= flagMultipart
		f.payload = m.Join()
		return c.handleFrame(f)
	}

	for i := range m.Parts {
		m.Parts[i].Data = ownedCopy(m.Parts[i].Data, f.owned)
	}
	w := s.assembly.addRequest(m)
	if w == nil {
		c.respondError(f.header, newRejectionError(codeIncomplete, textNoMemory), true)
		return nil
	}
	j := s.newJob(c, f, deadline)
	s.running.Go(func() { c.dispatchWhenComplete(j, w) })
	return nil
}

// dispatchWhenComplete waits for the parts of a request, and then submits its job. It runs on its own
// goroutine, because requests whose parts are lost would otherwise occupy all workers.
func (c *serverConn) dispatchWhenComplete(j *job, w *waitingRequest) {
	s := c.server
	defer s.assembly.removeRequest(w)
	reject := func(code byte, text string) {
		j.finish(func() { c.respondError(j.header, newRejectionError(code, text), false) })
	}
	if !w.awaitParts(s.ctx) {
		reject(codeIncomplete, "a part of the request has not arrived from another node")
		return
	}

	// An ordinary request could wait for memory, so codeIncomplete asks the caller to resend it as one.
	j.memory = s.config.Memory.NewGrant("")
	if w.size() > MaxFrame || !j.memory.TryGrow(int64(w.size())) {
		reject(codeIncomplete, j.memory.Refuse().Error())
		return
	}

	j.payload = w.Join()
	if j.op == OpWrite {
		var err error
		j.key, j.payload, err = parseKey(j.payload)
		if err != nil {
			reject(codeError, err.Error())
			return
		}
	}
	if !s.trySubmit(j) {
		reject(codeOverloaded, textQueueFull)
	}
}

package txn

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// maxValidations is how often a snapshot reads its stable keys again, before it concludes that all change.
	maxValidations = 4

	// minHolderWait is the least time for which a snapshot waits for the holder of a key.
	minHolderWait = 200 * time.Millisecond
)

// snapshot reads the keys of a transaction without writes as of one moment. A key whose revision is the same
// before and after that moment had that value all along. So only the keys that change meanwhile must be read
// together, and that takes locks only if there are several.
type snapshot struct {
	t       *transaction
	objects []vclock.Object // parallel to t.keys

	// These divide the indexes of all keys.
	stable   []int
	changing []int
}

// runReadOnly performs a transaction without writes.
func (t *transaction) runReadOnly(ctx context.Context) (Result, *request.Error) {
	s := snapshot{t: t}
	t.began = t.m.registers.LockTime()
	e := s.take(ctx)
	if e != nil && e.Code == api.CodeContention && time.Now().Before(t.waitUntil) {
		// The holders of its keys are themselves waiting, and only a place in the queues gets past them.
		return t.runWithLocks(ctx)
	}
	if e != nil {
		return Result{}, notApplied(e)
	}
	result, _, e := t.evaluate(ctx, s.objects)
	return result, e
}

func (s *snapshot) take(ctx context.Context) (e *request.Error) {
	s.objects, e = s.read(ctx, s.t.keys, s.t.request.Memory)
	if e != nil || len(s.objects) == 1 {
		return e
	}
	for i := range s.objects {
		s.stable = append(s.stable, i)
	}

	for validations := 1; len(s.stable) > 0; validations++ {
		isValid, e := s.validate(ctx)
		if e != nil || isValid {
			return e
		}
		if validations == maxValidations {
			s.changing = append(s.changing, s.stable...)
			s.stable = nil
		}
		if len(s.changing) == 1 { // validate has just read it
			continue
		}
		if e := s.readWithLocks(ctx, s.t.keys, s.changing, s.objects); e != nil {
			return e
		}
	}
	return nil
}

// read returns the registers of keys, in a form that can be compared with a later read.
func (s *snapshot) read(ctx context.Context, keys []ring.Key, memory *budget.Grant) ([]vclock.Object, *request.Error) {
	waitUntil := s.t.waitUntil
	if len(s.t.keys) > 1 {
		waitUntil = earlier(waitUntil, time.Now().Add(minHolderWait+s.t.m.commitLatency.reserve()))
	}
	objects, e := s.t.m.registers.ReadAll(ctx, keys, waitUntil, memory)
	if e != nil && e.Code == api.CodeTooLarge {
		return nil, readLimitError()
	}
	if e != nil {
		return nil, e
	}

	// A key without a revision could be created, deleted and garbage collected between two reads. A lock gives it one.
	var withoutRevision []int
	for i, object := range objects {
		switch {
		case object.IsRegister():
		case len(s.t.keys) == 1:
			objects[i] = visibleRegister(vclock.Sibling{Tombstone: true})
		default:
			withoutRevision = append(withoutRevision, i)
		}
	}
	if len(withoutRevision) == 0 {
		return objects, nil
	}
	return objects, s.readWithLocks(ctx, keys, withoutRevision, objects)
}

// validate reads the stable keys again, and reports whether none of them has changed.
func (s *snapshot) validate(ctx context.Context) (bool, *request.Error) {
	var keys []ring.Key
	for _, i := range s.stable {
		keys = append(keys, s.t.keys[i])
	}
	memory := s.t.request.Memory.NewSibling()
	defer memory.Release()
	latest, e := s.read(ctx, keys, &memory)
	if e != nil {
		return false, e
	}

	var unchanged []int
	for position, i := range s.stable {
		if latest[position].MaxTime() == s.objects[i].MaxTime() {
			unchanged = append(unchanged, i)
			continue
		}
		s.objects[i] = latest[position]
		s.changing = append(s.changing, i)
	}
	s.stable = unchanged
	return len(unchanged) == len(keys), nil
}

// readWithLocks reads the keys with some indexes into objects, in a transaction of their own.
func (s *snapshot) readWithLocks(ctx context.Context, keys []ring.Key, indexes []int, objects []vclock.Object) *request.Error {
	memory := s.t.request.Memory.NewSibling()
	defer memory.Release()
	req := Request{Memory: &memory}
	for _, i := range indexes {
		req.Operations = append(req.Operations, Operation{Key: keys[i]})
	}
	part, e := s.t.m.admit(ctx, req)
	if e != nil {
		return e
	}
	defer part.dropReference()
	part.waitUntil = s.t.waitUntil
	part.began = s.t.began

	result, e := part.runWithLocks(ctx)
	s.t.receipt.Attempts += part.receipt.Attempts
	if e != nil {
		return e
	}
	for position, i := range indexes {
		objects[i] = result.Operations[position].Object
	}
	return nil
}

package document

import (
	"bytes"
	"sync"

	"github.com/rondodb/rondo/storage/vclock"
)

// A decoded document can take more than 200 times the size of its text, so limits on the bytes of requests
// do not bound it. It exists only during a computation, so waiting for other documents costs little.
const (
	// memoryUnit is the size in bytes in which Reserve counts. Smaller documents never wait.
	memoryUnit = 8 << 20

	// memoryUnits limits the decoded documents of a process. One that needs more is decoded alone.
	memoryUnits = 12

	// These are upper bounds in bytes, for the parsed JSON and the document together.
	memoryPerField  = 400
	memoryPerObject = 1200 // in addition; a map has room for at least eight fields

	// minFieldSize is the length of the shortest field, `"":1,`. None is shorter when it is encoded.
	minFieldSize = 5
)

var (
	// reservedUnits has an element for each unit in use.
	reservedUnits = make(chan struct{}, memoryUnits)

	// reserving is full while units are taken. Two callers that each had a part could otherwise deadlock.
	reserving = make(chan struct{}, 1)

	// turns lets one caller of each size queue for reserving, so that a backlog of large documents does not
	// starve smaller ones. Sizes stand in for users, whom a replica does not know.
	turns [memoryUnits + 1]sync.Mutex
)

// Reserve waits until there is memory to decode stored versions and JSON texts. The caller must call
// release when it no longer uses the documents. Until then it must not block, and must not call Reserve,
// CheckPatch, WithoutCollected or ExtendsPrunedSum.
func Reserve(versions []vclock.Sibling, texts ...[]byte) (release func()) {
	size := 0
	for i := range versions {
		size += estimateMemory(versions[i].Value)
	}
	for _, text := range texts {
		size += estimateMemory(text)
	}
	units := min(size/memoryUnit, memoryUnits)
	if units == 0 {
		return func() {}
	}

	turns[units].Lock()
	defer turns[units].Unlock()
	reserving <- struct{}{}
	defer func() { <-reserving }()
	for range units {
		reservedUnits <- struct{}{}
	}
	return func() {
		for range units {
			<-reservedUnits
		}
	}
}

// estimateMemory returns about the most bytes that the fields of JSON text or of an encoded document can
// take. Both have a brace for each object.
func estimateMemory(data []byte) int {
	fields := min(len(data)/minFieldSize, MaxFields)
	objects := min(bytes.Count(data, []byte("{")), fields)
	return fields*memoryPerField + objects*memoryPerObject
}

package txn

import (
	"context"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// LoggedWrite is what a committed transaction has written to one key.
type LoggedWrite struct {
	Key    ring.Key
	Object vclock.Object // a register with the revision of the transaction
}

// LogPage is one page of the commit records, in no particular order.
type LogPage struct {
	Transactions [][]LoggedWrite // without their tokens
	Cursor       string          // "" on the last page
	Size         int             // in bytes
}

// ReadLog returns one page of the commit records. A listing includes every record that exists from its first
// page to its last, provided that this node has current bucket settings at the first. memory is as in
// quorum.ListOptions.
func (m *Manager) ReadLog(ctx context.Context, cursor string, memory *budget.Grant) (LogPage, error) {
	position, err := m.parseLogCursor(cursor)
	if err != nil || len(position.replicaCounts) == 0 {
		return LogPage{}, err
	}
	options := quorum.ListOptions{Limit: api.MaxPageKeys, Values: true, MaxBytes: api.MaxTxnWriteBytes, Cursor: position.cursor, Memory: memory}
	slots, err := m.registers.ListSlots(ctx, bucket.TxnSlots(position.replicaCounts[0]), options)
	if err != nil {
		return LogPage{}, err
	}
	page := LogPage{Size: slots.Size}
	for _, object := range slots.Objects {
		decided, err := decodeRecord(object.Siblings[0].Value)
		if err != nil {
			return LogPage{}, request.Reject(api.CodeInternal, "%v", err)
		}
		if writes := decided.loggedWrites(); len(writes) > 0 {
			page.Transactions = append(page.Transactions, writes)
		}
	}

	position.cursor = slots.Cursor
	if slots.Cursor == "" {
		position.replicaCounts = position.replicaCounts[1:]
	}
	page.Cursor = position.String()
	return page, nil
}

// logPosition is where a listing of the commit records continues.
type logPosition struct {
	replicaCounts []int  // of the hidden buckets that are left
	cursor        string // within the first of those
}

// String returns a cursor such as "3,5.CURSOR", or "" at the end.
func (p logPosition) String() string {
	if len(p.replicaCounts) == 0 {
		return ""
	}
	var numbers []string
	for _, n := range p.replicaCounts {
		numbers = append(numbers, strconv.Itoa(n))
	}
	return strings.Join(numbers, ",") + "." + p.cursor
}

func (m *Manager) parseLogCursor(cursor string) (position logPosition, _ error) {
	if cursor == "" {
		return logPosition{replicaCounts: m.config.Buckets.TxnReplicaCounts()}, nil
	}
	numbers, rest, _ := strings.Cut(cursor, ".")
	position.cursor = rest
	for number := range strings.SplitSeq(numbers, ",") {
		n, err := strconv.Atoi(number)
		if err != nil || n < 1 || n > ring.MaxReplicas {
			return logPosition{}, request.Reject(api.CodeInvalidArgument, "the cursor is invalid: use that of the previous page")
		}
		position.replicaCounts = append(position.replicaCounts, n)
	}
	return position, nil
}

func (r *record) loggedWrites() (writes []LoggedWrite) {
	for _, write := range r.writes {
		if !ring.IsHiddenBucket(write.key.Bucket) {
			writes = append(writes, LoggedWrite{Key: write.key, Object: visibleRegister(write.Version)})
		}
	}
	return writes
}

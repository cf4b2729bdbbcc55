package ring

import (
	"encoding/binary"
	"slices"
	"time"
)

// Founding records how a cluster began. Every later layout keeps it, even when no founder is a
// member any more. It is zero in a cluster that was founded by a build that did not record it.
type Founding struct {
	Time     time.Time `json:"time"`     // by the clock of one founder, in milliseconds
	Founders []string  `json:"founders"` // the names of the first members, sorted
}

// NewFoundingLayout is like NewLayout, and also records the members as the founders of the cluster.
func NewFoundingLayout(cluster string, partitions int, founders []Member, now time.Time) (*Layout, error) {
	l, err := NewLayout(cluster, partitions, founders)
	if err != nil {
		return nil, err
	}
	record := binary.BigEndian.AppendUint64(nil, uint64(now.UnixMilli()))
	for _, founder := range l.members {
		record = appendShortString(record, founder.Name)
	}
	return l.withSettings(l.settings.withPart(founding, record))
}

// Founding returns the record of the cluster's founding, which the caller owns.
func (l *Layout) Founding() Founding {
	record := l.Part(founding)
	if record == nil {
		return Founding{}
	}
	r := fieldReader{rest: record}
	out := Founding{Time: time.UnixMilli(int64(r.uint64())).UTC()}
	for len(r.rest) > 0 && !r.truncated {
		out.Founders = append(out.Founders, r.text())
	}
	slices.Sort(out.Founders)
	return out
}

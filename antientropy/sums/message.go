package sums

import (
	"errors"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

const wireVersion = 1

var errMalformed = errors.New("malformed message about sums")

// question asks a node for the sums of some groups within a span.
type question struct {
	span   span
	groups []ring.ReplicaGroup
}

func (q *question) Wire(c *wire.Codec) {
	wire.Int(c, &q.span.from, 0, ring.Leaves)
	wire.Int(c, &q.span.to, 0, ring.Leaves)
	wire.Int(c, &q.span.unit, 0, ring.Leaves)
	c.Check(q.span.from < q.span.to, "an empty span")
	wire.Each(c, &q.groups, 2, func(g *ring.ReplicaGroup) {
		wire.Int(c, &g.Partition, 0, ring.Leaves)
		wire.Int(c, &g.N, 1, ring.Leaves)
	})
}

// answer has the sums of the parts of one group, or those of its keys.
type answer struct {
	mute bool // the node cannot say what is absent
	sums []uint64
	keys []keySum
}

// answers has one answer for each group of a question.
type answers []answer

func (a *answers) Wire(c *wire.Codec) {
	wire.Each(c, (*[]answer)(a), 3, func(a *answer) {
		c.Bools(&a.mute)
		wire.Each(c, &a.sums, 8, c.Fixed)
		wire.Each(c, &a.keys, 10, func(k *keySum) {
			wire.Text(c, &k.bucket)
			wire.Text(c, &k.name)
			c.Fixed(&k.sum)
		})
	})
}

// keySum is the sum of one key.
type keySum struct {
	bucket, name string
	sum          uint64
}

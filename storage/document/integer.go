package document

import (
	"math/big"
	"strconv"
)

// integer is the exact value of a counter: low + carries × 2⁶⁴. Each write keeps a counter within 64 bits,
// but concurrent ones can exceed them together.
type integer struct {
	low     int64
	carries int64
}

func (n integer) fitsInt64() bool { return n.carries == 0 }

func (n integer) plus(delta int64) integer {
	sum := integer{low: n.low + delta, carries: n.carries}
	switch {
	case delta > 0 && sum.low < n.low:
		sum.carries++
	case delta < 0 && sum.low > n.low:
		sum.carries--
	}
	return sum
}

// minus does not negate delta, which would overflow for the lowest one.
func (n integer) minus(delta int64) integer { return n.plus(^delta).plus(1) }

func (n integer) appendDecimal(b []byte) []byte {
	if n.fitsInt64() {
		return strconv.AppendInt(b, n.low, 10)
	}
	exact := new(big.Int).Lsh(big.NewInt(n.carries), 64)
	return exact.Add(exact, big.NewInt(n.low)).Append(b, 10)
}

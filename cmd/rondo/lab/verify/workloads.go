package verify

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Workload is a way to use keys. Each workload has its own keys.
type Workload string

// Workloads.
const (
	// read, merge all versions, add an element, and write with the context of the read
	SetAdd Workload = "set"
	// overwrite hot keys, with the context of the last read or write
	Registers Workload = "registers"
	// put, delete and put again, with and without contexts, on keys that rest in between
	Deletes     Workload = "deletes"
	BlindWrites Workload = "blind"    // put, delete and read, nearly always without a context
	Sessions    Workload = "sessions" // carry one context from node to node, and read with r=1
	Counters    Workload = "counters" // add to numbers, in a bucket that merges
	Ranges      Workload = "ranges"   // write keys of one group, and read parts of it in order
	// change registers in a bucket that is linearizable, and repeat requests
	Linearizable Workload = "linearizable"
	// values that expire after Config.TTL, among others that do not
	Expiring Workload = "expiring"

	Bank   Workload = "bank"   // transfer amounts between accounts in transactions, and read all accounts
	Append Workload = "append" // read lists, and append to them in conditional transactions
	Mixed  Workload = "mixed"  // transactions with all kinds of operations
)

// Workloads returns the default workloads: all but TxnWorkloads, which have their own clients, and
// Expiring, which depends on clocks.
func Workloads() []Workload {
	return []Workload{
		SetAdd, Registers, Deletes, BlindWrites, Sessions, Counters, Ranges, Linearizable,
	}
}

// TxnWorkloads returns the workloads with transactions.
func TxnWorkloads() []Workload { return []Workload{Bank, Append, Mixed} }

func workloadNames() string {
	var names []string
	for w := range plans {
		names = append(names, string(w))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// workloadSpec defines a workload.
type workloadSpec struct {
	// step makes one operation, or a few that belong together; nil = one of the mix
	step func(w *worker, p *keyPool)
	mix  operationMix
	// ops is the number of steps per key in the first generation of keys. The time to check a key
	// grows with its operations times its writes.
	ops int
	// keys multiplies Config.Keys; 0 means 1.
	keys int
	// bucket describes the workload's own bucket, whose name is appended to Config.Bucket. Without a
	// name, the workload uses Config.Bucket.
	bucket bucket
}

var linearizableBucket = bucket{name: "-linearizable", resolve: "siblings", isLinearizable: true}

var plans = map[Workload]workloadSpec{
	SetAdd:    {step: (*worker).addToSet, ops: 150}, // enough to fill most
	Registers: {mix: operationMix{reads: 35, weak: 15, newer: 10, emptyContext: 8}, ops: 2000},
	// with so many keys, some stay deleted long enough to be collected
	Deletes: {
		mix:  operationMix{reads: 35, weak: 3, newer: 2, deletes: 35, emptyContext: 20},
		ops:  2000,
		keys: 3,
	},
	// a checker can say less about writes without a context
	BlindWrites: {mix: operationMix{reads: 45, deletes: 20, blind: 95}, ops: 2000},
	// only the first operation of a session picks a key
	Sessions: {step: (*worker).sessionStep, ops: 2000 / sessionOps},
	Counters: {
		step:   (*worker).counterStep,
		ops:    150,
		bucket: bucket{name: "-counters", resolve: "merge"},
	},
	Ranges: {
		step:   (*worker).rangeStep,
		mix:    operationMix{reads: 15, deletes: 30, emptyContext: 20},
		ops:    2000,
		bucket: bucket{name: "-groups", resolve: "siblings", group: "/"},
	},
	Linearizable: {
		step:   (*worker).linearizableStep,
		ops:    math.MaxInt32, // each key ends on its own
		bucket: linearizableBucket,
	},
	Bank:   {step: (*worker).bankStep, bucket: linearizableBucket},
	Append: {step: (*worker).appendStep, bucket: linearizableBucket},
	Mixed:  {step: (*worker).mixedTxnStep, bucket: linearizableBucket},
	Expiring: {
		mix: operationMix{reads: 45, weak: 15, deletes: 5, emptyContext: 20, expire: 80},
		ops: 2000,
	},
}

// operationMix says how a workload uses its keys, in percent. Contexts come from the client's last
// read or write of the key.
type operationMix struct {
	reads        int // of all operations
	weak         int // of all operations: reads of one replica, which show how stale it is
	newer        int // of all operations: the same with a context
	deletes      int // of all operations; the rest are puts
	emptyContext int // of the puts: with the context of a key that never existed
	blind        int // of all writes: without a context
	expire       int // of the puts: expire after about Config.TTL
}

// mixedStep makes one operation of the workload's mix.
func (w *worker) mixedStep(p *keyPool) {
	k := p.pick(w.random)
	m := p.plan.mix
	token := w.contexts[k.name]
	r := k.readRequest()
	switch n := w.random.IntN(100) - m.reads; {
	case n < 0:
	case n < m.weak:
		r.weak = true
	case n < m.weak+m.newer: // the context may be that of a delete that was collected
		r.weak = true
		r.ContextIn = token
	case n < m.weak+m.newer+m.deletes && (token != "" || m.blind > 0):
		r.Kind = check.Delete
	default:
		r = w.putRequest(k, nil)
		if w.chance(m.expire) {
			span := (0.5 + w.random.Float64()) * float64(w.v.config.TTL)
			r.ttl = max(minTTL, time.Duration(span)).Round(time.Millisecond)
		}
	}
	if r.Kind != check.Read && !w.chance(m.blind) {
		r.ContextIn = token
		if r.Kind == check.Put && (token == "" || w.chance(m.emptyContext)) {
			r.ContextIn = check.EmptyContext
		}
	}
	op := w.executeAndRecord(r)
	if op.Outcome == check.OK && op.ContextOut != "" && (!r.weak || r.ContextIn != "") {
		w.contexts[k.name] = op.ContextOut
	}
}

// addToSet reads a set, merges its versions, adds an element, and writes the result with the
// context of the read. So an acknowledged element is in every version that replaces its own.
func (w *worker) addToSet(p *keyPool) {
	k := p.pick(w.random)
	r := k.readRequest()
	r.weak = w.chance(20)
	seen := w.executeAndRecord(r)
	if r.weak || seen.Outcome != check.OK || w.historyFull || !w.chance(60) || !k.reserveAdd() {
		return
	}
	r = w.putRequest(k, seen.Elements)
	r.ContextIn = cmp.Or(seen.ContextOut, check.EmptyContext)
	w.executeAndRecord(r)
}

// sessionOps is the average number of operations in a session.
const sessionOps = 20

// session carries one context from node to node.
type session struct {
	key   *key
	name  string
	token string
	left  int // operations left
	count int // sessions so far
}

// sessionStep makes one operation of a session, through any node. The node must know what the
// session has seen and written before.
func (w *worker) sessionStep(p *keyPool) {
	s := &w.session
	if s.left == 0 {
		*s = session{
			key:   p.pick(w.random),
			name:  w.base + "-session-" + strconv.Itoa(s.count+1),
			left:  sessionOps/2 + w.random.IntN(sessionOps),
			count: s.count + 1,
		}
	}
	s.left--
	r := s.key.readRequest()
	r.weak = true
	r.ContextIn = s.token
	if !w.chance(70) {
		r = w.putRequest(s.key, nil)
		r.ContextIn = cmp.Or(s.token, check.EmptyContext)
	}
	r.Session = s.name
	op := w.executeAndRecord(r)
	if op.Outcome == check.OK {
		s.token = cmp.Or(op.ContextOut, s.token)
	}
	if op.Session == "" {
		s.left = 0 // the session's context was lost, so start a new session
	}
}

// value is what clients write. Its checksum also covers the key, so bytes that were altered, cut,
// or written to another key are never taken for a value.
type value struct {
	By  string   `json:"by"`            // unique per key: the client and a counter
	Set []string `json:"set,omitempty"` // elements, if it is a set
	Sum string   `json:"sum"`
	Key string   `json:"key"` // for searches
}

// encodeValue returns the bytes of a value.
func encodeValue(key, by string, set []string) []byte {
	v := value{By: by, Set: set, Key: key}
	v.Sum = fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Appendf(nil, "%q %q %q", key, by, set)))
	b, err := json.Marshal(v)
	if err != nil {
		// cannot happen: strings can always be encoded
		panic("verify: encode value: " + err.Error())
	}
	return b
}

// decodeValue returns the name and the elements of a value. If no client wrote these bytes to this
// key, it returns a name that no write has.
func decodeValue(key string, data []byte) (by string, set []string) {
	var v value
	data = bytes.TrimSpace(data)
	if err := json.Unmarshal(data, &v); err != nil || !bytes.Equal(encodeValue(key, v.By, v.Set), data) {
		return "altered: " + string(data[:min(len(data), 200)]), nil
	}
	return v.By, v.Set
}

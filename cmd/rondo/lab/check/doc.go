// Package check verifies a history of client operations against Rondo's guarantees, in the manner
// of Jepsen. It reports each violation with a few operations that prove it. It treats the store as
// a black box, and uses only values, contexts and times, so it can check a model, a simulated
// cluster or real machines.
//
// Each key is checked separately. A "strict" operation is one with R + W > N and no fallback
// replicas. The rules are:
//
//   - lost, stale, zombie, phantom, rejected, duplicate, diverged: the final versions are exactly
//     the writes that no acknowledged write has replaced, and no read returns anything else.
//   - quorum: a strict read includes every strict write that was acknowledged before it began.
//   - backwards: a strict read includes everything that an earlier, completed strict read included.
//   - stale, zombie: once a strict blind write is acknowledged, no strict read returns what was
//     acknowledged or read before that write began. Until then, the write may store its version a
//     second time, so a client that replaces the first one may see it again.
//   - session: a read with a context, or in a session, is at least as new as requested.
//   - receipt: a successful operation has as many acknowledgements, and durable ones, as requested.
//   - expired: no read returns a version after its expiry. From then on it counts as deleted.
//   - linearizable: the operations on a linearizable key have a valid sequential order. Of the
//     other rules, only phantom, rejected, duplicate, diverged and receipt apply to such keys.
//   - lost element: if clients maintain sets by read-modify-write, no acknowledged element is
//     missing.
//   - serializable, balance: transactions are strictly serializable, and transfers keep their total.
//     The keys that transactions share are checked together; see [Op.Steps].
//
// A write with a context replaces exactly what the context covers. The context of a read covers the
// versions returned, and everything that they replaced; that of a write covers the write, and
// everything that it replaced. So the checker knows exactly what each write replaced, with two
// exceptions: a blind write may also replace concurrent writes, and a read does not list the
// deletes that it has seen. For these, the checker keeps a lower and an upper bound, and never
// reports a false violation. The fewer such operations a history has, the stricter the check.
//
// With several regions, the rules for strict operations apply only between operations whose scopes
// overlap; see [Op.Scope].
//
// Operations with fallback replicas have weaker guarantees. Such a write arrives eventually and is
// not undone. Such a read returns nothing that was not written, and nothing older than its context.
// A key whose tombstone was collected is indistinguishable from one that was never written.
//
// TestClaims lists what is not guaranteed. [Shrink] reduces a history to the part that reproduces a
// violation, and [Summarize] computes statistics.
package check

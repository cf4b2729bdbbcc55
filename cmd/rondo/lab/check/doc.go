// Package check judges what the clients of a key-value store have seen. It takes a history of
// operations and reports which promises the history breaks, each with the few operations that prove
// it. It knows nothing about how the store works. It looks only at values, contexts and times, so
// it can judge a model, a cluster in one process, or real machines.
//
// The rules, for each key separately:
//
//   - lost, stale, zombie, phantom, rejected, duplicate, diverged: the final versions are exactly
//     those writes that no acknowledged write has replaced, and no read shows anything else;
//   - quorum: a strict read includes every strict write that was acknowledged before the read
//     began;
//   - backwards: a strict read includes everything that any strict read included that ended before
//     it began;
//   - stale, zombie: once a strict write without a context is acknowledged, no strict read shows
//     what had been acknowledged or shown before the write began. Until then, the write may store
//     its version a second time, and a client that replaces the first one may see it again;
//   - session: a read with a context, or in a session, is at least as new as requested;
//   - receipt: an OK operation was acknowledged by as many replicas as requested, and durably if
//     requested;
//   - expired: a version is not shown after it expires; from then on it counts as deleted, whether
//     collected or not;
//   - linearizable: the keys of linearizable buckets are registers, and have an order that explains
//     all answers. Of the other rules, only phantom, rejected, duplicate, diverged and receipt are
//     for them;
//   - lost element: if clients keep sets, by reading, adding and writing back, no acknowledged
//     element is missing.
//
// A write with a context replaces exactly what the context covers. The context of a read covers the
// versions that the read showed, and everything that those replaced. The context of a write covers
// the write, and everything that it replaced. So the package knows exactly which writes each write
// has replaced, with two exceptions. A write without a context replaces what was acknowledged or
// shown before it, and possibly concurrent writes. And a read does not name the deletes that it
// knows of. In these cases, the package keeps a lower and an upper bound, and never raises a false
// alarm. It judges histories most strictly that have few such operations.
//
// With several regions, the rules about strict operations only apply between those whose scopes
// overlap: see Op.Scope.
//
// Operations in which stand-ins took part have to keep fewer promises. A write that was
// acknowledged with their help arrives eventually, and is not undone. A read that they answered
// shows nothing that does not exist, and nothing older than its context. It makes no visible
// difference whether a delete was collected and nobody remembers the key: a key that was never
// written looks like a deleted one.
//
// None of this makes other keys registers whose reads return the last write: TestClaims lists what
// we do not promise.
//
// Shrink reduces a history to the part that shows a violation. Summarize returns statistics that
// are not part of the verdict.
package check

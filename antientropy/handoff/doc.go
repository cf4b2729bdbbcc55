// Package handoff implements hinted handoff (DeCandia et al., "Dynamo", SOSP 2007, section 4.6). A
// hint records that a node, its target, has missed a write. This package delivers the stored hints
// once the target is reachable, and receives the hints that other nodes deliver.
//
// There are two kinds of hints. An owner's hint refers to the owner's own replica of the key. A
// fallback replica's hint carries the object itself, and may be the only replica of the write.
//
//   - Delivery is at least once. A hint is deleted only after the recipient has confirmed that the
//     object is on its disk or was garbage collected, and only if the hint has not changed since it
//     was read. Merging is idempotent, so lost responses, duplicates and crashes only cost extra work.
//   - A target that no longer owns a key does not receive it. A fallback replica sends the object to
//     all current owners instead.
//
// One request per target is in flight at a time, so a slow target gets fewer. The sender and the
// recipient each throttle their own work while their client requests are slow; see pacing.Throttle.
// After a failed pass, the next one for the same target waits for an exponential backoff (targetState).
//
// # Files
//
//   - delivery.go: the Delivery type, which schedules one pass per target, and reports status
//   - pass.go: one pass over the hints for a target, and the choice of recipients
//   - batch_size.go: smaller batches after failures
//   - receive.go: the recipient's side
//   - messages.go: the wire format
package handoff

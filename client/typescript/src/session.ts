import { targetOf } from "./encoding.js";
import { EXISTS, type Key, NO_CONTEXT } from "./entry.js";
import { isRevision } from "./request.js";

/** The latest context of each key, by target. */
export class Session {
  /** A partial context covers the session's patches, but not the document that they changed. */
  readonly #contexts = new Map<string, { context: string; partial: boolean }>();

  /** Returns the context to send with an action, such as "get" or "patch". */
  context(target: string, action: string): string | undefined {
    const { context, partial } = this.#contexts.get(target) ?? {};
    if (action === "patch" && isCondition(context)) return undefined; // it applies to whatever the value is
    if (partial && (action === "put" || action === "delete")) return undefined; // as for a key that was never seen
    return context;
  }

  /** Stores the context of the response to an action, which may have required a condition. */
  remember(target: string, action: string, { context, versions }: { context: string; versions: unknown[] }, condition?: string): void {
    const earlier = this.context(target, "get");
    // The revision of a patch may include writes that the session has not seen, which a put must not overwrite.
    const mayHideWrites = action === "patch" && isRevision(context) && versions.length === 0;
    if (mayHideWrites && isCondition(earlier) && condition !== earlier) return;

    const isUnread = (!condition || condition === earlier) && !this.context(target, "put");
    const isBlind = isUnread || condition === EXISTS || condition === NO_CONTEXT;
    const partial = action === "patch" && isBlind && versions.length === 0 && !isRevision(context);

    // The revision of a tombstone stops matching when that is garbage collected.
    const isAbsent = action === "delete" || (action === "get" && versions.length === 0);
    const latest = isAbsent && isRevision(context) ? NO_CONTEXT : context;
    // A causal context covers more than NO_CONTEXT. But a linearizable key is never stale.
    const keepsEarlier = latest === NO_CONTEXT && earlier !== undefined && !isRevision(earlier);
    this.#contexts.set(target, { context: keepsEarlier ? earlier : latest, partial });
  }

  /** Removes the contexts of a bucket's keys that begin with a prefix. */
  forget(bucket: string, prefix?: Key): void {
    // Each byte is escaped on its own, so the target of a prefix is a prefix of the targets.
    const start = prefix === undefined ? `/v1/kv/${bucket}/` : targetOf(bucket, prefix);
    for (const target of this.#contexts.keys()) {
      if (target.startsWith(start)) this.#contexts.delete(target);
    }
  }
}

/** Reports whether a linearizable bucket would take a context for a condition. */
function isCondition(context: string | undefined): boolean {
  return context === NO_CONTEXT || isRevision(context);
}

// All times in this file are those of performance.now().

import type { WireEntry } from "./entry.js";
import { aborted, asResult, invalidArgument, LockLostError, RondoError } from "./errors.js";
import { IdempotentWrite, isIdempotencyKeyRejected, type Sender } from "./idempotency.js";
import { queryOf } from "./options.js";
import { markUncertain, type Request } from "./request.js";
import { MAX_BACKOFF_MS, sleep, waitToRetry } from "./retry.js";
import type { Transport } from "./transport.js";

const DEFAULT_LEASE_MS = 30_000;
/** Limits one long poll, during which a waiter cannot detect that its node has stalled. */
const MAX_POLL_MS = 5000;
/** For how long an attempt to take a lock may continue after its caller has given up. */
const ACQUIRE_GRACE_MS = 1000;

// A lock has no queue. Two delays prevent starvation: after a release, clients that have waited longer
// retry earlier, and a client that keeps reacquiring the lock yields.

/** For how long a new waiter lets older ones go first. */
const MAX_HANDOFF_DELAY_MS = 50;
/** For how long a client may keep taking a lock that it has just released. */
const MAX_STREAK_MS = 500;

/** A series of consecutive acquisitions of a lock by one client. */
export interface Streak {
  began: number;
  /** By then, a waiter has had the time to take the released lock. */
  ends: number;
}

/** A lease-based distributed lock. See Client.lock. */
export class Lock {
  readonly #transport: Transport;
  readonly #sender: Sender;
  readonly #get: Request;
  readonly #put: Request;
  readonly #ttl: number;
  /** How long after a write the key is renewed. */
  readonly #renewAfter: number;
  /** Limits one request, so that a renewal has time for several. */
  readonly #attemptTimeout: number;
  readonly #held = new AbortController();

  #token = 0n;
  #revision = "";
  /** A lower bound for the time of the last write. The key expires one TTL later. */
  #lastWrite = 0;
  #streakBegan = 0;
  #renewing: Promise<LockLostError | undefined> | undefined;
  #unlocking: Promise<void> | undefined;

  /** @internal */
  constructor(transport: Transport, target: string, body: string | Uint8Array, ttlMs = DEFAULT_LEASE_MS) {
    if (ttlMs === Infinity) throw invalidArgument("ttlMs is Infinity, but a lock must expire if its holder dies");
    this.#transport = transport;
    this.#ttl = ttlMs;
    this.#renewAfter = ttlMs / 3;
    this.#attemptTimeout = Math.min(ttlMs / 6, 60_000);
    const timeoutMs = Math.min(transport.timeoutMs ?? Infinity, this.#attemptTimeout);
    this.#get = { method: "GET", target, readOnly: true, timeoutMs };
    this.#put = { method: "PUT", target: target + queryOf({ ttlMs }), readOnly: false, timeoutMs, body };
    this.#sender = transport.senders.acquire();
  }

  /**
   * A fencing token that increases with each holder, and exceeds 2^53. The protected resource should
   * reject tokens lower than one it has seen. That stops a paused process that has lost the lock.
   */
  get token(): bigint {
    return this.#token;
  }

  /** Is aborted by unlock, or with a LockLostError as its reason once another client may hold the lock. */
  get signal(): AbortSignal {
    // After a blocked event loop, the caller runs before any timer does.
    if (performance.now() >= this.#safeUntil) this.#held.abort(new LockLostError(new Error("it was not renewed in time")));
    return this.#held.signal;
  }

  /** Until then the key cannot have expired, even with a clock skew of a quarter of the TTL. */
  get #safeUntil(): number {
    return this.#lastWrite + (this.#ttl * 3) / 4;
  }

  /**
   * Releases the lock. Throws LockLostError if it was lost earlier, in which case another client may have
   * done the same work. After any other error, the lease expires.
   */
  unlock(): Promise<void> {
    this.#unlocking ??= this.#release().finally(() => this.#transport.senders.release(this.#sender));
    return this.#unlocking;
  }

  /** @internal Fails only if the signal is aborted, or on a permanent error. */
  async acquire(signal: AbortSignal | undefined): Promise<void> {
    const began = performance.now();
    let streak = this.#transport.streaks.get(this.#get.target);
    if (streak && began - streak.began >= MAX_STREAK_MS) {
      await sleep(streak.ends - began, signal);
      streak = undefined;
    }

    const write = new IdempotentWrite(this.#transport, this.#sender);
    for (let failures = 0; ; ) {
      // An interrupted attempt may still create the key, which would block everyone for a whole lease.
      const error = await withGrace(signal, (extended) => this.#tryAcquire(write, extended)).catch(asResult);
      if (!error) break;
      streak = undefined;
      if (error.code === "precondition_failed") {
        failures = 0;
        // An attempt that old is no longer expected to arrive.
        if (performance.now() - write.issued > this.#ttl) write.uncertain = false;
        await this.#awaitRelease(write, began, signal);
      } else if (isIdempotencyKeyRejected(error) && error.circumstances.followsUncertain) {
        // The outcome of the earlier attempt is unknowable. If it took the lock, the lease expires.
        write.uncertain = false;
      } else if (error.temporary) {
        failures++;
        await waitToRetry(failures, error, { signal });
      } else {
        throw error;
      }
      if (signal?.aborted) throw write.uncertain ? markUncertain(aborted(signal)) : aborted(signal);
    }
    this.#streakBegan = streak?.began ?? performance.now();
    this.#renewing = this.#renew();
  }

  async #tryAcquire(write: IdempotentWrite, signal: AbortSignal | undefined): Promise<undefined> {
    await this.#write(write, { ...this.#put, headers: { "If-None-Match": "*" }, signal });
    this.#token = BigInt(this.#revision);
    write.uncertain = false;
    // The answer may be the replay of a much earlier attempt, whose key has expired or soon will.
    // Only a renewal proves that the lock is still ours.
    while (performance.now() - this.#lastWrite >= this.#renewAfter) {
      const error = await this.#writeIfUnchanged({ ...this.#put, signal });
      if (error) throw markUncertain(error);
    }
    return undefined;
  }

  /** Long-polls the key, and returns when it is worth trying to take it again. */
  async #awaitRelease(write: IdempotentWrite, waitingSince: number, signal: AbortSignal | undefined): Promise<void> {
    let poll = { ...this.#get, signal };
    for (let revision = ""; ; ) {
      const reply = await this.#transport.send<WireEntry>(poll).catch(asResult);
      if (reply.status === 304) return;
      if (reply.status === 404) {
        const waitedSeconds = (performance.now() - waitingSince) / 1000;
        await sleep(MAX_HANDOFF_DELAY_MS / (1 + waitedSeconds), signal);
        return;
      }
      if (reply instanceof RondoError || reply.body.context === revision) {
        // Fall back to polling: the user may not read the key, or the node has too many long polls.
        await sleep(Math.min(this.#ttl / 20, MAX_BACKOFF_MS), signal);
        return;
      }
      if (write.uncertain && revision !== "") return; // the new holder may be our own earlier attempt
      revision = reply.body.context;
      poll = { ...poll, headers: { "If-None-Match": `"${revision}"` }, waitMs: Math.min(this.#ttl / 10, MAX_POLL_MS) };
    }
  }

  /** Renews the lease until unlock, or until the lock is lost. */
  async #renew(): Promise<LockLostError | undefined> {
    while (await sleep(this.#lastWrite + this.#renewAfter - performance.now(), this.signal)) {
      // unlock does not interrupt a renewal, because that would leave the revision unknown.
      const error = await this.#writeIfUnchanged({ ...this.#put, until: this.#safeUntil });
      if (!error) continue;
      const lost = new LockLostError(error);
      this.#held.abort(lost);
      return lost;
    }
    return undefined;
  }

  async #release(): Promise<void> {
    if (!this.signal.aborted) this.#held.abort(); // the getter notices a lease that has run out
    const lost = (await this.#renewing) ?? this.#held.signal.reason;
    if (lost instanceof LockLostError) throw lost;

    const began = performance.now();
    const until = began + this.#renewAfter;
    const error = await this.#writeIfUnchanged({ ...this.#get, method: "DELETE", readOnly: false, until });
    if (error) throw error.code === "precondition_failed" ? new LockLostError(error) : error;

    // A waiter needs about two round trips: one to see the release, and one to take the lock.
    const now = performance.now();
    const ends = now + 2 * MAX_HANDOFF_DELAY_MS + Math.min(2 * (now - began), 1000);
    const { streaks } = this.#transport;
    for (const [target, streak] of streaks) {
      if (streak.ends < now) streaks.delete(target);
    }
    streaks.set(this.#get.target, { began: this.#streakBegan, ends });
  }

  /** Writes or deletes the key if it still has our revision. It retries until the request's signal or time limit. */
  async #writeIfUnchanged(request: Request): Promise<RondoError | undefined> {
    const conditional = { ...request, headers: { "If-Match": `"${this.#revision}"` }, conditions: [this.#revision] };
    const write = new IdempotentWrite(this.#transport, this.#sender);
    for (let tries = 1; ; tries++) {
      const error = await this.#write(write, conditional).then(() => undefined, asResult);
      if (!error?.temporary || !(await waitToRetry(tries, error, request))) return error;
    }
  }

  async #write(write: IdempotentWrite, request: Request): Promise<void> {
    const until = Math.min(performance.now() + this.#attemptTimeout, request.until ?? Infinity);
    const { body } = await write.send<WireEntry>({ ...request, until });
    this.#revision = body.context;
    this.#lastWrite = write.issued;
  }
}

/** Runs an attempt with a signal that is aborted ACQUIRE_GRACE_MS after the caller's. */
async function withGrace<T>(signal: AbortSignal | undefined, attempt: (signal?: AbortSignal) => Promise<T>): Promise<T> {
  if (!signal || signal.aborted) return attempt(signal);
  const extended = new AbortController();
  let timer: ReturnType<typeof setTimeout> | undefined;
  const startTimer = () => {
    timer = setTimeout(() => extended.abort(signal.reason), ACQUIRE_GRACE_MS);
  };
  signal.addEventListener("abort", startTimer);
  try {
    return await attempt(extended.signal);
  } finally {
    signal.removeEventListener("abort", startTimer);
    clearTimeout(timer);
  }
}

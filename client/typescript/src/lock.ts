// All times in this file are those of performance.now().

import { onAbort } from "./abort.js";
import type { WireEntry } from "./entry.js";
import { aborted, asResult, invalidArgument, LockHeldError, LockLostError, RondoError } from "./errors.js";
import { IdempotentWrite, isIdempotencyKeyRejected, type Sender } from "./idempotency.js";
import type { Call, Slot } from "./limiter.js";
import { queryOf } from "./options.js";
import { markUncertain, type Request } from "./request.js";
import { MAX_BACKOFF_MS, sleep, waitBriefly, waitToRetry } from "./retry.js";
import { DEADLINE_MARGIN_MS, type Reply, type Transport } from "./transport.js";
import type { EncodedValue } from "./values.js";

const DEFAULT_LEASE_MS = 30_000;
/** Limits one long poll, during which a waiter cannot detect that its node has stalled. */
const MAX_POLL_MS = 5000;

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

/** A write of a lock's key, which can be sent again until its outcome is known. */
interface LockWrite {
  request: Request;
  state: IdempotentWrite;
  /** The deadline of the latest attempt. */
  until: number;
}

/** A lease-based distributed lock. See Client.lock. */
export class Lock {
  readonly #transport: Transport;
  readonly #sender: Sender;
  readonly #get: Request;
  readonly #put: Request;
  readonly #creation: LockWrite;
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
  /** The last write that was sent. */
  #latest: LockWrite | undefined;
  #streakBegan = 0;
  /** The last attempt to create the key, which can outlast the caller's wait. It is never rejected. */
  #creating: Promise<void> | undefined;
  #renewing: Promise<void> | undefined;
  #unlocking: Promise<RondoError | undefined> | undefined;

  /** @internal */
  constructor(transport: Transport, target: string, { body, contentType }: EncodedValue, ttlMs = DEFAULT_LEASE_MS) {
    if (ttlMs === Infinity) throw invalidArgument("ttlMs is Infinity, but a lock must expire if its holder dies");
    this.#transport = transport;
    this.#ttl = ttlMs;
    this.#renewAfter = ttlMs / 3;
    this.#attemptTimeout = Math.min(ttlMs / 6, transport.timeLimitMs);
    this.#get = { method: "GET", target, readOnly: true };
    this.#put = { method: "PUT", target: target + queryOf({ ttlMs }), readOnly: false, headers: { "Content-Type": contentType }, body };
    this.#sender = transport.senders.acquire();
    this.#creation = this.#newWrite(this.#put, { "If-None-Match": "*" });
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
   * done the same work. If only the release fails, the lease expires. That error is returned instead of
   * thrown, because the work has succeeded, and must not be repeated.
   */
  unlock(): Promise<RondoError | undefined> {
    this.#unlocking ??= this.#release().finally(() => this.#transport.senders.release(this.#sender));
    return this.#unlocking;
  }

  /** @internal Fails only if the signal is aborted, or on a permanent error. */
  acquire(signal: AbortSignal | undefined): Promise<void> {
    return this.#hold(this.#waitAndCreate(signal));
  }

  /** @internal */
  async acquireIfFree(signal: AbortSignal | undefined): Promise<void> {
    const error = await this.#hold(this.#tryAcquire(signal)).catch(asResult);
    if (error) throw error.code === "precondition_failed" ? new LockHeldError() : error;
  }

  /** Renews the lease once an acquisition has succeeded, or else undoes it. */
  async #hold(acquisition: Promise<void>): Promise<undefined> {
    try {
      await acquisition;
    } catch (error) {
      // The key may be ours, and would block everyone for a whole lease. The caller need not wait for its
      // deletion, and already has an error. After another one, the lease expires.
      void this.#undoAcquisition().finally(() => this.#transport.senders.release(this.#sender));
      throw error;
    }
    this.#streakBegan ||= performance.now();
    this.#renewing = this.#renew();
    return undefined;
  }

  /** Deletes the key if an attempt has created it, or may still create it. */
  async #undoAcquisition(): Promise<void> {
    await this.#creating;
    const mayOwnKey = this.#revision !== "" || this.#latest?.state.uncertain;
    if (!mayOwnKey) return;

    const latestStart = this.#creation.until + DEADLINE_MARGIN_MS;
    const error = await this.#deleteKey();
    if (error?.code !== "precondition_failed" || !this.#creation.state.uncertain) return;
    // Another client holds the lock. After its release, a delayed attempt can still create the key, for as
    // long as nodes accept the attempt's deadline.
    await sleep(latestStart - performance.now());
    await this.#deleteKey();
  }

  async #waitAndCreate(signal: AbortSignal | undefined): Promise<void> {
    const began = performance.now();
    let streak = this.#transport.streaks.get(this.#get.target);
    if (streak && began - streak.began >= MAX_STREAK_MS) {
      await sleep(streak.ends - began, signal);
      streak = undefined;
    }

    const write = this.#creation.state;
    for (let failures = 0; ; ) {
      const error = await this.#tryAcquire(signal).catch(asResult);
      if (!error) break;
      streak = undefined;
      if (error.code === "precondition_failed") {
        failures = 0;
        // An attempt that old is no longer expected to arrive.
        if (performance.now() - write.issued > this.#ttl) write.uncertain = false;
        await this.#awaitRelease(began, signal);
      } else if (isIdempotencyKeyRejected(error) && error.circumstances.followsUncertain) {
        // The outcome of the earlier attempt is unknowable. If it took the lock, the lease expires.
        write.uncertain = false;
      } else if (error.temporary) {
        failures++;
        await waitToRetry(failures, error, { signal });
      } else {
        throw write.uncertain ? markUncertain(error) : error;
      }
      if (signal?.aborted) throw write.uncertain ? markUncertain(aborted(signal)) : aborted(signal);
    }
    this.#streakBegan = streak?.began ?? 0;
  }

  async #tryAcquire(signal: AbortSignal | undefined): Promise<void> {
    await this.#create(signal);
    this.#token = BigInt(this.#revision);
    // The answer may be the replay of a much earlier attempt, whose key has expired or soon will.
    // Only a renewal proves that the lock is still ours.
    while (performance.now() - this.#lastWrite >= this.#renewAfter) {
      const error = await this.#writeIfUnchanged(this.#put, { until: performance.now() + this.#ttl, signal });
      if (error) throw markUncertain(error);
    }
  }

  /**
   * Makes one attempt to create the key. If the signal is aborted first, the attempt continues, and its
   * response usually says whether it took the lock. An interrupted attempt would need a replay, which can
   * overtake it, and which takes a free lock that nobody wants.
   */
  #create(signal: AbortSignal | undefined): Promise<void> {
    const call = this.#transport.newCall(signal);
    return new Promise((resolve, reject) => {
      const send = (slot: Slot) => {
        if (signal?.aborted) throw aborted(signal); // just after the call got its slot
        const stopListening = onAbort(signal, () => reject(markUncertain(aborted(signal!))));
        const waitOut: Slot["waitOut"] = (refusal, { until }) => slot.waitOut(refusal, { until, signal });
        return this.#send(this.#creation, { until: call.until }, { ...slot, waitOut }).finally(stopListening);
      };
      this.#creating = this.#transport.requests.run(call, send).then(resolve, reject);
    });
  }

  /** Long-polls the key, and returns when it is worth trying to take it again. */
  async #awaitRelease(waitingSince: number, signal: AbortSignal | undefined): Promise<void> {
    for (let revision = ""; ; ) {
      const reply = await this.#poll(revision, signal).catch(asResult);
      if (reply?.status === 304) return;
      if (reply?.status === 404) {
        const waitedSeconds = (performance.now() - waitingSince) / 1000;
        await sleep(MAX_HANDOFF_DELAY_MS / (1 + waitedSeconds), signal);
        return;
      }
      if (!reply || reply instanceof RondoError || reply.body.context === revision) {
        // Fall back to polling: the user may not read the key, or there are too many long polls.
        await sleep(Math.min(this.#ttl / 20, MAX_BACKOFF_MS), signal);
        return;
      }
      if (this.#creation.state.uncertain && revision !== "") return; // the new holder may be our own earlier attempt
      revision = reply.body.context;
    }
  }

  /** Reads the key. With a revision, it waits for another one, or returns undefined if there is no slot for that. */
  async #poll(revision: string, signal: AbortSignal | undefined): Promise<Reply<WireEntry> | undefined> {
    const transport = this.#transport;
    const until = performance.now() + this.#attemptTimeout;
    if (revision === "") return transport.send(this.#get, { until, signal });
    if (transport.polls.isFull) return undefined;
    const waitMs = Math.min(this.#ttl / 10, MAX_POLL_MS);
    const call = { until: until + waitMs, signal };
    const request = { ...this.#get, headers: { "If-None-Match": `"${revision}"` }, waitMs };
    return transport.polls.run(call, () => transport.sendRound(request, call));
  }

  /** Renews the lease until unlock, or until the lock is lost. */
  async #renew(): Promise<void> {
    while (await sleep(this.#lastWrite + this.#renewAfter - performance.now(), this.signal)) {
      // If unlock interrupts this, the signal keeps its reason, and #deleteKey finds out the revision.
      const error = await this.#writeIfUnchanged(this.#put, { until: this.#safeUntil, signal: this.signal });
      if (error) this.#held.abort(new LockLostError(error));
    }
  }

  async #release(): Promise<RondoError | undefined> {
    if (!this.signal.aborted) this.#held.abort(); // the getter notices a lease that has run out
    await this.#renewing;
    const { reason } = this.#held.signal;
    if (reason instanceof LockLostError) throw reason;

    const began = performance.now();
    const error = await this.#deleteKey();
    if (error?.code === "precondition_failed") throw new LockLostError(error);
    if (error) return error;

    // A waiter needs about two round trips: one to see the release, and one to take the lock.
    const now = performance.now();
    const ends = now + 2 * MAX_HANDOFF_DELAY_MS + Math.min(2 * (now - began), 1000);
    const { streaks } = this.#transport;
    for (const [target, streak] of streaks) {
      if (streak.ends < now) streaks.delete(target);
    }
    streaks.set(this.#get.target, { began: this.#streakBegan, ends });
    return undefined;
  }

  /** Deletes the key if it is still ours. */
  async #deleteKey(): Promise<RondoError | undefined> {
    const call = { until: performance.now() + Math.min(this.#renewAfter, this.#transport.timeLimitMs) };
    if (this.#latest?.state.uncertain) {
      // Its replay reveals the revision. If the replay is applied, a delayed attempt no longer can be.
      const error = await this.#sendUntilAnswered(this.#latest, call);
      if (error) return error;
    }
    return this.#writeIfUnchanged({ ...this.#get, method: "DELETE", readOnly: false }, call);
  }

  #newWrite(request: Request, condition: Record<string, string>): LockWrite {
    const headers = { ...request.headers, ...condition };
    return { request: { ...request, headers }, state: new IdempotentWrite(this.#transport, this.#sender), until: 0 };
  }

  /** Writes or deletes the key if it still has our revision. */
  #writeIfUnchanged(request: Request, call: Call): Promise<RondoError | undefined> {
    const write = this.#newWrite({ ...request, conditions: [this.#revision] }, { "If-Match": `"${this.#revision}"` });
    return this.#sendUntilAnswered(write, call);
  }

  /** Retries a write after temporary errors, until the call ends. */
  async #sendUntilAnswered(write: LockWrite, call: Call): Promise<RondoError | undefined> {
    for (let tries = 1; ; tries++) {
      const error = await this.#transport.leases.run(call, () => this.#send(write, call)).catch(asResult);
      if (!error?.temporary || !(await waitBriefly(tries, error, call))) return error;
    }
  }

  /** Makes one attempt at a write. */
  async #send(write: LockWrite, call: Call, slot?: Slot): Promise<undefined> {
    const until = Math.min(performance.now() + this.#attemptTimeout, call.until);
    this.#latest = write;
    write.until = until;
    const { body } = await write.state.send<WireEntry>(write.request, { until, signal: call.signal }, slot);
    write.state.uncertain = false;
    this.#revision = body.context;
    this.#lastWrite = write.state.issued;
    return undefined;
  }
}

import type { WireEntry } from "./entry.js";
import { asResult, OutcomeUnknownError, RondoError } from "./errors.js";
import type { Call, Slot } from "./limiter.js";
import { isRevision, isTooOldToResend, markUncertain, type Request } from "./request.js";
import { MAX_TRIES, waitBriefly } from "./retry.js";
import { type Reply, type Transport, USUAL_NODE_TIMEOUT_MS } from "./transport.js";

/** Limits how often one write is resent with a corrected clock. */
const MAX_CLOCK_CORRECTIONS = 3;
/** How far the middle of the second in a Date header can be from the node's clock. */
const DATE_ERROR_MS = 500;
/** The resolution of the time in a UUID. */
const TICKS_PER_MS = 4096n;
/** How far a sender's UUIDs may run ahead of the clock to keep growing. */
const MAX_LEAD = 100n * TICKS_PER_MS;

/**
 * A sequence of writes. A linearizable key remembers only the last write of each sender, so a sender
 * has one write in flight at a time, and its UUIDs increase.
 */
export interface Sender {
  name: string;
  /** The time in its last UUID, in ticks since 1970. */
  last: bigint;
}

/** Issues idempotency keys of the form sender/UUID. */
export class Senders {
  readonly #idle: Sender[] = [];
  /** The cluster's clock minus this machine's, in milliseconds. */
  #offset = 0;

  acquire(): Sender {
    return this.#idle.pop() ?? { name: "", last: 0n };
  }

  release(sender: Sender): void {
    this.#idle.push(sender);
  }

  /** Returns a key with a UUID of version 7 (RFC 9562, section 5.7). */
  nextKey(sender: Sender): string {
    const ticks = BigInt(Date.now() + this.#offset) * TICKS_PER_MS;
    // After the clock was set back, the UUIDs could only grow by staying in the future, where nodes
    // refuse them. So the old name is retired.
    if (sender.name === "" || sender.last > ticks + MAX_LEAD) {
      sender.name = randomHex(24);
      sender.last = 0n;
    }
    sender.last = ticks > sender.last ? ticks : sender.last + 1n;
    const time = sender.last.toString(16).padStart(15, "0");
    return `"${sender.name}/${time.slice(0, 8)}-${time.slice(8, 12)}-7${time.slice(12)}-8${randomHex(3)}-${randomHex(12)}"`;
  }

  /** Adopts the time of a Date header that has just arrived, unless it agrees with the present offset. */
  correctClock(date: number | undefined): void {
    if (!date) return;
    const measured = date + DATE_ERROR_MS - Date.now();
    if (Math.abs(measured - this.#offset) > DATE_ERROR_MS) this.#offset = measured;
  }
}

export function randomHex(digits: number): string {
  const bytes = new Uint8Array(digits);
  // Node.js 18 has no global crypto. The digits must be unique, but need not be secret.
  const random = globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256);
  return Array.from(random, (byte) => (byte % 16).toString(16)).join("");
}

/** One write to a linearizable bucket, across all its attempts. */
export class IdempotentWrite {
  /** When the key was issued, in the time of performance.now(). The write was not applied before. */
  issued = 0;
  /** An attempt may have been applied, or may still be, so the key must stay. */
  uncertain = false;
  #key = "";
  #keyIssued = 0;

  constructor(private readonly transport: Transport, private readonly sender: Sender) {}

  /**
   * Sends the write until it gets a definite response. It fails at once if no node is reachable. Renewals and
   * releases of locks omit `slot`, and treat overload like any temporary error.
   */
  async send<Body>(request: Request, call: Call, slot?: Slot): Promise<Reply<Body>> {
    let corrections = 0;
    for (let tries = 1; ; tries++) {
      if (!this.uncertain) {
        // Nodes forget old keys, so a key is kept only for as long as it is needed.
        this.#key = this.transport.senders.nextKey(this.sender);
        this.#keyIssued = Date.now();
        this.issued = performance.now();
      }
      const keyed = { ...request, idempotencyKey: this.#key, keyIssued: this.#keyIssued };
      // A silent node must not use up the time for further rounds.
      const now = performance.now();
      const until = Math.min(call.until, now + Math.max((call.until - now) / 2, USUAL_NODE_TIMEOUT_MS));
      const result = await this.transport.sendRound<Body>(keyed, { until, signal: call.signal }, slot).catch(asResult);
      if (!(result instanceof RondoError)) return result;

      const error = this.uncertain ? markUncertain(result, request.conditions) : result;
      if (isIdempotencyKeyRejected(error)) {
        this.transport.senders.correctClock(error.circumstances.date);
        if (!error.circumstances.followsUncertain && corrections < MAX_CLOCK_CORRECTIONS) {
          corrections++;
          // If a correction has not helped, the key is under heavy contention.
          if (corrections > 1 && !(await waitBriefly(tries, error, call))) throw error;
          continue;
        }
      }
      if (error instanceof OutcomeUnknownError) this.uncertain = true;
      if (slot && error.code === "overloaded") {
        tries--; // only the deadline limits these rounds
        error.circumstances.roundMs = performance.now() - now;
        if (!(await slot.waitOut(error, call))) throw error;
      } else {
        if (!error.temporary || error.code === "unreachable" || tries >= MAX_TRIES) throw error;
        if (!(await waitBriefly(tries, error, call))) throw error;
      }
      if (this.uncertain && isTooOldToResend(keyed)) throw error;
    }
  }
}

/** Sends a write with an idempotency key, so that it can be retried and is still applied at most once. */
export function sendOnce<Body>(transport: Transport, request: Request, call: Call): Promise<Reply<Body>> {
  // The slot comes first, so that the idempotency key does not age in the queue.
  return transport.requests.run(call, async (slot) => {
    const sender = transport.senders.acquire();
    try {
      return await new IdempotentWrite(transport, sender).send<Body>(request, call, slot);
    } finally {
      transport.senders.release(sender);
    }
  }, request.body);
}

/**
 * Sends a patch with the condition EXISTS. That needs an idempotency key to be retried in a linearizable
 * bucket, but a merge bucket refuses one. The client learns the type from the responses.
 */
export async function patchExisting(transport: Transport, bucket: string, request: Request, call: Call): Promise<Reply<WireEntry>> {
  if (!transport.mergeBuckets.has(bucket)) {
    try {
      return await sendOnce<WireEntry>(transport, request, call);
    } catch (error) {
      if (!(error instanceof RondoError) || error.problem.reason !== "not_linearizable") throw error;
      transport.mergeBuckets.add(bucket); // attempts without a response were refused too
    }
  }
  const reply = await transport.send<WireEntry>(request, call);
  if (isRevision(reply.body.context)) transport.mergeBuckets.delete(bucket); // it was dropped and created again
  return reply;
}

/** Reports whether a node found the time in the key too far in the past or in the future. */
export function isIdempotencyKeyRejected(error: RondoError): boolean {
  return error.code === "outcome_expired" || error.code === "idempotency_key_ahead";
}

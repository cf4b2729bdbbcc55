// The deadline of a call, and the limit on requests in flight. All times are those of performance.now().

import { onAbort } from "./abort.js";
import { aborted, notSent, RondoError, withCallerStack } from "./errors.js";
import { isNodeFailure, type Request } from "./request.js";
import { reserveOf, SILENCE_LIMIT_MS, startTimer, waitAfterOverload } from "./retry.js";

export const DEFAULT_TIMEOUT_MS = 15_000;

/** One call of the application, with all its requests and retries. */
export interface Call {
  /** The deadline. */
  until: number;
  readonly signal?: AbortSignal;
  /** The application has set no timeout. */
  readonly hasDefaultLimit?: boolean;
  /** Its write could overwrite newer ones after a wait, so after overload it starts again with a read. */
  readonly isUpdate?: boolean;
  /** When its last round began, after any wait. It is undefined until the call has had a slot. */
  started?: number;
  /** How long the nodes took to refuse it as overloaded. */
  readonly lastRoundMs?: number;
}

/** The permission to have one request in flight. */
export interface Slot {
  /** Lends it to other calls during waitAfterOverload, and reports whether it is back in time. */
  waitOut(refusal: RondoError, call: Call): Promise<boolean>;
  /**
   * Passes it on while its request keeps waiting for a silent node. That takes credit, which only prompt
   * responses earn: if all nodes or the network are slow, more requests would make it worse.
   */
  writeOff(): void;
}

/** Restarts the default time limit, which is there to end calls that get nowhere. */
export function noteProgress(call: Call, at = performance.now(), leftMs = DEFAULT_TIMEOUT_MS): void {
  if (call.hasDefaultLimit) call.until = Math.max(call.until, at + leftMs);
}

// A larger body is an upload. Uploads share this much for each slot: by default 10 MiB, a little less than
// a node accepts from one user. It would receive more only to refuse it.
const BYTES_PER_SLOT = 160 << 10;
// Credit is counted in multiples of the whole limit; see Slot.writeOff.
const MAX_CREDIT = 3;
const FIRST_CREDIT = 0.001; // for one small request; one more upload could overload the network
// The largest body that spends the credit of small requests. Even with all of that spent, such bodies stay
// within the limit on bytes.
const MAX_SMALL_BODY = BYTES_PER_SLOT / (1 + MAX_CREDIT);

/** Returns the size of a body in bytes, or 0 if that is at most MAX_SMALL_BODY. */
function largeBodySize(body: Request["body"] = ""): number {
  if (3 * body.length <= MAX_SMALL_BODY) return 0; // even in UTF-8
  const { length } = typeof body === "string" ? new TextEncoder().encode(body) : body;
  return length > MAX_SMALL_BODY ? length : 0;
}

type Waiter = { bytes: number; grant: () => void };

/** Limits the requests in flight, and the bytes of the uploads among them. */
export class Limiter {
  readonly #slots: number;
  #free: number;
  /** When a node last served a request. */
  #lastServed = -Infinity;
  // Calls that have started go first: otherwise, the write of an update would wait behind a whole burst, and
  // its read would be out of date.
  readonly #started = new Set<Waiter>();
  readonly #fresh = new Set<Waiter>();
  readonly #startedUploads = new Set<Waiter>(); // each strictly in order, so that smaller ones cannot starve a large one
  readonly #freshUploads = new Set<Waiter>();
  #lastUploadServed = -Infinity; // like #lastServed, for the uploads that wait
  #hasUploadFailed = false; // the last one that ended was not served
  #isFreshTurn = false; // the last upload that got a slot was from #startedUploads
  readonly #maxBytes: number;
  #bytes = 0; // of the uploads in flight
  #wasUpload = false; // the last waiter that got a slot
  // Small requests cannot earn credit for uploads, because they are fast on a slow network too.
  readonly #credit = { small: FIRST_CREDIT, upload: 0 };

  constructor(slots: number) {
    this.#slots = slots;
    this.#free = slots;
    this.#maxBytes = Math.max(slots * BYTES_PER_SLOT, 10 << 20);
  }

  get isFull(): boolean {
    return this.#free === 0;
  }

  /** Waits for a slot while the call has enough time, and holds it while `send` runs. */
  async run<T>(call: Call, send: (slot: Slot) => Promise<T>, body?: Request["body"]): Promise<T> {
    if (call.signal?.aborted) throw aborted(call.signal);
    const size = largeBodySize(body);
    const bytes = size > BYTES_PER_SLOT ? size : 0;
    if (bytes > 0 || this.isFull) {
      const error = await this.#wait(call, bytes);
      if (error) throw withCallerStack(error);
    } else {
      this.#free--;
    }
    call.started ??= performance.now();

    const kind = size > 0 ? "upload" : "small";
    const share = Math.min(Math.max(1 / this.#slots, size / this.#maxBytes), 1);
    let state: "held" | "written off" | "released" = "held";
    let granted = performance.now();
    const release = (wasServed: boolean) => {
      if (state === "released") return;
      this.#recordEnd(bytes, wasServed);
      // A large body must show that the network can carry the whole limit within SILENCE_LIMIT_MS. Requests
      // share it equally, so a larger upload has sent no more than this one meanwhile.
      const carried = Math.max(size, Math.min(this.#bytes, size * (this.#slots - this.#free)));
      const promptMs = SILENCE_LIMIT_MS * (size > 0 ? Math.min(carried / this.#maxBytes, 1) : 1);
      if (wasServed && performance.now() - granted < promptMs) this.#credit[kind] = Math.min(this.#credit[kind] + share, MAX_CREDIT);
      if (state !== "written off") this.#passOn(bytes);
      state = "released";
    };
    const writeOff = () => {
      if (state !== "held" || this.#credit[kind] <= 0) return;
      state = "written off";
      this.#credit[kind] -= share;
      this.#passOn(bytes);
    };
    const waitOut: Slot["waitOut"] = async ({ circumstances }, { until, signal }) => {
      release(false);
      // It queues like a new call, so that it starves none, but its deadline is not extended.
      const retry = { until, signal, lastRoundMs: circumstances.roundMs };
      if (!(await waitAfterOverload(retry, circumstances.retryAfterMs))) return false;
      const queued = performance.now();
      if (bytes === 0 && !this.isFull) {
        this.#free--;
      } else if (await this.#wait(retry, bytes)) {
        circumstances.roundMs! += performance.now() - queued; // so that an update or a transaction gives up too
        return false;
      }
      state = "held";
      granted = performance.now();
      call.started = granted; // the wait is not part of the next round
      return true;
    };
    let wasServed = true;
    try {
      return await send({ waitOut, writeOff });
    } catch (error) {
      wasServed = error instanceof RondoError && !isNodeFailure(error);
      if (!(error instanceof RondoError)) throw error;
      throw withCallerStack(error);
    } finally {
      release(wasServed);
    }
  }

  /** Returns undefined once the call has a slot. */
  #wait(call: Call, bytes: number): Promise<RondoError | undefined> {
    let queue = call.started === undefined ? this.#fresh : this.#started;
    if (bytes > 0) queue = call.started === undefined ? this.#freshUploads : this.#startedUploads;
    const leftMs = call.until - performance.now(); // it gets no more back, so endless retries end
    const reserve = call.hasDefaultLimit ? 0 : reserveOf(call);
    const waitLeft = () => call.until - reserve - performance.now();
    const extend = () => {
      if (bytes > 0) noteProgress(call, this.#lastUploadServed, leftMs);
      else if (call.started === undefined) noteProgress(call, this.#lastServed, leftMs);
    };
    return new Promise((resolve) => {
      const leave = (error?: RondoError) => {
        queue.delete(waiter);
        clearTimeout(timer);
        stopListening();
        resolve(error);
        // The next upload may be smaller. Those that share an aborted signal must leave first.
        if (error) queueMicrotask(() => this.#grant());
      };
      const grant = () => {
        extend();
        leave();
      };
      const checkDeadline = () => {
        extend();
        const left = waitLeft();
        if (left > 0) timer = startTimer(checkDeadline, left);
        else leave(notSent());
      };
      let timer = startTimer(checkDeadline, waitLeft());
      const stopListening = onAbort(call.signal, () => leave(aborted(call.signal!)));
      const waiter = { bytes, grant };
      queue.add(waiter);
      this.#grant();
    });
  }

  /** Notes whether the queues have moved with the end of a request. */
  #recordEnd(bytes: number, wasServed: boolean): void {
    if (wasServed) this.#lastServed = performance.now();
    if (bytes > 0) this.#hasUploadFailed = !wasServed;
    const movesUploads = bytes > 0 || (!this.#hasUploadFailed && this.#nextUploadIfItFits());
    if (wasServed && movesUploads) this.#lastUploadServed = this.#lastServed;
  }

  /** Gives a slot and its bytes to the next waiters, or frees them. */
  #passOn(bytes: number): void {
    this.#free++;
    this.#bytes -= bytes;
    this.#grant();
  }

  /** Gives the free slots to uploads and other requests in turn, so that neither starve. */
  #grant(): void {
    while (!this.isFull) {
      let [next] = this.#started.size > 0 ? this.#started : this.#fresh;
      const upload = this.#nextUploadIfItFits();
      if (upload && !(next && this.#wasUpload)) next = upload;
      if (!next) return;
      this.#free--;
      this.#bytes += next.bytes;
      this.#wasUpload = next.bytes > 0;
      if (next === upload) this.#isFreshTurn = this.#startedUploads.has(next);
      next.grant();
    }
  }

  #nextUploadIfItFits(): Waiter | undefined {
    // The two queues take turns, because updates in a loop can keep #startedUploads from ever emptying.
    const [started] = this.#startedUploads;
    const [fresh] = this.#freshUploads;
    const next = this.#isFreshTurn ? (fresh ?? started) : (started ?? fresh);
    return next && (this.#bytes === 0 || this.#bytes + next.bytes <= this.#maxBytes) ? next : undefined;
  }
}

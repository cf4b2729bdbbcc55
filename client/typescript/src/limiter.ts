// The deadline of a call, and the limit on requests in flight. All times are those of performance.now().

import { onAbort } from "./abort.js";
import { aborted, notSent, RondoError, withCallerStack } from "./errors.js";
import { isNodeFailure } from "./request.js";
import { reserveOf, startTimer, waitAfterOverload } from "./retry.js";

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

/** Lends a request's slot to other calls during waitAfterOverload, and reports whether it is back in time. */
export type WaitOutOverload = (refusal: RondoError, call: Call) => Promise<boolean>;

/** Restarts the default time limit, which is there to end calls that get nowhere. */
export function noteProgress(call: Call, at = performance.now()): void {
  if (call.hasDefaultLimit) call.until = Math.max(call.until, at + DEFAULT_TIMEOUT_MS);
}

/** Limits the requests in flight. */
export class Limiter {
  #free: number;
  /** When a node last served a request. */
  #lastServed = -Infinity;
  // The queues hold a function for each waiter. Calls that have started go first: otherwise, the write of
  // an update would wait behind a whole burst, and its read would be out of date.
  readonly #started = new Set<() => void>();
  readonly #fresh = new Set<() => void>();

  constructor(slots: number) {
    this.#free = slots;
  }

  get isFull(): boolean {
    return this.#free === 0;
  }

  /** Waits for a slot while the call has enough time, and holds it while `send` runs. */
  async run<T>(call: Call, send: (waitOut: WaitOutOverload) => Promise<T>): Promise<T> {
    if (call.signal?.aborted) throw aborted(call.signal);
    if (this.isFull) {
      const error = await this.#wait(call);
      if (error) throw withCallerStack(error);
    } else {
      this.#free--;
    }
    call.started ??= performance.now();

    let isHeld = true;
    const waitOut: WaitOutOverload = async ({ circumstances }, { until, signal }) => {
      isHeld = false;
      this.#passOn();
      // It queues like a new call, so that it starves none, but its deadline is not extended.
      const retry = { until, signal, lastRoundMs: circumstances.roundMs };
      if (!(await waitAfterOverload(retry, circumstances.retryAfterMs))) return false;
      const queued = performance.now();
      if (!this.isFull) {
        this.#free--;
      } else if (await this.#wait(retry)) {
        circumstances.roundMs! += performance.now() - queued; // so that an update or a transaction gives up too
        return false;
      }
      isHeld = true;
      call.started = performance.now(); // the wait is not part of the next round
      return true;
    };
    try {
      const result = await send(waitOut);
      this.#lastServed = performance.now();
      return result;
    } catch (error) {
      if (!(error instanceof RondoError)) throw error;
      if (!isNodeFailure(error)) this.#lastServed = performance.now();
      throw withCallerStack(error);
    } finally {
      if (isHeld) this.#passOn();
    }
  }

  /** Returns undefined once the call has a slot. */
  #wait(call: Call): Promise<RondoError | undefined> {
    const queue = call.started === undefined ? this.#fresh : this.#started;
    const reserve = call.hasDefaultLimit ? 0 : reserveOf(call);
    const waitLeft = () => call.until - reserve - performance.now();
    const extend = () => {
      if (call.started === undefined) noteProgress(call, this.#lastServed);
    };
    return new Promise((resolve) => {
      const leave = (error?: RondoError) => {
        queue.delete(grant);
        clearTimeout(timer);
        stopListening();
        resolve(error);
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
      queue.add(grant);
    });
  }

  /** Gives a slot to the next waiter, or frees it. */
  #passOn(): void {
    const [grant] = this.#started.size > 0 ? this.#started : this.#fresh;
    if (grant) grant();
    else this.#free++;
  }
}

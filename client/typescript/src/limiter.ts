// The deadline of a call, and the limit on requests in flight. All times are those of performance.now().

import { onAbort } from "./abort.js";
import { aborted, notSent, RondoError, withCallerStack } from "./errors.js";
import { isNodeFailure } from "./request.js";
import { reserveBefore, startTimer } from "./retry.js";

export const DEFAULT_TIMEOUT_MS = 15_000;

/** One call of the application, with all its requests and retries. */
export interface Call {
  /** The deadline. */
  until: number;
  readonly signal?: AbortSignal;
  /** The application has set no timeout. */
  readonly hasDefaultLimit?: boolean;
  /** It has had a slot. */
  hasStarted?: boolean;
}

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
  async run<T>(call: Call, send: () => Promise<T>): Promise<T> {
    if (call.signal?.aborted) throw aborted(call.signal);
    if (this.isFull) {
      const error = await this.#wait(call);
      if (error) throw withCallerStack(error);
    } else {
      this.#free--;
    }
    call.hasStarted = true;
    try {
      const result = await send();
      this.#lastServed = performance.now();
      return result;
    } catch (error) {
      if (!(error instanceof RondoError)) throw error;
      if (!isNodeFailure(error)) this.#lastServed = performance.now();
      throw withCallerStack(error);
    } finally {
      this.#passOn();
    }
  }

  /** Returns undefined once the call has a slot. */
  #wait(call: Call): Promise<RondoError | undefined> {
    const queue = call.hasStarted ? this.#started : this.#fresh;
    const reserve = call.hasDefaultLimit ? 0 : reserveBefore(call.until);
    const waitLeft = () => call.until - reserve - performance.now();
    const extend = () => {
      if (!call.hasStarted) noteProgress(call, this.#lastServed);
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

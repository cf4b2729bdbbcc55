import { onAbort } from "./abort.js";
import type { RondoError } from "./errors.js";
import type { Call } from "./limiter.js";

/** Limits the rounds of a write with an idempotency key, and the temporary errors of an update. */
export const MAX_TRIES = 10;

const INITIAL_BACKOFF_MS = 25;
export const MAX_BACKOFF_MS = 1000;

/**
 * Sleeps before the next attempt, with jitter so that conflicting clients spread out. Returns false if
 * the signal is aborted first, and at once if the attempt would be after the deadline.
 */
export async function waitToRetry(
  failures: number,
  error: RondoError | undefined,
  { signal, until = Infinity }: Partial<Call>,
): Promise<boolean> {
  const limit = Math.min(INITIAL_BACKOFF_MS * 2 ** failures, MAX_BACKOFF_MS);
  const delay = Math.max((limit * (1 + Math.random())) / 2, error?.circumstances.retryAfterMs ?? 0);
  return performance.now() + delay < until && (await sleep(delay, signal));
}

/** Returns false if the signal is aborted first. */
export function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve(false);
    const wake = () => {
      clearTimeout(timer);
      stopListening();
      resolve(!signal?.aborted);
    };
    const timer = startTimer(wake, ms);
    const stopListening = onAbort(signal, wake);
  });
}

/** Is setTimeout for any duration. */
export function startTimer(callback: () => void, ms: number): ReturnType<typeof setTimeout> {
  const longestTimer = 2 ** 31 - 1; // a longer one would fire at once
  // Node.js keeps a list for each duration, so fractions are expensive.
  return setTimeout(callback, Math.ceil(Math.min(Math.max(ms, 0), longestTimer)));
}

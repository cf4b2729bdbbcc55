import { onAbort } from "./abort.js";
import type { RondoError } from "./errors.js";
import type { Call } from "./limiter.js";

/** Limits the rounds of a write with an idempotency key, and the temporary errors of an update. */
export const MAX_TRIES = 10;

const INITIAL_BACKOFF_MS = 25;
export const MAX_BACKOFF_MS = 1000;
/** Takes the place of a missing Retry-After, as in the results of a batch. */
const MIN_OVERLOAD_DELAY_MS = 1000;
const MAX_RESERVE_MS = 2000;
/** A node is judged by this fixed duration, never by the time that a caller happens to have. */
export const SILENCE_LIMIT_MS = 2000;

/**
 * Sleeps before the next attempt, with jitter so that conflicting clients spread out. Returns false if
 * the signal is aborted first, and at once if the attempt would be after the deadline.
 */
export async function waitToRetry(
  failures: number,
  error: RondoError | undefined,
  { signal, until = Infinity }: Partial<Call>,
): Promise<boolean> {
  if (error?.code !== "overloaded") return waitBriefly(failures, error, { signal, until });
  return waitAfterOverload({ signal, until, lastRoundMs: error.circumstances.roundMs }, error.circumstances.retryAfterMs);
}

/** Like waitToRetry, but without the longer wait after overload, which a lease cannot afford. */
export async function waitBriefly(failures: number, error: RondoError | undefined, { signal, until }: Call): Promise<boolean> {
  const limit = Math.min(INITIAL_BACKOFF_MS * 2 ** failures, MAX_BACKOFF_MS);
  const delay = Math.max((limit * (1 + Math.random())) / 2, error?.circumstances.retryAfterMs ?? 0);
  return performance.now() + delay < until && (await sleep(delay, signal));
}

/**
 * Sleeps after "overloaded". Calls that were refused together must not return together. It leaves
 * time for the next attempt, because one that is cut short would turn a certain refusal into an unknown outcome.
 */
export async function waitAfterOverload(call: Call, retryAfterMs = 0): Promise<boolean> {
  const shortest = Math.max(retryAfterMs, MIN_OVERLOAD_DELAY_MS);
  const longest = Math.min(2 * shortest, call.until - reserveOf(call) - performance.now());
  return longest >= shortest && (await sleep(shortest + Math.random() * (longest - shortest), call.signal));
}

/**
 * Returns how much of the time that is left is kept for the request, not spent waiting. Otherwise, under
 * overload, each slot would go to a call that is about to give up.
 */
export function reserveOf({ until, lastRoundMs = 0 }: Call): number {
  return Math.max(Math.min((until - performance.now()) / 4, MAX_RESERVE_MS), lastRoundMs);
}

/**
 * Reports whether an error that has just arrived says only that the caller's time is over. A node that has
 * had enough time was silent first.
 */
export function isCallersTimeout({ status, code }: { status: number; code?: string }, until: number): boolean {
  return (status === 504 || code === "contention") && until - performance.now() <= MAX_RESERVE_MS;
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

import type { RondoError } from "./errors.js";
import type { Request } from "./request.js";

/** Limits the rounds of a write with an idempotency key, and the temporary errors of an update. */
export const MAX_TRIES = 10;

const INITIAL_BACKOFF_MS = 25;
export const MAX_BACKOFF_MS = 1000;

/**
 * Sleeps before the next attempt, with jitter so that conflicting clients spread out. Returns false if
 * the caller gives up first.
 */
export async function waitToRetry(
  failures: number,
  error: RondoError | undefined,
  { signal, until = Infinity }: Pick<Request, "signal" | "until">,
): Promise<boolean> {
  const limit = Math.min(INITIAL_BACKOFF_MS * 2 ** failures, MAX_BACKOFF_MS);
  const delay = Math.max((limit * (1 + Math.random())) / 2, error?.circumstances.retryAfterMs ?? 0);
  const left = until - performance.now();
  return (await sleep(Math.min(delay, left), signal)) && delay < left;
}

/** Returns false if the signal is aborted first. */
export function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve(false);
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve(!signal?.aborted);
    };
    const longestTimer = 2 ** 31 - 1; // a longer one would fire at once
    const timer = setTimeout(wake, Math.min(Math.max(ms, 0), longestTimer));
    signal?.addEventListener("abort", wake);
  });
}

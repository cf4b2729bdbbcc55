const listeners = new WeakMap<AbortSignal, Set<() => void>>();

function notify(this: AbortSignal): void {
  for (const listener of [...(listeners.get(this) ?? [])]) listener();
}

/**
 * Calls a listener when a signal is aborted, and returns a function that removes it. All calls share one
 * event listener, because Node.js prints a warning if a signal has more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => {};
  const shared = listeners.get(signal) ?? new Set();
  if (shared.size === 0) {
    listeners.set(signal, shared);
    signal.addEventListener("abort", notify);
  }
  shared.add(listener);
  return () => {
    shared.delete(listener);
    if (shared.size === 0) signal.removeEventListener("abort", notify);
  };
}

import { onAbort } from "./abort.js";
import { startTimer } from "./retry.js";

/** The body of a response, as it arrives. */
export interface Reader {
  /** Returns the next part, or undefined at the end. */
  read(): Promise<string | undefined>;
  /** Ends the stream, also for a read that is waiting. */
  cancel(): Promise<void>;
}

/**
 * Yields the complete lines of a stream as they arrive together, and closes it. It ends early if the signal is
 * aborted, or if the stream is silent for as many milliseconds as `patience` returns.
 */
export async function* readLines(reader: Reader, signal: AbortSignal | undefined, patience: () => number): AsyncGenerator<string[]> {
  const cancel = () => void reader.cancel().catch(() => {}); // it fails only if the stream has broken already
  const stopListening = onAbort(signal, cancel);
  try {
    let partial = "";
    while (!signal?.aborted && patience() > 0) {
      const idle = startTimer(cancel, patience());
      const part = await reader.read().finally(() => clearTimeout(idle));
      if (part === undefined) return;
      const lines = part.split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop()!;
      if (lines.length > 0) yield lines.filter((line) => line.trim());
    }
  } finally {
    stopListening();
    cancel();
  }
}

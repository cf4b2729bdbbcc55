import { onAbort } from "./abort.js";
import { startTimer } from "./retry.js";

export type Reader = ReadableStreamDefaultReader<Uint8Array>;

/**
 * Yields the complete lines of a stream, and closes it. It ends early if the signal is aborted, or if the
 * stream is silent for as many milliseconds as `patience` returns.
 */
export async function* readLines(reader: Reader, signal: AbortSignal | undefined, patience: () => number): AsyncGenerator<string> {
  const cancel = () => void reader.cancel().catch(() => {}); // it fails only if the stream has broken already
  const decoder = new TextDecoder();
  const stopListening = onAbort(signal, cancel);
  try {
    let partial = "";
    while (!signal?.aborted && patience() > 0) {
      const idle = startTimer(cancel, patience());
      const read = await reader.read().finally(() => clearTimeout(idle));
      if (read.done) return;
      const lines = decoder.decode(read.value, { stream: true }).split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop()!;
      for (const line of lines) {
        if (line.trim()) yield line;
      }
    }
  } finally {
    stopListening();
    cancel();
  }
}

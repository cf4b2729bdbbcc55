import { checkBucket, escapeKey, prefixQuery } from "./encoding.js";
import { decodeKey, Entry, type Key, NO_CONTEXT, Source, type WireEntry, type WireKey } from "./entry.js";
import { asResult, InvalidArgumentError, type RondoError } from "./errors.js";
import { listEntries } from "./list.js";
import { queryOf, type WatchOptions } from "./options.js";
import { networkError } from "./request.js";
import { waitToRetry } from "./retry.js";
import { type Reader, readLines } from "./stream.js";
import type { Transport } from "./transport.js";

/** A healthy node sends a heartbeat every ten seconds. */
const IDLE_TIMEOUT_MS = 22_000;

/** Follows the keys that a watch has listed. */
const ALL_KEYS_YIELDED = Symbol();

interface WireEvent extends WireEntry {
  key?: WireKey;
  reset?: boolean;
  resume_token?: string;
}

/** One run of Client.watch. */
export class Watcher<T> {
  /** The state that was yielded last for each existing key, by its escaped form. */
  readonly #known = new Map<string, { key: Key; state: string }>();
  /** "" means that all keys must be read. */
  #resumeToken = "";
  /** How far the current stream has come. */
  #phase: "connecting" | "listing" | "following" = "connecting";
  /** A listing was rejected, and none has been completed since. */
  #listingRejected = false;

  constructor(
    private readonly transport: Transport,
    private readonly bucket: string,
    private readonly prefix: Key,
    private readonly options: WatchOptions,
  ) {}

  async *run(): AsyncGenerator<Entry<T>, void> {
    let { onReady } = this.options;
    for await (const item of this.#follow()) {
      if (item !== ALL_KEYS_YIELDED) {
        yield item;
        continue;
      }
      await onReady?.(); // here, no retry loop catches its errors
      onReady = undefined;
    }
  }

  /** Opens one stream after another. */
  async *#follow(): AsyncGenerator<Entry<T> | typeof ALL_KEYS_YIELDED, void> {
    const { signal, onError } = this.options;
    for (let failures = 0; ; failures++) {
      let error: RondoError | undefined;
      try {
        for await (const item of this.#stream()) {
          if (signal?.aborted) return;
          if (item === ALL_KEYS_YIELDED || this.#recordChange(item)) yield item;
        }
      } catch (thrown) {
        error = asResult(thrown);
      }
      if (signal?.aborted) return;

      if (this.#phase === "following") {
        failures = 0; // the node has stopped, or is partitioned
      } else if (this.#phase === "listing" && error instanceof InvalidArgumentError) {
        // A drop of the bucket between two pages invalidates the cursor. The next stream lists the new
        // bucket, so only a repetition is a failure.
        if (this.#listingRejected) await onError?.(Object.assign(error, { temporary: true }));
        this.#listingRejected = true;
      } else if (error) {
        if (!error.temporary) throw error;
        await onError?.(error);
      }
      if (!(await waitToRetry(failures, error, { signal }))) return;
    }
  }

  /** Opens one stream, and yields its keys until it ends. */
  async *#stream(): AsyncGenerator<Entry<T> | typeof ALL_KEYS_YIELDED> {
    this.#phase = "connecting";
    const { signal } = this.options;
    const query = `since=${escapeKey(this.#resumeToken)}${prefixQuery(this.prefix)}${queryOf(this.options)}`;
    const target = `/v1/watch/${checkBucket(this.bucket)}?${query}`;
    const request = { method: "GET", target, readOnly: true, stream: true };
    const { node, body } = await this.transport.sendRound<Reader>(request, this.transport.newCall(signal));
    const onBreak = (cause: unknown) => {
      // A node ends the stream only if it can no longer serve it.
      if (!signal?.aborted) this.transport.rotation.demote(node);
      return networkError(request, node.url, cause);
    };

    for await (const [event, source] of readEvents(body, signal, onBreak)) {
      if (event.reset) {
        this.#phase = "listing";
        this.#resumeToken = "";
        yield* this.#allKeys();
        this.#listingRejected = false;
        yield ALL_KEYS_YIELDED;
      }
      this.#phase = "following";
      this.#resumeToken = event.resume_token ?? this.#resumeToken;
      if (event.key) yield new Entry<T>(this.bucket, decodeKey(event.key), event, source);
    }
  }

  /** Yields the keys that exist, and then those that have disappeared. */
  async *#allKeys(): AsyncGenerator<Entry<T>> {
    const missing = new Map(this.#known);
    const listing = { ...this.options, bucket: this.bucket, query: prefixQuery(this.prefix) };
    for await (const entry of listEntries<T>(this.transport, listing)) {
      missing.delete(escapeKey(entry.key));
      yield entry;
    }
    for (const { key } of missing.values()) yield new Entry<T>(this.bucket, key, { context: NO_CONTEXT }, new Source(""));
  }

  /** Returns false if the same state was yielded last. */
  #recordChange(entry: Entry<T>): boolean {
    const id = escapeKey(entry.key);
    if (!entry.exists) return this.#known.delete(id);
    const state = `${entry.versions.length} ${entry.context}`; // some versions may have expired
    if (this.#known.get(id)?.state === state) return false;
    this.#known.set(id, { key: entry.key, state });
    return true;
  }
}

/** Yields the events of a stream. However that ends, it throws the result of onBreak. */
async function* readEvents(
  reader: Reader,
  signal: AbortSignal | undefined,
  onBreak: (cause: unknown) => RondoError,
): AsyncGenerator<[WireEvent, Source]> {
  try {
    for await (const line of readLines(reader, signal, () => IDLE_TIMEOUT_MS)) yield [JSON.parse(line), new Source(line)];
  } catch (error) {
    throw onBreak(error);
  }
  throw onBreak(new Error("the stream has ended or is silent"));
}

import { checkBucket, escapeKey, prefixQuery } from "./encoding.js";
import { decodeKey, Entry, type Key, NO_CONTEXT, Source, type WireEntry, type WireKey } from "./entry.js";
import { asResult, errorOf, InvalidArgumentError, type Problem, RondoError } from "./errors.js";
import { entryPages } from "./list.js";
import { queryOf, type WatchOptions } from "./options.js";
import { networkError } from "./request.js";
import { waitToRetry } from "./retry.js";
import { type Reader, readLines } from "./stream.js";
import type { Transport } from "./transport.js";

/** A healthy node sends a heartbeat every ten seconds. */
const IDLE_TIMEOUT_MS = 22_000;

/** These exceed a node's pages, so that a slow consumer reaches a token before it stalls the stream. */
const MAX_PAGE_CHANGES = 5000;
const MAX_PAGE_BYTES = 16 << 20;

export interface ChangePage<T = unknown> {
  /** To be applied in order. A deleted or expired key has no versions. */
  changes: Entry<T>[];
  /** Resumes after these changes. It is "" while the copy is incomplete. */
  token: string;
  /** The copy has not caught up yet. */
  more: boolean;
}

/** A reset precedes a listing of all keys, which the next token completes. */
type Item<T> = Entry<T> | { resetReason: string } | { token: string; more: boolean };

interface WireEvent extends WireEntry {
  key?: WireKey;
  reset?: boolean;
  reason?: string;
  resume_token?: string;
  more?: boolean;
  error?: Problem;
}

/** One run of Client.watch or Client.changes. */
export class Watcher<T> {
  /** The state that was yielded last for each existing key. */
  readonly #known = new Map<string, string>();
  #listingOptions: Pick<WatchOptions, "r"> = {};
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

  /** Yields the keys whose state differs from the one that was yielded last. */
  async *run(): AsyncGenerator<Entry<T>, void> {
    let { onReady } = this.options;
    let unlisted = new Set<string>();
    const { signal } = this.options;
    for await (const items of this.#follow()) {
      for (const item of items) {
        if (signal?.aborted) return;
        if (item instanceof Entry) {
          unlisted.delete(item.key);
          if (this.#recordChange(item)) yield item;
        } else if ("resetReason" in item) {
          unlisted = new Set(this.#known.keys());
        } else {
          for (const key of unlisted) {
            this.#known.delete(key);
            unlisted.delete(key);
            yield new Entry<T>(this.bucket, key, { context: NO_CONTEXT }, new Source(""));
            if (signal?.aborted) return;
          }
          if (onReady) await onReady(); // here, no retry loop catches its errors
          onReady = undefined;
        }
      }
    }
  }

  /** Yields all changes after a token. */
  async *pages(token: string, onReset: (reason: string) => unknown): AsyncGenerator<ChangePage<T>, void> {
    this.#resumeToken = token;
    // The listing may reach another region than that of the token.
    if (this.options.r === "local") this.#listingOptions = { r: "each" };
    const changes: Entry<T>[] = [];
    let size = 0;
    const takePage = (more: boolean) => {
      size = 0;
      return { changes: changes.splice(0), token, more };
    };
    for await (const items of this.#follow()) {
      for (const item of items) {
        if (this.options.signal?.aborted) return;
        if (item instanceof Entry) {
          if (changes.length >= MAX_PAGE_CHANGES || size >= MAX_PAGE_BYTES) yield takePage(true);
          changes.push(item);
          for (const version of item.versions) size += version.data.length;
        } else if ("resetReason" in item) {
          token = ""; // after a crash, the old one must not resume a discarded copy
          yield { ...takePage(true), changes: [] };
          await onReset(item.resetReason);
        } else {
          token = item.token;
          yield takePage(item.more);
        }
      }
    }
  }

  /** Passes temporary errors to onError. Here, no retry loop catches what that throws. */
  async *#follow(): AsyncGenerator<Item<T>[], void> {
    for await (const item of this.#reconnect()) {
      if (item instanceof RondoError) await this.options.onError?.(item);
      else yield item;
    }
  }

  /** Opens one stream after another, and yields their items and temporary errors. */
  async *#reconnect(): AsyncGenerator<Item<T>[] | RondoError, void> {
    const { signal } = this.options;
    for (let failures = 0; ; failures++) {
      let error: RondoError | undefined;
      try {
        for await (const item of this.#stream()) {
          if (signal?.aborted) return;
          yield item;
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
        if (this.#listingRejected) yield Object.assign(error, { temporary: true });
        this.#listingRejected = true;
      } else if (error) {
        if (!error.temporary) throw error;
        yield error;
      }
      if (!(await waitToRetry(failures, error, { signal }))) return;
    }
  }

  /** Opens one stream, and yields the items that arrive together, because each step of a generator is costly. */
  async *#stream(): AsyncGenerator<Item<T>[] | RondoError> {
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

    for await (const events of readEvents(body, signal, onBreak)) {
      const items: Item<T>[] = [];
      for (const [event, source] of events) {
        if (event.reset) {
          this.#phase = "listing";
          this.#resumeToken = "";
          yield [...items.splice(0), { resetReason: event.reason ?? "" }];
          yield* entryPages<T>(this.transport, { ...this.options, ...this.#listingOptions, bucket: this.bucket, query: prefixQuery(this.prefix) });
          this.#listingRejected = false;
        }
        this.#phase = "following";
        this.#resumeToken = event.resume_token ?? this.#resumeToken;
        if (event.key) items.push(new Entry<T>(this.bucket, decodeKey(event.key), event, source));
        if (event.reset || event.resume_token) items.push({ token: this.#resumeToken, more: event.more ?? false });
        if (event.error) {
          yield items.splice(0);
          yield errorOf(event.error); // the stream is blocked, and keeps trying
        }
      }
      yield items;
    }
  }

  /** Returns false if the same state was yielded last. */
  #recordChange(entry: Entry<T>): boolean {
    if (!entry.exists) return this.#known.delete(entry.key);
    const state = `${entry.versions.length} ${entry.context}`; // some versions may have expired
    if (this.#known.get(entry.key) === state) return false;
    this.#known.set(entry.key, state);
    return true;
  }
}

/** Yields the events of a stream. However that ends, it throws the result of onBreak. */
async function* readEvents(
  reader: Reader,
  signal: AbortSignal | undefined,
  onBreak: (cause: unknown) => RondoError,
): AsyncGenerator<[WireEvent, Source][]> {
  try {
    for await (const lines of readLines(reader, signal, () => IDLE_TIMEOUT_MS)) {
      yield lines.map((line) => [JSON.parse(line), new Source(line)]);
    }
  } catch (error) {
    throw onBreak(error);
  }
  throw onBreak(new Error("the stream has ended or is silent"));
}

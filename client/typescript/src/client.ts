import { MAX_BATCH, runBatch } from "./batch.js";
import { encodeValue, escapeKey, prefixQuery, targetOf } from "./encoding.js";
import { type Entry, type Key, Result, type WireEntry, type WriteResult } from "./entry.js";
import { asResult, invalidArgument, NotAppliedError, ResultExpiredError, RondoError } from "./errors.js";
import { sendOnce } from "./idempotency.js";
import { listEntries, listKeys, rangeQuery } from "./list.js";
import { Lock } from "./lock.js";
import { type Operation, PreparedOperation, type TxnOperation } from "./operation.js";
import { checkOptions, queryOf, SUPPORTED } from "./options.js";
import type {
  BatchOptions,
  CallOptions,
  CommitOptions,
  Config,
  DeleteOptions,
  FindOptions,
  GetAllOptions,
  GetOptions,
  GroupOptions,
  LockOptions,
  PatchOptions,
  PutOptions,
  ReadOptions,
  UpdateOptions,
  WatchOptions,
} from "./options.js";
import { isRevision } from "./request.js";
import { MAX_TRIES, waitToRetry } from "./retry.js";
import { Session } from "./session.js";
import { Transport } from "./transport.js";
import { commit, Txn, type TxnResult } from "./txn.js";
import { Watcher } from "./watch.js";

/**
 * A client for a Rondo cluster. Create one, and share it. It needs no closing.
 *
 * All calls fail over to other nodes, but the client never repeats a write that could then be applied
 * twice. It throws OutcomeUnknownError instead. After a NotAppliedError, nothing has changed.
 *
 * A browser, however, may resend a write on its own. There, only `once`, a condition or a transaction
 * keeps a write from being applied twice.
 */
export class Client {
  readonly #transport: Transport;
  #session: Session | undefined;

  /**
   * Validates the configuration, but does not connect.
   * @param nodes Addresses in the form "https://host:port", "host:port" (HTTP) or "host" (port 7070).
   */
  constructor(nodes: string | readonly string[], config?: Config);
  /** @internal */
  constructor(shared: Transport);
  constructor(nodes: string | readonly string[] | Transport, config: Config = {}) {
    if (!nodes) throw invalidArgument('give the addresses of the nodes, such as ["127.0.0.1:7070"]');
    this.#transport = nodes instanceof Transport ? nodes : new Transport([nodes].flat(), config);
  }

  /**
   * Returns a client that carries contexts from call to call. It provides read-your-writes and monotonic
   * reads for each key, and its writes replace only the versions that it has seen. Calls for the same key
   * must not overlap. A session remembers every key, so create one for each user or task.
   */
  session(): Client {
    const client = new Client(this.#transport);
    client.#session = new Session();
    return client;
  }

  /** Reads a key with all its versions. A key that does not exist has none, which is not an error. */
  async get<T = unknown>(bucket: string, key: Key, options: GetOptions = {}): Promise<Result<T>> {
    checkOptions(options, SUPPORTED.get);
    return this.#send("GET", bucket, key, options);
  }

  /** Writes a Uint8Array byte for byte, and any other value as JSON, unless contentType says otherwise. */
  async put<T>(bucket: string, key: Key, value: T, options: PutOptions = {}): Promise<WriteResult<T>> {
    checkOptions(options, SUPPORTED.put);
    return this.#send<T>("PUT", bucket, key, options, encodeValue(value, options.contentType));
  }

  /**
   * Changes fields of a JSON object, in a bucket that is linearizable or has resolve=merge. The patch is a
   * JSON merge patch (RFC 7396): null removes a field. `{ $add: n }` increments a counter. In a
   * linearizable bucket, `$min` and `$max` next to `$add` limit the result, or OutOfBoundsError is thrown.
   */
  async patch<T = unknown>(bucket: string, key: Key, patch: object, options: PatchOptions = {}): Promise<WriteResult<T>> {
    checkOptions(options, SUPPORTED.patch);
    return this.#send<T>("PATCH", bucket, key, options, encodeValue(patch));
  }

  /** Deletes a key. Deleting a key that does not exist is not an error. */
  async delete(bucket: string, key: Key, options: DeleteOptions = {}): Promise<WriteResult> {
    checkOptions(options, SUPPORTED.delete);
    return this.#send("DELETE", bucket, key, options);
  }

  /**
   * Reads a key, and replaces all its versions with the result of `merge`. Concurrent writes become
   * siblings. In a linearizable bucket, it is a compare-and-set loop instead.
   *
   * `merge` is called again if the write was certainly not applied, but never after an unknown outcome.
   * If it throws, nothing is written.
   */
  async update<T = unknown>(
    bucket: string,
    key: Key,
    merge: (current: Entry<T>) => T | Promise<T>,
    options: UpdateOptions = {},
  ): Promise<WriteResult<T>> {
    checkOptions(options, SUPPORTED.update);
    const { r, sloppy, signal } = options;
    for (let failures = 0; ; ) {
      let result = await this.#send<T>("GET", bucket, key, { r, sloppy, signal }).catch(asResult);
      if (!(result instanceof RondoError)) {
        const body = encodeValue(await merge(result), options.contentType);
        result = await this.#send<T>("PUT", bucket, key, { ...options, context: result.context }, body).catch(asResult);
      }
      if (!(result instanceof RondoError)) return result;
      if (!(result instanceof NotAppliedError)) throw result;

      // After a conflict, another client has made progress, so that does not use up an attempt.
      if (result.code !== "precondition_failed") {
        failures++;
        const isRetryable = result.temporary || result.code === "too_many_siblings";
        if (!isRetryable || failures === MAX_TRIES) throw result;
      }
      if (!(await waitToRetry(failures, result, options))) throw result;
    }
  }

  /** Yields the keys that begin with a prefix, in no particular order. With "", those are all keys. */
  async *list(bucket: string, prefix: Key, options: ReadOptions = {}): AsyncGenerator<Key, void> {
    checkOptions(options, SUPPORTED.list);
    yield* listKeys(this.#transport, { ...options, bucket, query: prefixQuery(prefix) });
  }

  /** Yields the keys of one key group in order. The prefix must contain the bucket's delimiter, as in "room42/". */
  async *group<T = unknown>(bucket: string, prefix: Key, options: GroupOptions = {}): AsyncGenerator<Entry<T>, void> {
    checkOptions(options, SUPPORTED.group);
    const query = prefixQuery(prefix) + rangeQuery(options);
    yield* listEntries<T>(this.#transport, { ...options, bucket, query, grouped: true });
  }

  /** Yields matching keys in the order of the secondary index `by`, such as "email" or "city,since". */
  async *find<T = unknown>(bucket: string, by: string, options: FindOptions = {}): AsyncGenerator<Entry<T>, void> {
    checkOptions(options, SUPPORTED.find);
    yield* listEntries<T>(this.#transport, { ...options, bucket, query: `&by=${escapeKey(by)}${rangeQuery(options)}` });
  }

  /**
   * Runs up to 1,000 operations on distinct keys, and returns the result or the error of each. It is not
   * a transaction. An error that is thrown applies to all operations.
   */
  async batch<T = unknown>(
    bucket: string,
    operations: readonly Operation[],
    options: BatchOptions = {},
  ): Promise<(Result<T> | RondoError)[]> {
    checkOptions(options, SUPPORTED.batch);
    if (operations.length === 0) return [];
    const prepared = operations.map((fields) => new PreparedOperation(bucket, fields));
    for (const operation of prepared) operation.context ??= this.#session?.get(operation.target);
    const results = await runBatch<T>(this.#transport, bucket, prepared, options);
    for (const [i, result] of results.entries()) {
      if (result instanceof Result) this.#session?.remember(prepared[i]!.target, result.context);
    }
    return results;
  }

  /** Reads any number of keys in batches, and returns them in order. It throws if any read fails. */
  async getAll<T = unknown>(bucket: string, keys: readonly Key[], options: GetAllOptions = {}): Promise<Result<T>[]> {
    checkOptions(options, SUPPORTED.getAll);
    const found: Result<T>[] = [];
    const left = [...keys.keys()];
    while (left.length > 0) {
      const positions = left.splice(0, MAX_BATCH);
      const results = await this.batch<T>(bucket, positions.map((at) => ({ get: keys[at]! })), options);
      const hasProgress = results.some((result) => result instanceof Result);
      for (const [i, result] of results.entries()) {
        if (result instanceof Result) found[positions[i]!] = result;
        else if (result.code === "too_large" && hasProgress) left.push(positions[i]!); // the response was full
        else throw result;
      }
    }
    return found;
  }

  /**
   * Runs up to 100 operations on distinct keys of linearizable buckets as one strictly serializable
   * transaction, at most once. If a condition fails, nothing is written, and `problem.failed` of the
   * PreconditionFailedError lists the operations. See also ResultExpiredError.
   */
  async commit<T = unknown>(operations: readonly TxnOperation[], options: CommitOptions = {}): Promise<TxnResult<T>> {
    checkOptions(options, SUPPORTED.commit);
    const prepared = operations.map(({ bucket, ...fields }) => new PreparedOperation(bucket, fields));
    return commit(this.#transport, this.#session, prepared, options);
  }

  /**
   * Reads keys of linearizable buckets at one instant, calls `body`, commits its writes if none of the
   * keys has changed, and returns its result. If it throws, nothing is written.
   *
   * After a conflict, `body` is called again, so it must have no other side effects. After an
   * OutcomeUnknownError, all of its writes or none may have been applied.
   */
  async transact<R>(
    keys: readonly (readonly [bucket: string, key: Key])[],
    body: (txn: Txn) => R | Promise<R>,
    options: CallOptions = {},
  ): Promise<R> {
    checkOptions(options, SUPPORTED.transact);
    if (!keys.every(Array.isArray)) throw invalidArgument('give the keys as pairs, as in [["accounts", "alice"]]');
    const gets = new Map(keys.map(([bucket, key]) => [targetOf(bucket, key), { bucket, get: key }]));
    for (let tries = 1; ; tries++) {
      const txn = new Txn(await this.#readTogether([...gets.values()], options));
      const value = await body(txn);
      const operations = txn.end();
      if (!operations.some((operation) => operation.isWrite)) return value; // the read was a transaction itself

      const result = await commit(this.#transport, this.#session, operations, options).catch(asResult);
      if (!(result instanceof RondoError)) return value;
      if (!txn.isConflict(result) || !(await waitToRetry(tries, result, options))) throw result;
    }
  }

  /**
   * Yields the existing keys that begin with a prefix, and then each key when it changes. A deleted or
   * expired key has no versions. Changes may be coalesced, but a key's final state is always delivered,
   * even across node failures. For that, the watch keeps a few hundred bytes per key.
   *
   * It ends when the signal is aborted or the caller leaves the loop, and throws only permanent errors.
   */
  async *watch<T = unknown>(bucket: string, prefix: Key, options: WatchOptions = {}): AsyncGenerator<Entry<T>, void> {
    checkOptions(options, SUPPORTED.watch);
    yield* new Watcher<T>(this.#transport, bucket, prefix, options).run();
  }

  /**
   * Waits until it has created a key of a linearizable bucket with `value`, which should identify the
   * holder. It keeps waiting through temporary errors. The lease is renewed until `unlock`, as long as
   * the event loop is not blocked.
   */
  async lock(bucket: string, key: Key, value: unknown, options: LockOptions = {}): Promise<Lock> {
    checkOptions(options, SUPPORTED.lock);
    const lock = new Lock(this.#transport, targetOf(bucket, key), encodeValue(value), options.ttlMs);
    await lock.acquire(options.signal);
    return lock;
  }

  async #send<T>(
    method: string,
    bucket: string,
    key: Key,
    options: GetOptions & PutOptions,
    body?: string | Uint8Array,
  ): Promise<Result<T>> {
    const target = targetOf(bucket, key);
    const isConditional = options.ifAbsent || options.ifMatch !== undefined;
    const context = options.context ?? (isConditional ? undefined : this.#session?.get(target));
    const headers: Record<string, string> = {};
    if (context) headers["Rondo-Context"] = context;
    if (options.ifAbsent) headers["If-None-Match"] = "*";
    if (options.ifMatch) headers["If-Match"] = `"${options.ifMatch}"`;
    if (options.contentType || typeof body === "string") headers["Content-Type"] = options.contentType ?? "application/json";
    const request = {
      method,
      target: target + queryOf(options),
      readOnly: method === "GET",
      headers,
      body,
      conditions: [options.ifMatch ?? context],
      signal: options.signal,
    };

    const once = !request.readOnly && (options.once || isConditional || isRevision(context));
    const reply = await (once ? sendOnce<WireEntry>(this.#transport, request) : this.#transport.send<WireEntry>(request));
    const result = new Result<T>(bucket, key, reply.body, reply.source);
    this.#session?.remember(target, result.context);
    if (reply.body.result_expired) throw new ResultExpiredError(result);
    return result;
  }

  /** Reads keys in one transaction. Like update, it retries a few times after temporary errors. */
  async #readTogether(gets: TxnOperation[], options: CallOptions): Promise<Entry[]> {
    if (gets.length === 0) return [];
    for (let tries = 1; ; tries++) {
      const result = await this.commit(gets, options).catch(asResult);
      if (!(result instanceof RondoError)) return result.results;
      if (!result.temporary || tries === MAX_TRIES || !(await waitToRetry(tries, result, options))) throw result;
    }
  }
}

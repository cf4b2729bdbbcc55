import { type BatchResult, MAX_BATCH, runBatch } from "./batch.js";
import { type BucketSettings, configureBucket, deletePrefix, dropBucket, dropIndex } from "./buckets.js";
import { escapeKey, keyText, prefixQuery, targetOf } from "./encoding.js";
import { type Entry, EXISTS, type Key, NO_CONTEXT, type PastVersion, ReadResult, type Version, type WireEntry, WriteResult } from "./entry.js";
import { aborted, asResult, invalidArgument, NotAppliedError, ResultExpiredError, RondoError, withCallerStack } from "./errors.js";
import { type Job, pastVersions, undo } from "./history.js";
import { patchExisting, sendOnce } from "./idempotency.js";
import { type Call, noteProgress } from "./limiter.js";
import { countKeys, entryPages, keyPages, type Listing, listPage, type Page, rangeQuery } from "./list.js";
import { Lock } from "./lock.js";
import { StoredNumbers } from "./numbers.js";
import { type Operation, PreparedOperation, type TxnOperation } from "./operation.js";
import { checkOptions, queryOf, SUPPORTED, timeQuery } from "./options.js";
import type {
  BatchOptions,
  BucketConfig,
  CallOptions,
  ChangesOptions,
  CommitOptions,
  Config,
  CountOptions,
  DeleteOptions,
  FieldOptions,
  FindOptions,
  GetAllOptions,
  GetOptions,
  GroupOptions,
  HistoryOptions,
  IntervalOptions,
  ListOptions,
  LockOptions,
  PageOptions,
  PastOptions,
  PatchOptions,
  PutOptions,
  UndoOptions,
  UpdateOptions,
  WatchOptions,
} from "./options.js";
import { isRevision } from "./request.js";
import { MAX_TRIES, waitToRetry } from "./retry.js";
import { Session } from "./session.js";
import { type Reply, Transport } from "./transport.js";
import { commit, Txn, type TxnResult } from "./txn.js";
import { type EncodedValue, encodeValue, JSON_TYPE } from "./values.js";
import { type ChangePage, Watcher } from "./watch.js";

/** A request for one key. */
interface KeyRequest {
  action: "get" | "put" | "patch" | "delete";
  bucket: string;
  key: Key;
  options: GetOptions & PutOptions;
  value?: EncodedValue;
  /** When the value expires, in place of a TTL. */
  expires?: string;
}

/**
 * A client for a Rondo cluster. Create one, and share it. It needs no closing.
 *
 * All calls fail over to other nodes, but the client never repeats a write that could then be applied
 * twice. It throws OutcomeUnknownError instead. After a NotAppliedError, nothing has changed.
 */
export class Client {
  readonly #transport: Transport;
  #session: Session | undefined;

  /**
   * Validates the configuration, but does not connect.
   * @param nodes Addresses in the form "https://host:port", "host:port" (HTTP) or "host" (port 7070), as a list
   * or separated by commas.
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
   * reads for each key, and its writes replace only the versions that it has seen. In a linearizable bucket,
   * a put or delete of a key that has changed since therefore throws PreconditionFailedError. Patches have
   * no such condition, and count as such a change unless they return the value.
   *
   * Calls for the same key must not overlap. A session remembers every key, so create one for each user
   * or task.
   */
  session(): Client {
    const client = new Client(this.#transport);
    client.#session = new Session();
    return client;
  }

  /** Reads a key with all its versions. A key that does not exist has none, which is not an error. */
  async get<T = unknown>(bucket: string, key: Key, options: GetOptions = {}): Promise<ReadResult<T>> {
    checkOptions(options, SUPPORTED.get);
    this.#checkFields(options);
    return this.#read(this.#newCall(options), bucket, key, options);
  }

  /**
   * Writes a Uint8Array byte for byte, and any other value as JSON, unless contentType says otherwise. It
   * refuses what would come back as something else, such as a Date, a Set or a field that is undefined.
   */
  async put<T>(bucket: string, key: Key, value: T, options: PutOptions = {}): Promise<WriteResult<T>> {
    checkOptions(options, SUPPORTED.put);
    return this.#write(this.#newCall(options), { action: "put", bucket, key, options, value: encodeValue(value, options.contentType) });
  }

  /**
   * Changes fields of a JSON object, in a bucket that is linearizable or has resolve=merge. The patch is a
   * JSON merge patch (RFC 7396): null removes a field. `{ $add: n }` increments a counter. In a
   * linearizable bucket, `$min` and `$max` next to `$add` limit the result, or OutOfBoundsError is thrown.
   */
  async patch<T = unknown>(bucket: string, key: Key, patch: object, options: PatchOptions = {}): Promise<WriteResult<T>> {
    checkOptions(options, SUPPORTED.patch);
    return this.#write(this.#newCall(options), { action: "patch", bucket, key, options, value: encodeValue(patch, JSON_TYPE) });
  }

  /** Deletes a key. Deleting a key that does not exist is not an error. */
  async delete(bucket: string, key: Key, options: DeleteOptions = {}): Promise<WriteResult> {
    checkOptions(options, SUPPORTED.delete);
    return this.#write(this.#newCall(options), { action: "delete", bucket, key, options });
  }

  /**
   * Reads a key, and replaces all its versions with the result of `merge`. Concurrent writes become
   * siblings. In a linearizable bucket, it is a compare-and-set loop instead.
   *
   * The value keeps its content type and its expiry, unless contentType or ttlMs is set. Of siblings, those
   * are the type of the newest, and the latest expiry.
   *
   * Numbers that `merge` passes on keep their digits. For that, it receives an integer beyond 2^53 as a
   * bigint, and a decimal that a number would round as a Number object.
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
    const { r, sloppy } = options;
    const call = { ...this.#newCall(options), isUpdate: true };
    let failures = 0;
    for (let tries = 0; ; tries++) {
      const numbers = new StoredNumbers();
      const current = await this.#read<T>(call, bucket, key, { r, sloppy }, numbers).catch(asResult);
      const result = current instanceof RondoError ? current : await this.#replace(call, current, numbers, merge, options);
      if (!(result instanceof RondoError)) return result;
      if (!(result instanceof NotAppliedError)) throw result;

      // After a conflict, another client has made progress, so that does not use up an attempt. Nor does overload.
      if (result.code !== "precondition_failed" && result.code !== "overloaded") {
        failures++;
        const isRetryable = result.temporary || result.code === "too_many_siblings";
        if (!isRetryable || failures === MAX_TRIES) throw result;
      }
      if (!(await waitToRetry(tries, result, call))) throw call.signal?.aborted ? aborted(call.signal) : result;
    }
  }

  /** Yields the keys that begin with a prefix, in no particular order. Without one, those are all keys. */
  async *list(bucket: string, ...rest: [prefix?: Key, options?: ListOptions]): AsyncGenerator<string, void> {
    const [prefix, options] = prefixAndOptions(rest);
    checkOptions(options, SUPPORTED.list);
    for await (const page of keyPages(this.#transport, { ...options, bucket, query: prefixQuery(prefix) })) {
      for (const key of page) yield key;
    }
  }

  /** Yields the keys that `list` does, with their values. */
  async *scan<T = unknown>(bucket: string, ...rest: [prefix?: Key, options?: ListOptions & FieldOptions]): AsyncGenerator<Entry<T>, void> {
    const [prefix, options] = prefixAndOptions(rest);
    checkOptions(options, SUPPORTED.scan);
    for await (const page of entryPages<T>(this.#transport, { ...options, bucket, query: prefixQuery(prefix) })) {
      for (const entry of page) yield entry;
    }
  }

  /** Yields the keys of one key group in order. The prefix must contain the bucket's delimiter, as in "room42/". */
  async *group<T = unknown>(bucket: string, prefix: Key, options: GroupOptions = {}): AsyncGenerator<Entry<T>, void> {
    checkOptions(options, SUPPORTED.group);
    for await (const page of entryPages<T>(this.#transport, groupListing(bucket, prefix, options))) {
      for (const entry of page) yield entry;
    }
  }

  /** Yields matching keys in the order of the secondary index `by`, such as "email" or "city,since". */
  async *find<T = unknown>(bucket: string, by: string, options: FindOptions = {}): AsyncGenerator<Entry<T>, void> {
    checkOptions(options, SUPPORTED.find);
    for await (const page of entryPages<T>(this.#transport, indexListing(bucket, by, options))) {
      for (const entry of page) yield entry;
    }
  }

  /**
   * Returns how many keys `list`, `group` or `find` would yield, without fetching them. A long count takes
   * several requests, each with its own time limit.
   */
  async count(bucket: string, options: CountOptions = {}): Promise<number> {
    checkOptions(options, SUPPORTED.count);
    return countKeys(this.#transport, bucket, options);
  }

  /** Returns one page of the keys that begin with a prefix, with their values. */
  async listPage<T = unknown>(bucket: string, ...rest: [prefix?: Key, options?: PageOptions]): Promise<Page<T>> {
    const [prefix, options] = prefixAndOptions(rest);
    checkOptions(options, SUPPORTED.listPage);
    return listPage(this.#transport, { ...options, bucket, query: prefixQuery(prefix) });
  }

  /** Returns one page of what `group` yields. */
  async groupPage<T = unknown>(bucket: string, prefix: Key, options: GroupOptions & PageOptions = {}): Promise<Page<T>> {
    checkOptions(options, SUPPORTED.groupPage);
    return listPage(this.#transport, groupListing(bucket, prefix, options));
  }

  /** Returns one page of what `find` yields. */
  async findPage<T = unknown>(bucket: string, by: string, options: FindOptions & PageOptions = {}): Promise<Page<T>> {
    checkOptions(options, SUPPORTED.findPage);
    return listPage(this.#transport, indexListing(bucket, by, options));
  }

  /** Yields the writes and deletes of a key, newest first, in a bucket with keepHistoryMs. */
  async *history<T = unknown>(bucket: string, key: Key, options: HistoryOptions = {}): AsyncGenerator<PastVersion<T>, void> {
    checkOptions(options, SUPPORTED.history);
    yield* pastVersions<T>(this.#transport, bucket, key, options);
  }

  /** Is like `list`, for the keys that were written or deleted in an interval. */
  async *listChanged(bucket: string, prefix: Key, options: IntervalOptions): AsyncGenerator<string, void> {
    checkOptions(options, SUPPORTED.listChanged);
    let query = prefixQuery(prefix) + timeQuery("changed_since", options.since);
    if ("until" in options) query += timeQuery("changed_until", options.until);
    for await (const page of keyPages(this.#transport, { signal: options.signal, bucket, query })) {
      for (const key of page) yield key;
    }
  }

  /** Permanently deletes a key with its history. It needs the write and manage grants. */
  async erase(bucket: string, key: Key, options: CallOptions = {}): Promise<WriteResult> {
    checkOptions(options, SUPPORTED.call);
    const target = targetOf(bucket, key);
    const request = { method: "DELETE", target: `${target}&erase=true`, readOnly: false };
    const { body, source } = await this.#transport.send<WireEntry>(request, this.#newCall(options));
    const result = new WriteResult(bucket, key, body, source);
    this.#session?.remember(target, "delete", result);
    return result;
  }

  /**
   * Reverts the changes of an interval, and waits for that job. It needs the admin grant. If the job fails, or the
   * signal or an error ends the wait, OutcomeUnknownError has it in `problem.job`. The signal does not
   * cancel the job.
   */
  async undo(bucket: string, options: UndoOptions): Promise<Job> {
    checkOptions(options, SUPPORTED.undo);
    return undo(this.#transport, bucket, options);
  }

  /**
   * Runs up to 1,000 operations on distinct keys, and returns the result or the error of each. It is not
   * a transaction. An error that is thrown applies to all operations.
   */
  async batch<T = unknown>(
    bucket: string,
    operations: readonly Operation[],
    options: BatchOptions = {},
  ): Promise<BatchResult<T>[]> {
    checkOptions(options, SUPPORTED.batch);
    return operations.length === 0 ? [] : this.#batch(this.#newCall(options), bucket, operations, options);
  }

  /** Reads any number of keys in batches, and returns them in order. It throws if any read fails. */
  async getAll<T = unknown>(bucket: string, keys: readonly Key[], options: GetAllOptions = {}): Promise<ReadResult<T>[]> {
    checkOptions(options, SUPPORTED.getAll);
    const call = this.#newCall(options);
    const found: ReadResult<T>[] = [];
    const left = [...keys.keys()];
    while (left.length > 0) {
      const positions = left.splice(0, MAX_BATCH);
      const results = await this.#batch<T>(call, bucket, positions.map((at) => ({ get: keys[at]! })), options);
      const hasProgress = results.some((result) => result instanceof ReadResult);
      for (const [i, result] of results.entries()) {
        const isOmitted = result instanceof RondoError && result.code === "too_large" && hasProgress; // the response was full
        if (result instanceof ReadResult) found[positions[i]!] = result;
        else if (isOmitted) left.push(positions[i]!);
        else throw result;
      }
      noteProgress(call);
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
    return commit(this.#transport, this.#newCall(options), this.#session, prepared, options);
  }

  /**
   * Reads keys of linearizable buckets at one instant, calls `body`, commits its writes if none of the
   * keys has changed, and returns its result. If it throws, nothing is written.
   *
   * After a conflict, `body` is called again, so it must have no other side effects. After an
   * OutcomeUnknownError, all of its writes or none may have been applied. Numbers are treated as in `update`.
   */
  async transact<R>(
    keys: readonly (readonly [bucket: string, key: Key])[],
    body: (txn: Txn) => R | Promise<R>,
    options: CallOptions = {},
  ): Promise<R> {
    checkOptions(options, SUPPORTED.call);
    if (!keys.every(Array.isArray)) throw invalidArgument('give the keys as pairs, as in [["accounts", "alice"]]');
    const gets = new Map(keys.map(([bucket, key]) => [targetOf(bucket, key), new PreparedOperation(bucket, { get: key })]));
    const call = this.#newCall(options);
    for (let tries = 1; ; tries++) {
      const numbers = new StoredNumbers();
      const txn = new Txn(await this.#readTogether(call, [...gets.values()], numbers), numbers);
      const value = await body(txn);
      const operations = txn.end();
      if (!operations.some((operation) => operation.isWrite)) return value; // the read was a transaction itself

      const result = await commit(this.#transport, call, this.#session, operations, {}).catch(asResult);
      if (!(result instanceof RondoError)) return value;
      if (!txn.isConflict(result) || !(await waitToRetry(tries, result, call))) throw result;
    }
  }

  /**
   * Yields the existing keys that begin with a prefix, and then each key when it changes. A deleted or
   * expired key has no versions. Changes may be coalesced, but a key's final state is always delivered,
   * even across node failures. For that, the watch keeps a few hundred bytes per key.
   *
   * It ends when the signal is aborted or the caller leaves the loop, and throws only permanent errors.
   */
  async *watch<T = unknown>(bucket: string, ...rest: [prefix?: Key, options?: WatchOptions]): AsyncGenerator<Entry<T>, void> {
    const [prefix, options] = prefixAndOptions(rest);
    checkOptions(options, SUPPORTED.watch);
    yield* new Watcher<T>(this.#transport, bucket, prefix, options).run();
  }

  /**
   * Preview: keeps a copy of the keys that begin with a prefix up to date. For every page, even an empty one,
   * apply its changes and save its token, together. It ends like `watch`. The default for r is "quorum",
   * because a listing at the bucket's level could be stale.
   */
  changes<T = unknown>(bucket: string, prefix: Key, options: ChangesOptions): AsyncGenerator<ChangePage<T>, void> {
    if (typeof options?.onReset !== "function") throw invalidArgument('onReset must be a function that discards your copy, as in changes(bucket, "", { since, onReset })');
    checkOptions(options, SUPPORTED.changes);
    return new Watcher<T>(this.#transport, bucket, prefix, { ...options, r: options.r ?? "quorum" }).pages(options.since ?? "", options.onReset);
  }

  /**
   * Waits until it has created a key of a linearizable bucket, even through temporary errors: timeoutMs
   * limits only each attempt. The lease is renewed until `unlock`, as long as the event loop is not blocked.
   *
   * If it fails during or after an attempt that may create the key, it finishes that attempt and deletes the
   * key in the background. That keeps Node.js running, for no longer than the TTL plus 2 s.
   */
  async lock(bucket: string, key: Key, options: LockOptions = {}): Promise<Lock> {
    const lock = this.#newLock(bucket, key, options);
    await lock.acquire(options.signal);
    return lock;
  }

  /** Is like `lock`, but makes only one attempt. Throws LockHeldError if another client holds the lock. */
  async tryLock(bucket: string, key: Key, options: LockOptions = {}): Promise<Lock> {
    const lock = this.#newLock(bucket, key, options);
    await lock.acquireIfFree(options.signal);
    return lock;
  }

  /**
   * Changes the given settings of a bucket, and returns all of them. It needs the manage grant. Repeating it
   * changes nothing, and it never drops an index, so an application can call it whenever it starts.
   *
   * n, group, consistency and resolve "merge" must be set before the first write to the bucket.
   */
  async configureBucket(bucket: string, config: BucketConfig, options: CallOptions = {}): Promise<BucketSettings> {
    checkOptions(options, SUPPORTED.call);
    return configureBucket(this.#transport, this.#newCall(options), bucket, config);
  }

  /** Removes a secondary index, if the bucket has it. It needs the manage grant. */
  async dropIndex(bucket: string, index: string, options: CallOptions = {}): Promise<void> {
    checkOptions(options, SUPPORTED.call);
    await dropIndex(this.#transport, this.#newCall(options), bucket, index);
  }

  /** Permanently removes a bucket with its keys and settings. It needs the manage grant. */
  async dropBucket(bucket: string, options: CallOptions = {}): Promise<void> {
    checkOptions(options, SUPPORTED.call);
    await dropBucket(this.#transport, this.#newCall(options), bucket);
    this.#session?.forget(bucket); // nodes reject the contexts of a dropped bucket
  }

  /**
   * Deletes all keys that begin with a prefix, which must not be empty, and returns their number. It is not
   * atomic: after OutcomeUnknownError, call it again to delete the rest. Unless timeoutMs or the signal limits
   * it, it continues for as long as it makes progress.
   */
  async deletePrefix(bucket: string, prefix: Key, options: CallOptions = {}): Promise<number> {
    checkOptions(options, SUPPORTED.call);
    const deleted = await deletePrefix(this.#transport, this.#newCall(options), bucket, prefix);
    this.#session?.forget(bucket, prefix); // their revisions would no longer match
    return deleted;
  }

  #newCall({ signal }: CallOptions): Call {
    return this.#transport.newCall(signal);
  }

  /** The past cannot be as new as the contexts of a session, and must not take it back in time. */
  #sessionFor({ at }: PastOptions): Session | undefined {
    return at === undefined ? this.#session : undefined;
  }

  #checkFields(options: FieldOptions & PastOptions): void {
    if (options.fields && this.#sessionFor(options)) throw invalidArgument('the next put of a session would erase the other fields: use "fields" outside it');
  }

  #newLock(bucket: string, key: Key, options: LockOptions): Lock {
    checkOptions(options, SUPPORTED.lock);
    const { value = new Uint8Array(), ttlMs } = options;
    return new Lock(this.#transport, targetOf(bucket, key), encodeValue(value), ttlMs);
  }

  async #read<T>(call: Call, bucket: string, key: Key, options: GetOptions, numbers?: StoredNumbers): Promise<ReadResult<T>> {
    const { body, source } = await this.#send(call, { action: "get", bucket, key, options });
    source.numbers = numbers;
    const result = new ReadResult<T>(bucket, key, body, source);
    this.#sessionFor(options)?.remember(targetOf(bucket, key), "get", result);
    return result;
  }

  async #write<T>(call: Call, request: KeyRequest): Promise<WriteResult<T>> {
    const { action, bucket, key, options } = request;
    const { body, source } = await this.#send(call, request);
    const result = new WriteResult<T>(bucket, key, body, source);
    const revision = options.ifMatch === EXISTS ? undefined : options.ifMatch;
    const condition = options.ifAbsent ? NO_CONTEXT : (revision ?? options.context);
    this.#session?.remember(targetOf(bucket, key), action, result, condition);
    if (body.result_expired) throw new ResultExpiredError(result);
    return result;
  }

  /** Writes the result of `merge` in place of the versions that were read. It throws only if that has no valid result. */
  async #replace<T>(
    call: Call,
    current: Entry<T>,
    numbers: StoredNumbers,
    merge: (current: Entry<T>) => T | Promise<T>,
    options: UpdateOptions,
  ): Promise<WriteResult<T> | RondoError> {
    const { bucket, key, context, versions } = current;
    const contentType = options.contentType ?? versions[0]?.contentType;
    const { ttlMs, expires } = options.ttlMs === undefined ? latestExpiry(versions) : { ttlMs: options.ttlMs, expires: undefined };
    const value = encodeValue(await merge(current), contentType, numbers.writerFor(targetOf(bucket, key)));
    return this.#write<T>(call, { action: "put", bucket, key, options: { ...options, context, ttlMs }, value, expires }).catch(asResult);
  }

  async #send(call: Call, { action, bucket, key, options, value, expires }: KeyRequest): Promise<Reply<WireEntry>> {
    const target = targetOf(bucket, key);
    const isConditional = options.ifAbsent || options.ifMatch !== undefined;
    const patchesExisting = action === "patch" && options.ifMatch === EXISTS;
    const context = options.context ?? (isConditional && !patchesExisting ? undefined : this.#sessionFor(options)?.context(target, action));
    const headers: Record<string, string> = {};
    if (context) headers["Rondo-Context"] = context;
    if (options.ifAbsent) headers["If-None-Match"] = "*";
    if (options.ifMatch) headers["If-Match"] = `"${options.ifMatch}"`;
    if (value) headers["Content-Type"] = value.contentType;
    const request = {
      method: action.toUpperCase(),
      target: target + queryOf(options) + (expires ? `&expires=${encodeURIComponent(expires)}` : ""),
      readOnly: action === "get",
      headers,
      body: value?.body,
      conditions: [options.ifMatch ?? context],
    };

    const once = !request.readOnly && (options.once || isConditional || isRevision(context));
    let sending: Promise<Reply<WireEntry>>;
    if (patchesExisting && !options.once) sending = patchExisting(this.#transport, bucket, request, call);
    else if (once) sending = sendOnce(this.#transport, request, call);
    else sending = this.#transport.send(request, call);
    const reply = await sending.catch(asResult);
    if (!(reply instanceof RondoError)) return reply;
    reply.message = `${action} ${JSON.stringify(keyText(key))} in bucket ${bucket}: ${reply.message}`;
    throw withCallerStack(reply);
  }

  async #batch<T>(call: Call, bucket: string, operations: readonly Operation[], options: BatchOptions): Promise<BatchResult<T>[]> {
    this.#checkFields(options);
    const prepared = operations.map((fields) => new PreparedOperation(bucket, fields));
    const session = this.#sessionFor(options);
    for (const operation of prepared) operation.context ??= session?.context(operation.target, operation.action);
    const results = await runBatch<T>(this.#transport, call, bucket, prepared, options);
    for (const [i, result] of results.entries()) {
      const { target, action, context } = prepared[i]!;
      if (!(result instanceof RondoError)) session?.remember(target, action, result, context);
    }
    return results;
  }

  /** Reads keys in one transaction. Like update, it retries a few times after temporary errors. */
  async #readTogether(call: Call, gets: PreparedOperation[], numbers: StoredNumbers): Promise<Entry[]> {
    if (gets.length === 0) return [];
    for (let tries = 1; ; tries++) {
      const result = await commit(this.#transport, call, this.#session, gets, {}, numbers).catch(asResult);
      if (!(result instanceof RondoError)) return result.results as Entry[];
      if (!result.temporary || tries === MAX_TRIES || !(await waitToRetry(tries, result, call))) throw result;
    }
  }
}

/** Only a prefix that is left out means all keys. One that is undefined, like an unset variable, is refused later. */
function prefixAndOptions<Options extends CallOptions>(rest: [prefix?: Key, options?: Options]): [Key, Options] {
  const [prefix, options = {} as Options] = rest;
  if (prefix && typeof prefix === "object" && !ArrayBuffer.isView(prefix)) {
    throw invalidArgument('the options come after the prefix: for all keys, pass "" as the prefix');
  }
  return [rest.length === 0 ? "" : prefix!, options];
}

function groupListing(bucket: string, prefix: Key, options: GroupOptions): Listing {
  return { ...options, bucket, query: prefixQuery(prefix) + rangeQuery(options), grouped: true };
}

function indexListing(bucket: string, by: string, options: FindOptions): Listing {
  return { ...options, bucket, query: `&by=${escapeKey(by)}${rangeQuery(options)}` };
}

/** Returns what makes a put keep the latest expiry of some versions. Without any, the bucket's TTL applies. */
function latestExpiry(versions: Version[]): { ttlMs?: number; expires?: string } {
  if (versions.some((version) => !version.expires)) return { ttlMs: Infinity };
  const [latest] = [...versions].sort((a, b) => b.expires!.getTime() - a.expires!.getTime());
  return { expires: latest?.exactExpires };
}

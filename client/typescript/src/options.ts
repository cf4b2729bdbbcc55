import { escapeKey } from "./encoding.js";
import type { Key } from "./entry.js";
import { invalidArgument, type RondoError } from "./errors.js";
import { writeNumber } from "./numbers.js";
import { encodeTime, type Moment } from "./time.js";
import { encodeValue, JSON_TYPE } from "./values.js";

export interface Config {
  /**
   * Limits each call, with all its retries and its wait for maxInFlight. The default is 15 s, which do not
   * run while the call is in a queue that moves.
   */
  timeoutMs?: number;
  /**
   * Limits the concurrent requests, by default to 64. Further calls wait. Watches do not count, and the
   * renewals and long polls of locks each have a limit of the same size. Bodies above 160 KiB also share
   * 10 MiB, or proportionally more if `maxInFlight` exceeds 64.
   */
  maxInFlight?: number;
  /**
   * Node.js only: the certificates that this client trusts in place of the system's, such as the output of
   * "rondo ca". It makes HTTPS the default, and addresses with http:// are then refused.
   */
  ca?: string | Uint8Array;
  /** Optional, because a password identifies its user. Web pages of other origins must leave it out. */
  user?: string;
  password?: string;
  /** Allows sending the password to other machines without TLS, for example within a VPN. */
  plainHttp?: boolean;
  /** Sends the requests, for example to add tracing. It must not retry. The default is node:http in Node.js, and else the global fetch. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** A consistency level: how many replicas must take part. The default is the bucket's setting. */
export type Level = number | "one" | "local" | "quorum" | "each" | "all";

export interface CallOptions {
  /** Ends the call. A write that was already sent then fails with OutcomeUnknownError. */
  signal?: AbortSignal;
}

export interface ReadOptions extends CallOptions {
  /** How many replicas must answer a read. */
  r?: Level;
  /** Allows fallback replicas for owners that are down. */
  sloppy?: boolean;
}

export interface PastOptions {
  /** Reads the state at this time, in a bucket with keepHistoryMs. Such reads are not part of a session. */
  at?: Moment;
}

export interface HistoryOptions extends Omit<ReadOptions, "sloppy">, FieldOptions {}

/** An interval includes its ends. */
export interface IntervalOptions extends CallOptions {
  since: Moment;
  until?: Moment;
}

/** Its times may also be durations before now, such as "20m". */
export interface UndoOptions extends IntervalOptions {
  /** Reverts only the keys that begin with it. */
  prefix?: string;
  /** Reverts only these keys. */
  keys?: readonly Key[];
  /** Also reverts the keys that were written again after `until`. */
  overwrite?: boolean;
  /** Only reports what would be reverted. */
  dryRun?: boolean;
}

export interface ListOptions extends ReadOptions, PastOptions {
  /** A filter on the values, such as { city: "Paris", price: { $lt: 10 } }. It may contain bigints. */
  where?: Readonly<Record<string, unknown>>;
}

export interface FieldOptions {
  /** Returns only these paths of each value. Writes refuse the context of the result, and the gets of a session this option. */
  fields?: readonly string[];
}

export interface GetAllOptions extends ReadOptions, FieldOptions, PastOptions {
  /** Adds each replica's result to the receipt. */
  fullReceipt?: boolean;
}

export interface GetOptions extends GetAllOptions {
  /** The context of an earlier response for this key. The result is at least as new. */
  context?: string;
}

export interface BatchOptions extends GetAllOptions {
  /** How many replicas must acknowledge a write. */
  w?: Level;
  /** How many replicas must have synced a write to disk. */
  dw?: Level;
}

export interface CommitOptions extends CallOptions {
  /** Makes writes return the resulting values. See also ResultExpiredError. */
  returnValue?: boolean;
}

export interface DeleteOptions extends Omit<BatchOptions, "r" | "fields" | "at">, CommitOptions {
  /** The write replaces exactly the versions that this context covers. Without one, it replaces all. */
  context?: string;
  /** Linearizable buckets: the key must not exist. */
  ifAbsent?: boolean;
  /** Linearizable buckets: the key must still have this context or, for EXISTS, any value. Merge buckets: EXISTS, on a patch. */
  ifMatch?: string;
  /** Linearizable buckets: adds an idempotency key, so that the write can be retried. Conditions imply it. */
  once?: boolean;
}

export interface ValueOptions {
  /** The time to live: at least 1,000, or Infinity. The default is the bucket's setting. */
  ttlMs?: number;
  /** The default is application/json, or for a Uint8Array application/octet-stream. */
  contentType?: string;
}

export interface PutOptions extends DeleteOptions, ValueOptions {}

export type PatchOptions = Omit<PutOptions, "contentType">;

export interface UpdateOptions extends ReadOptions, Omit<PutOptions, "context" | "ifAbsent" | "ifMatch"> {}

interface RangeOptions<Bound> extends ListOptions, FieldOptions {
  /** The lower bound, inclusive. */
  from?: Bound;
  /** The upper bound, exclusive. */
  to?: Bound;
  reverse?: boolean;
  /** The maximum number of keys. */
  limit?: number;
}

/** The bounds are compared with the part of the key after the prefix. */
export type GroupOptions = RangeOptions<Key>;

export type IndexValue = string | number | bigint | boolean;

export interface FindOptions extends RangeOptions<IndexValue> {
  /** Exact values for the leading fields of the index. The bounds apply to the next field. */
  is?: IndexValue | readonly IndexValue[];
  /** Selects only the keys that begin with it. It applies to the key, not to a field. */
  prefix?: Key;
}

export interface CountOptions extends Omit<RangeOptions<Key | IndexValue>, "reverse" | "limit" | "fields">, Pick<FindOptions, "is"> {
  /** As for `list`, `find` or, with bounds, for `group`. */
  prefix?: Key;
  /** A secondary index, as for `find`. */
  by?: string;
}

export interface PageOptions extends ListOptions, FieldOptions {
  /** The size of the page: at most 1,000, and 100 by default. */
  limit?: number;
  /** That of the previous page. Leave it out for the first. */
  cursor?: string;
}

export interface WatchOptions extends CallOptions {
  r?: "local" | "quorum" | "each" | "all";
  /** Is called whenever no node can serve the watch or read its changes, before it tries again. Throw to end the watch. */
  onError?: (error: RondoError) => unknown;
  /** Is called once, when the loop has received all existing keys, even if there are none. */
  onReady?: () => unknown;
}

export interface ChangesOptions extends Omit<WatchOptions, "onReady"> {
  /** The saved token. If the bucket has keepChangesMs, it resumes through any node. */
  since?: string;
  /** Must discard the copy, because the call cannot resume. A page with the token "" precedes it, and all keys follow. */
  onReset: (reason: string) => unknown;
}

export interface LockOptions {
  /** Tells others who holds the lock. */
  value?: unknown;
  /** For how long the lock outlives a holder that has died: at least 1,000, and 30,000 by default. */
  ttlMs?: number;
  /** Limits the wait, but not for how long the lock is held. */
  signal?: AbortSignal;
}

/** Changes to the settings of a bucket. Those that are left out stay as they are. */
export interface BucketConfig {
  consistency?: "linearizable" | "quorum";
  resolve?: "siblings" | "lww" | "merge";
  /** The time to live of values that have none: at least 1,000, or Infinity. */
  ttlMs?: number;
  /** The delimiter of key groups, such as "/". */
  group?: string;
  /** Secondary indexes to add. The bucket keeps those that it has; see dropIndex. */
  index?: readonly string[];
  n?: number;
  r?: Level;
  w?: Level;
  dw?: Level;
  sloppy?: boolean;
  backup?: boolean;
  /** Preview: how long the tokens of `changes` last. 0 turns that off. */
  keepChangesMs?: number;
  /** How long earlier versions stay readable. A shorter time discards the older ones, and 0 all. */
  keepHistoryMs?: number;
}

const READ = ["signal", "r", "sloppy", "at"];
const LIST = [...READ, "where"];
const RANGE = [...LIST, "fields", "from", "to", "reverse", "limit"];
const WRITE = ["signal", "w", "dw", "sloppy", "fullReceipt", "returnValue", "once"];
const CONDITIONS = ["context", "ifAbsent", "ifMatch"];

/** The options of each call, because no compiler checks them in JavaScript. */
export const SUPPORTED = {
  config: ["timeoutMs", "maxInFlight", "user", "password", "ca", "plainHttp", "fetch"],
  bucket: ["consistency", "resolve", "ttlMs", "group", "index", "n", "r", "w", "dw", "sloppy", "backup", "keepChangesMs", "keepHistoryMs"],
  call: ["signal"],
  get: [...READ, "fields", "fullReceipt", "context"],
  getAll: [...READ, "fields", "fullReceipt"],
  put: [...WRITE, ...CONDITIONS, "ttlMs", "contentType"],
  patch: [...WRITE, ...CONDITIONS, "ttlMs"],
  delete: [...WRITE, ...CONDITIONS],
  update: [...WRITE, "r", "ttlMs", "contentType"],
  list: LIST,
  scan: [...LIST, "fields"],
  group: RANGE,
  find: [...RANGE, "prefix", "is"],
  count: [...LIST, "prefix", "by", "is", "from", "to"],
  listPage: [...LIST, "fields", "limit", "cursor"],
  groupPage: [...RANGE, "cursor"],
  findPage: [...RANGE, "prefix", "is", "cursor"],
  batch: [...READ, "fields", "w", "dw", "fullReceipt"],
  history: ["signal", "r", "fields"],
  listChanged: ["signal", "since", "until"],
  undo: ["signal", "since", "until", "prefix", "keys", "overwrite", "dryRun"],
  commit: ["signal", "returnValue"],
  watch: ["signal", "r", "onError", "onReady"],
  changes: ["signal", "r", "onError", "since", "onReset"],
  lock: ["signal", "ttlMs", "value"],
};

/** Refuses what would otherwise be ignored: a typo or an unset variable must not remove a condition. */
export function checkOptions(options: object, supported: readonly string[]): void {
  if (typeof options !== "object" || options === null) throw invalidArgument(`the options must be an object with any of ${supported.join(", ")}`);
  if (isSignal(options)) throw invalidArgument("pass the signal as an option, as in { signal }");
  for (const [name, value] of Object.entries(options)) {
    if (!supported.includes(name)) {
      throw invalidArgument(`"${name}" is not supported here: use ${supported.join(", ")}`);
    }
    if (name === "signal" && value && !isSignal(value)) {
      throw invalidArgument('"signal" must be an AbortSignal, such as the field signal of an AbortController');
    }
    const isContext = name === "context" || name === "ifMatch";
    const isHeader = isContext || (name === "contentType" && value !== undefined);
    if (isHeader && (typeof value !== "string" || !/^[ -~]+$/.test(value))) {
      throw invalidArgument(`"${name}" must be a non-empty ASCII string: give it a value, or leave it out`);
    }
  }
}

/** Unlike instanceof, it accepts the signals of other realms and of polyfills. */
function isSignal(value: object): boolean {
  return typeof (value as Partial<AbortSignal>).addEventListener === "function";
}

/** Returns the query parameters for the options that have one, each preceded by "&". */
export function queryOf(options: UpdateOptions & ListOptions & FieldOptions): string {
  let query = "";
  for (const name of ["r", "w", "dw", "sloppy"] as const) {
    const value = options[name];
    if (value !== undefined) query += `&${name}=${encodeURIComponent(value)}`;
  }
  if (options.ttlMs !== undefined) query += `&ttl=${encodeTtl(options.ttlMs)}`;
  if (options.fullReceipt) query += "&receipt=full";
  if (options.returnValue) query += "&return=value";
  // An unset variable must not remove the time or the filter, so undefined is refused.
  if ("at" in options) query += timeQuery("at", options.at);
  if ("where" in options) query += `&where=${escapeKey(encodeValue(options.where, JSON_TYPE, writeNumber).body)}`;
  if (options.fields !== undefined) {
    if (!Array.isArray(options.fields)) throw invalidArgument('"fields" must be an array of paths, as in ["name", "address.city"]');
    // The node would take a path with a comma for two.
    const invalid = options.fields.findIndex((path) => typeof path !== "string" || path.includes(","));
    if (invalid >= 0) throw invalidArgument(`"fields" has ${options.fields[invalid]}: list each path as a string, and write a comma in a name as in ."a\\u002cb"`);
    query += `&fields=${escapeKey(options.fields.join(","))}`;
  }
  return query;
}

export function timeQuery(name: string, time: Moment | undefined): string {
  return `&${name}=${encodeURIComponent(encodeTime(name, time))}`;
}

export function encodeTtl(ttlMs: number): string {
  if (!(ttlMs >= 1000)) throw invalidArgument(`ttlMs is ${ttlMs}: use at least 1000, or Infinity for no expiry`);
  return ttlMs === Infinity ? "0" : `${Math.ceil(ttlMs)}ms`;
}

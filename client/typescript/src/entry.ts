// Keys and their versions, as responses have them.

import { fromBase64, isJson } from "./encoding.js";
import { SiblingsError } from "./errors.js";

/** 1 to 2,048 bytes. Listings and watches return a Uint8Array only for a key that is not UTF-8. */
export type Key = string | Uint8Array;

/**
 * The context of a key that was never written. A write with it replaces nothing. In a linearizable
 * bucket, it requires that the key does not exist.
 */
export const NO_CONTEXT = "none";

/** The condition that a linearizable key has any value, for `ifMatch` or the `context` of an operation. */
export const EXISTS = "exists";

/** Which replicas a response is based on. */
export interface Receipt {
  n: number;
  required: number;
  /** Writes: the replicas that have it, and those that have synced it to disk. */
  acked?: number;
  durable?: number;
  /** Reads: the replicas that responded, whether they agreed, and how many were repaired. */
  replied?: number;
  agreed?: boolean;
  repaired?: number;
  /** Reads: a version in the request's context no longer exists on any node. */
  lost?: boolean;
  fallbacks: number;
  ring: number;
  coordinator: string;
  region: string;
  /** Only with the option fullReceipt. */
  replicas?: ReplicaReceipt[];
}

export interface ReplicaReceipt {
  node: string;
  region: string;
  zone: string;
  role: "owner" | "fallback" | "pending";
  ok: boolean;
  ms: number;
  error?: string;
  durable?: boolean;
}

export type WireKey = string | { base64: string };

interface WireVersion {
  value?: unknown;
  base64?: string;
  content_type: string;
  modified: string;
  expires?: string;
  version: string;
}

export interface WireEntry {
  context: string;
  values?: WireVersion[];
  version?: string;
  expires?: string;
  replayed?: boolean;
  result_expired?: boolean;
  receipt?: Receipt;
}

export function decodeKey(key: WireKey): Key {
  return typeof key === "string" ? key : fromBase64(key.base64);
}

/** One version of a key. T is not checked at run time. */
export class Version<T = unknown> {
  /** Parsed JSON, a string for text, or else a Uint8Array. Integers beyond 2^53 are exact only in `data`. */
  readonly value: T;
  readonly contentType: string;
  /** Identifies the write. In a linearizable bucket, it is the revision. */
  readonly version: string;
  readonly #wire: WireVersion;
  readonly #source: (() => string) | undefined;

  /** @internal */
  constructor(wire: WireVersion, source: Source) {
    this.#wire = wire;
    this.#source = wire.value === undefined ? undefined : source.nextValue();
    this.contentType = wire.content_type;
    this.version = wire.version;
    this.value = (wire.value === undefined ? this.data : wire.value) as T;
  }

  /** The bytes, exactly as they were stored. */
  get data(): Uint8Array {
    if (this.#wire.base64 !== undefined) return fromBase64(this.#wire.base64);
    return new TextEncoder().encode(isJson(this.contentType) ? this.#source?.() : String(this.#wire.value));
  }

  get modified(): Date {
    return new Date(this.#wire.modified);
  }

  get expires(): Date | undefined {
    return this.#wire.expires ? new Date(this.#wire.expires) : undefined;
  }
}

/** The state of a key. */
export class Entry<T = unknown> {
  readonly bucket: string;
  readonly key: Key;
  /** The opaque causal context, for the options `context` and `ifMatch`. */
  readonly context: string;
  /** Newest first. There is none if the key does not exist, and several after concurrent writes. */
  readonly versions: Version<T>[];

  /** @internal */
  constructor(bucket: string, key: Key, wire: WireEntry, source: Source) {
    this.bucket = bucket;
    this.key = key;
    this.context = wire.context;
    this.versions = wire.values?.map((version) => new Version<T>(version, source)) ?? [];
  }

  get exists(): boolean {
    return this.versions.length > 0;
  }

  /** The value of each version. */
  get values(): T[] {
    return this.versions.map((version) => version.value);
  }

  /** The only value, or undefined if there is none. Throws SiblingsError if there are several. */
  get value(): T | undefined {
    if (this.versions.length > 1) throw new SiblingsError(this.versions.length);
    return this.versions[0]?.value;
  }
}

/** The response to an operation on one key. */
export class Result<T = unknown> extends Entry<T> {
  readonly receipt: Receipt;
  /** Writes: identifies the new version. */
  readonly version: string | undefined;
  /** Writes: when the new version expires. */
  readonly expires: Date | undefined;
  /** Writes: an earlier attempt with the same idempotency key had applied it. */
  readonly replayed: boolean;

  /** @internal */
  constructor(bucket: string, key: Key, wire: WireEntry, source: Source) {
    super(bucket, key, wire, source);
    this.receipt = wire.receipt as Receipt;
    this.version = wire.version;
    this.expires = wire.expires ? new Date(wire.expires) : undefined;
    this.replayed = wire.replayed ?? false;
  }
}

/** The response to a write. It has versions only with the option returnValue. */
export type WriteResult<T = unknown> = Omit<Result<T>, "exists">;

/**
 * The text of a response. JSON.parse loses the white space and the large numbers of stored JSON, so
 * they are cut from the text, but only if the application asks for them.
 */
export class Source {
  readonly #text: string;
  #taken = 0;
  #values: string[] | undefined;

  constructor(text: string) {
    this.#text = text;
  }

  /** Returns a getter for the next "value" field. Versions must be created in the order of the response. */
  nextValue(): () => string {
    const index = this.#taken++;
    return () => {
      this.#values ??= cutValues(this.#text);
      return this.#values[index]!;
    };
  }
}

function cutValues(json: string): string[] {
  const name = '"value":'; // within a string, its quotes would be escaped
  const values = [];
  for (let start = json.indexOf(name); start >= 0; ) {
    const end = endOfValue(json, start + name.length);
    values.push(json.slice(start + name.length, end));
    start = json.indexOf(name, end);
  }
  return values;
}

/** Returns the position of the comma or brace that follows a field's value in valid JSON. */
function endOfValue(json: string, start: number): number {
  let depth = 0;
  let inString = false;
  for (let i = start; i < json.length; i++) {
    const c = json[i];
    if (c === "\\") i++;
    else if (c === '"') inString = !inString;
    else if (inString) continue;
    else if (depth === 0 && (c === "," || c === "}")) return i;
    else if (c === "{" || c === "[") depth++;
    else if (c === "}" || c === "]") depth--;
  }
  return json.length;
}

// Keys and their versions, as responses have them.

import { decodeUtf8, fromBase64, keyText, targetOf } from "./encoding.js";
import { InexactNumberError, type RondoError, SiblingsError } from "./errors.js";
import { findInexactInteger, keepLongDecimals, LONG_NUMBER, type StoredNumbers } from "./numbers.js";
import { decodeTime } from "./time.js";
import { isJson, isText } from "./values.js";

/**
 * 1 to 2,048 bytes. Results always have a string, in which a byte that is not UTF-8 is an unpaired
 * surrogate from U+DC80 to U+DCFF. Such a string can be passed back as it is.
 */
export type Key = string | Uint8Array;

/**
 * The context of a key that was never written. A write with it replaces nothing. In a linearizable
 * bucket, it requires that the key does not exist.
 */
export const NO_CONTEXT = "none";

/** The condition that a key has any value, for `ifMatch` or the `context` of an operation. */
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

export interface WirePastVersion {
  modified: string;
  deleted?: boolean;
  expired?: boolean;
  values: WireVersion[];
}

export function decodeKey(key: WireKey): string {
  return typeof key === "string" ? key : keyText(fromBase64(key.base64));
}

/** Makes `value` throw when it is read. Otherwise it is a plain field, which spreading and JSON.stringify see. */
function refuseValue(target: object, error: () => RondoError): void {
  Object.defineProperty(target, "value", {
    get() {
      throw error();
    },
  });
}

/** One version of a key. T is not checked at run time. */
export class Version<T = unknown> {
  /** Parsed JSON, a string for text, or else a Uint8Array. Outside of update and transact, throws InexactNumberError if an integer would be rounded. */
  declare readonly value: T;
  readonly contentType: string;
  /** Identifies the write. In a linearizable bucket, it is the revision. */
  readonly version: string;
  readonly #wire: WireVersion;
  readonly #source: (() => string) | undefined;
  readonly #inexactInteger: string | undefined;

  /** @internal */
  constructor(wire: WireVersion, source: Source, bucket: string, key: Key) {
    this.#wire = wire;
    this.#source = wire.value === undefined ? undefined : source.nextValue();
    this.contentType = wire.content_type;
    this.version = wire.version;
    if (source.numbers && this.#source && isJson(this.contentType)) {
      this.value = source.numbers.read(targetOf(bucket, key), this.#source(), wire.value) as T;
      return;
    }
    const json = source.hasLongNumber && isJson(this.contentType) ? this.#source?.() : undefined;
    const inexact = json && findInexactInteger(json);
    this.#inexactInteger = inexact;
    if (inexact) refuseValue(this, () => new InexactNumberError(inexact));
    else if (json) this.value = keepLongDecimals(json, wire.value) as T;
    else this.value = (wire.value === undefined ? this.#decodeData() : wire.value) as T;
  }

  /** Long text can arrive in base64. */
  #decodeData(): string | Uint8Array {
    const { data } = this;
    return isText(this.contentType) ? decodeUtf8(data) ?? data : data;
  }

  /** @internal */
  get inexactInteger(): string | undefined {
    return this.#inexactInteger;
  }

  /** @internal A Date lacks the nanoseconds. */
  get exactExpires(): string | undefined {
    return this.#wire.expires;
  }

  /** The bytes, exactly as they were stored. */
  get data(): Uint8Array {
    if (this.#wire.base64 !== undefined) return fromBase64(this.#wire.base64);
    return new TextEncoder().encode(isJson(this.contentType) ? this.#source?.() : String(this.#wire.value));
  }

  get modified(): Date {
    return decodeTime(this.#wire.modified);
  }

  get expires(): Date | undefined {
    return this.#wire.expires ? new Date(this.#wire.expires) : undefined;
  }
}

/** What reads and writes both return. */
export class KeyState<T = unknown> {
  readonly bucket: string;
  readonly key: string;
  /** The opaque causal context, for the options `context` and `ifMatch`. */
  readonly context: string;
  /** Newest first. There are several after concurrent writes. A write has them only with the option returnValue. */
  readonly versions: Version<T>[];
  /** The only value, or undefined if there is none. Throws SiblingsError if there are several. */
  declare readonly value: T | undefined;

  /** @internal */
  constructor(bucket: string, key: Key, wire: WireEntry, source: Source) {
    this.bucket = bucket;
    this.key = keyText(key);
    this.context = wire.context;
    this.versions = wire.values?.map((version) => new Version<T>(version, source, bucket, key)) ?? [];

    const inexact = this.versions[0]?.inexactInteger;
    if (this.versions.length > 1) refuseValue(this, () => new SiblingsError(this.versions.length));
    else if (inexact) refuseValue(this, () => new InexactNumberError(inexact));
    else this.value = this.versions[0]?.value;
  }

  /** The value of each version. */
  get values(): T[] {
    return this.versions.map((version) => version.value);
  }
}

/** The state of a key. */
export class Entry<T = unknown> extends KeyState<T> {
  readonly exists: boolean = this.versions.length > 0;
}

/** A key as one write or delete has left it: the written value, followed by any siblings. It has no context. */
export class PastVersion<T = unknown> extends KeyState<T> {
  /** Pass it as the option `at` to read this version. */
  readonly modified: Date;
  readonly deleted: boolean;
  /** The written value has expired since, and so is missing. */
  readonly expired: boolean;

  /** @internal */
  constructor(bucket: string, key: Key, wire: WirePastVersion, source: Source) {
    super(bucket, key, { context: "", values: wire.values }, source);
    this.modified = decodeTime(wire.modified);
    this.deleted = wire.deleted ?? false;
    this.expired = wire.expired ?? false;
  }
}

/** The response to a read of one key. */
export class ReadResult<T = unknown> extends Entry<T> {
  readonly receipt: Receipt;

  /** @internal */
  constructor(bucket: string, key: Key, wire: WireEntry, source: Source) {
    super(bucket, key, wire, source);
    this.receipt = wire.receipt as Receipt;
  }
}

/** The response to a write of one key. */
export class WriteResult<T = unknown> extends KeyState<T> {
  readonly receipt: Receipt;
  /** Identifies the new version. */
  readonly version: string | undefined;
  /** When the new version expires. */
  readonly expires: Date | undefined;
  /** An earlier attempt with the same idempotency key had applied the write. */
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

/**
 * The text of a response. JSON.parse loses the white space and the large numbers of stored JSON, so
 * they are cut from the text, but only if they are needed.
 */
export class Source {
  /** If it is false, every integer is exact. Revisions do not count, because they are strings. */
  readonly hasLongNumber: boolean;
  /** Is set if the values will be written back. */
  numbers: StoredNumbers | undefined;
  readonly #text: string;
  #taken = 0;
  #values: string[] | undefined;

  constructor(text: string) {
    this.#text = text;
    this.hasLongNumber = LONG_NUMBER.test(text);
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

// How names, keys and values are written in requests.

import type { Key } from "./entry.js";
import { invalidArgument } from "./errors.js";

const LONE_SURROGATE = /\p{Surrogate}/u;

/** Refuses names that fetch or a proxy could turn into another path. */
export function checkBucket(bucket: string): string {
  if (typeof bucket === "string" && /^(?!\.\.?$)[\w.-]+$/.test(bucket)) return bucket;
  throw invalidArgument(`"${bucket}" is not a valid bucket name: use A-Z a-z 0-9 . _ -, but not . or .. alone`);
}

/** Percent-encodes a query parameter. A string and its UTF-8 bytes have the same result. */
export function escapeKey(key: Key): string {
  if (key instanceof Uint8Array) {
    const escapeByte = (byte: number) =>
      byte < 0x80 ? encodeURIComponent(String.fromCharCode(byte)) : `%${byte.toString(16).toUpperCase()}`;
    return Array.from(key, escapeByte).join("");
  }
  if (typeof key !== "string") throw invalidArgument(`a key or prefix is a string or a Uint8Array, not ${typeof key}`);
  return encodeURIComponent(checkUnicode(key));
}

/** Refuses strings that have no UTF-8 form. Replacement characters would map different keys to one. */
function checkUnicode(text: string): string {
  if (LONE_SURROGATE.test(text)) throw invalidArgument("the string has an unpaired surrogate: use a Uint8Array");
  return text;
}

/**
 * Returns the path and query of a key, which also identify it in maps. The key is always in the query,
 * because fetch removes ".." from a path even if it is percent-encoded.
 */
export function targetOf(bucket: string, key: Key): string {
  if (key?.length === 0) throw invalidArgument("the key is empty");
  return `/v1/kv/${checkBucket(bucket)}/?key=${escapeKey(key)}`;
}

/** Nodes reject an empty prefix parameter. */
export function prefixQuery(prefix: Key): string {
  const escaped = escapeKey(prefix);
  return escaped && `&prefix=${escaped}`;
}

export function isJson(contentType: string): boolean {
  return /^\s*(application\/|[^;]*\+)json\s*(;|$)/i.test(contentType);
}

/** Returns JSON as a string, and anything else as bytes. */
export function encodeValue(value: unknown, contentType?: string): string | Uint8Array {
  if (value instanceof Uint8Array) return new Uint8Array(value); // a retry must send the same bytes
  if (contentType === undefined || isJson(contentType)) return stringify(value);
  if (typeof value === "string") return new TextEncoder().encode(checkUnicode(value));
  throw invalidArgument(`a value of the type ${contentType} must be a string or a Uint8Array`);
}

function stringify(value: unknown): string {
  try {
    const json: string | undefined = JSON.stringify(value);
    if (json === undefined) throw new TypeError(`it is ${typeof value}`);
    // A replacer is slow, and only these results can stand for lost data.
    return /null|\{\}|\{"0":/.test(json) ? JSON.stringify(value, refuseLoss) : json;
  } catch (error) {
    throw invalidArgument(`cannot write the value as JSON: ${error instanceof Error ? error.message : error}`);
  }
}

/**
 * JSON.stringify turns a Set into {}, and a typed array into an object. NaN and an invalid Date become
 * null, which in a patch removes the field.
 */
function refuseLoss(this: Record<string, unknown>, name: string, value: unknown): unknown {
  if (value === null && this[name] instanceof Date) throw new TypeError("it contains an invalid Date");
  if (ArrayBuffer.isView(value)) throw new TypeError("it contains binary data: write a Uint8Array alone, or use base64");
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`it contains ${value}`);
  if ([Set, Map, Promise, ArrayBuffer, Blob].some((type) => value instanceof type)) {
    throw new TypeError(`it contains ${value}: use an array, a plain object or a Uint8Array`);
  }
  return value;
}

export function toBase64(bytes: Uint8Array): string {
  const step = 8192; // a call can have only so many arguments
  let binary = "";
  for (let i = 0; i < bytes.length; i += step) binary += String.fromCharCode(...bytes.subarray(i, i + step));
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

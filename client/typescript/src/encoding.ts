// How names and keys are written in requests.

import type { Key } from "./entry.js";
import { invalidArgument } from "./errors.js";

export const LONE_SURROGATE = /\p{Surrogate}/u;

/** In a key, a byte that is not part of valid UTF-8 is this code unit plus the byte, as in PEP 383. */
const ESCAPE_BASE = 0xdc00;

/** In Node.js, it is many times as fast as atob and btoa. */
const { Buffer } = globalThis as {
  Buffer?: { from(data: Uint8Array | string, encoding?: "base64"): Uint8Array & { toString(encoding: "base64"): string } };
};

const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Refuses names that fetch or a proxy could turn into another path. */
export function checkBucket(bucket: string): string {
  if (typeof bucket === "string" && /^(?!\.\.?$)[\w.~-]+$/.test(bucket)) return bucket;
  throw invalidArgument(`"${bucket}" is not a valid bucket name: use A-Z a-z 0-9 . _ -, but not . or .. alone`);
}

/** Percent-encodes a query parameter. A string and its bytes have the same result. */
export function escapeKey(key: Key): string {
  if (typeof key === "string" && !LONE_SURROGATE.test(key)) return encodeURIComponent(key);
  const escapeByte = (byte: number) =>
    byte < 0x80 ? encodeURIComponent(String.fromCharCode(byte)) : `%${byte.toString(16).toUpperCase()}`;
  return Array.from(keyBytes(key), escapeByte).join("");
}

/** Is the inverse of keyText. It refuses other surrogates, which would map different strings to one key. */
export function keyBytes(key: Key): Uint8Array {
  if (key instanceof Uint8Array) return key;
  if (typeof key !== "string") throw invalidArgument(`a key or prefix is a string or a Uint8Array, not ${typeof key}`);
  const encoder = new TextEncoder();
  const encode = (character: string) =>
    LONE_SURROGATE.test(character) ? [character.charCodeAt(0) - ESCAPE_BASE] : [...encoder.encode(character)];
  const bytes = Uint8Array.from([...key].flatMap(encode));
  if (keyText(bytes) !== key) throw invalidArgument("the string has an unpaired surrogate: use a Uint8Array");
  return bytes;
}

/** Returns a key as a string, with an unpaired surrogate for each byte that is not UTF-8. */
export function keyText(key: Key): string {
  if (typeof key === "string") return key;
  let text = "";
  for (let at = 0; at < key.length; ) {
    const first = key[at]!;
    const length = sequenceLength(first);
    const character = decodeUtf8(key.subarray(at, at + length));
    text += character ?? String.fromCharCode(ESCAPE_BASE + first);
    at += character === undefined ? 1 : length;
  }
  return text;
}

/** Returns how many bytes a character of UTF-8 has, given its first. */
function sequenceLength(first: number): number {
  if (first < 0xc0) return 1;
  if (first < 0xe0) return 2;
  return first < 0xf0 ? 3 : 4;
}

/** Returns undefined if the bytes are not UTF-8. */
export function decodeUtf8(bytes: Uint8Array): string | undefined {
  try {
    return strictUtf8.decode(bytes);
  } catch {
    return undefined;
  }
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

export function toBase64(bytes: Uint8Array): string {
  if (Buffer) return Buffer.from(bytes).toString("base64");
  const step = 8192; // a call can have only so many arguments
  let binary = "";
  for (let i = 0; i < bytes.length; i += step) binary += String.fromCharCode(...bytes.subarray(i, i + step));
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
  if (Buffer) return new Uint8Array(Buffer.from(text, "base64")); // a Buffer may share its memory
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

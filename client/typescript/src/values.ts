// The encoding of the application's values, which must come back as they were stored.

import { LONE_SURROGATE } from "./encoding.js";
import { invalidArgument } from "./errors.js";
import { type NumberWriter, StoredNumber, writeNumber } from "./numbers.js";

export const JSON_TYPE = "application/json";

/** curl and fetch send these by default, so nodes do not store them. */
const IGNORED_TYPES = [/^\s*text\/plain;charset=UTF-8\s*$/, /^\s*application\/x-www-form-urlencoded/i];

export interface EncodedValue {
  /** JSON is a string, and anything else is bytes. */
  body: string | Uint8Array;
  /** It is always sent, because the node must never guess. */
  contentType: string;
}

export function isJson(contentType: string): boolean {
  return /^\s*(application\/|[^;]*\+)json\s*(;|$)/i.test(contentType);
}

/** Reports whether a content type stands for text in UTF-8, by the same rules as the nodes. */
export function isText(contentType: string): boolean {
  const charset = /;\s*charset="?([^";\s]+)/i.exec(contentType)?.[1] ?? "utf-8";
  const isTextual = /^\s*(text\/[^;]*|application\/(xml|yaml|javascript)|[^;]*\+xml)\s*(;|$)/i.test(contentType);
  return isTextual && /^(utf-?8|(us-)?ascii)$/i.test(charset);
}

/** `rewrite` is given for a value that derives from stored ones. */
export function encodeValue(value: unknown, contentType?: string, rewrite?: NumberWriter): EncodedValue {
  if (IGNORED_TYPES.some((ignored) => ignored.test(contentType ?? ""))) {
    throw invalidArgument(`nodes do not store the content type ${contentType}: use "text/plain"`);
  }
  if (value instanceof Uint8Array) {
    const body = new Uint8Array(value); // a retry must send the same bytes
    return { body, contentType: contentType ?? "application/octet-stream" };
  }
  if (contentType === undefined || isJson(contentType)) return { body: stringify(value, rewrite), contentType: contentType ?? JSON_TYPE };
  if (typeof value === "string" && isText(contentType)) {
    if (LONE_SURROGATE.test(value)) throw invalidArgument("the text has an unpaired surrogate: use a Uint8Array");
    return { body: new TextEncoder().encode(value), contentType };
  }
  const wanted = isText(contentType) ? "a string or a Uint8Array" : "a Uint8Array";
  throw invalidArgument(`a value of the type ${contentType} must be ${wanted}: convert it, or set contentType`);
}

function stringify(value: unknown, rewrite: NumberWriter | undefined): string {
  try {
    const isOrdinary = check(value, rewrite !== undefined);
    return isOrdinary && !rewrite ? JSON.stringify(value) : toJson(value, rewrite, "");
  } catch (error) {
    const reason = error instanceof RangeError ? "it is circular, or too large" : (error as Error).message;
    throw invalidArgument(`cannot write the value as JSON: ${reason}`);
  }
}

/**
 * Refuses what JSON would change: it turns a Date into a string, a Set into {}, and NaN into null, which in
 * a patch removes the field. Reports whether JSON.stringify writes the value correctly.
 */
function check(value: unknown, isRewrite: boolean): boolean {
  if (value === null || typeof value === "string" || typeof value === "boolean") return true;
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0); // see writeNumber
  if (value instanceof StoredNumber) return false;
  if (isRewrite && (typeof value === "bigint" || value instanceof Number)) return false;
  if (value === undefined) throw new TypeError("it contains undefined: leave the field out, or use null");
  if (typeof value !== "object") throw new TypeError(`it contains a ${typeof value}: convert it to a string`);
  if (ArrayBuffer.isView(value)) throw new TypeError("it contains binary data: write a Uint8Array alone, or use base64");

  // Comparing prototypes by identity would refuse the values of another realm, as in Jest.
  const prototype = Object.getPrototypeOf(value);
  const isPlain = Array.isArray(value) ? Array.isArray(prototype) : !prototype || !Object.getPrototypeOf(prototype);
  if (!isPlain) throw new TypeError(`an instance of ${value.constructor?.name} would come back as something else: convert it first`);
  if (Object.getOwnPropertySymbols(value).some((symbol) => Object.prototype.propertyIsEnumerable.call(value, symbol))) {
    throw new TypeError("it has a symbol as the name of a field");
  }
  const names = Object.keys(value);
  if (Array.isArray(value) && names.length !== value.length) throw new TypeError("it contains an array with gaps or with named fields");
  const fields: unknown[] = Array.isArray(value) ? value : names.map((name) => (value as Record<string, unknown>)[name]);
  let isOrdinary = !("toJSON" in value);
  for (const field of fields) isOrdinary = check(field, isRewrite) && isOrdinary;
  return isOrdinary;
}

/** Is JSON.stringify for a value that has passed `check`, but keeps the digits of its numbers. */
function toJson(value: unknown, rewrite: NumberWriter | undefined, path: string): string {
  if (value instanceof StoredNumber) return value.text;
  if (typeof value === "number" || value instanceof Number) return (rewrite ?? writeNumber)(Number(value), path); // structuredClone makes a Number
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map((element, i) => toJson(element, rewrite, rewrite ? `${path}[${i}]` : "")).join(",")}]`;
  const fields = Object.entries(value).map(([name, field]) => {
    const quoted = JSON.stringify(name);
    return `${quoted}:${toJson(field, rewrite, rewrite ? `${path}.${quoted}` : "")}`;
  });
  return `{${fields.join(",")}}`;
}

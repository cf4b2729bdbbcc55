import { checkBucket, escapeKey } from "./encoding.js";
import { decodeKey, Entry, type Key, type Receipt, type WireEntry, type WireKey } from "./entry.js";
import { invalidArgument } from "./errors.js";
import { type FindOptions, type GroupOptions, type IndexValue, queryOf, type ReadOptions } from "./options.js";
import type { Reply, Transport } from "./transport.js";

const KEYS_PER_PAGE = 1000;
const ENTRIES_PER_PAGE = 200;

export interface Listing extends ReadOptions {
  bucket: string;
  /** The parameters that select the keys, each preceded by "&". */
  query: string;
  limit?: number;
  /** The keys must be those of one group. */
  grouped?: boolean;
}

interface Page<Element> {
  keys: Element[];
  cursor?: string;
  /** Only sorted pages have one. */
  receipt?: Receipt;
}

export async function* listKeys(transport: Transport, listing: Listing): AsyncGenerator<Key, void> {
  for await (const { body } of pages<WireKey>(transport, listing, KEYS_PER_PAGE)) {
    for (const key of body.keys) yield decodeKey(key);
  }
}

export async function* listEntries<T>(transport: Transport, listing: Listing): AsyncGenerator<Entry<T>, void> {
  const withValues = { ...listing, query: `${listing.query}&values=true` };
  for await (const { body, source } of pages<WireEntry & { key: WireKey }>(transport, withValues, ENTRIES_PER_PAGE)) {
    if (listing.grouped && !body.receipt) {
      throw invalidArgument("the keys with this prefix are not one group: end it with the bucket's group delimiter");
    }
    for (const wire of body.keys) yield new Entry<T>(listing.bucket, decodeKey(wire.key), wire, source);
  }
}

async function* pages<Element>(transport: Transport, listing: Listing, size: number): AsyncGenerator<Reply<Page<Element>>> {
  const { bucket, query, signal, limit = Infinity } = listing;
  if (limit < 0 || Math.floor(limit) !== limit) throw invalidArgument(`limit is ${limit}: use a whole number of keys`);
  let cursor = "";
  for (let left = limit; left > 0; ) {
    const target = `/v1/kv/${checkBucket(bucket)}?limit=${Math.min(left, size)}${query}${queryOf(listing)}${cursor}`;
    const page = await transport.send<Page<Element>>({ method: "GET", target, readOnly: true, signal });
    yield page;
    if (!page.body.cursor) return;
    left -= page.body.keys.length;
    cursor = `&cursor=${encodeURIComponent(page.body.cursor)}`;
  }
}

export function rangeQuery(options: GroupOptions | FindOptions): string {
  let query = options.reverse ? "&reverse=true" : "";
  if (options.from !== undefined) query += parameter("from", options.from);
  if (options.to !== undefined) query += parameter("to", options.to);
  if ("is" in options) {
    for (const value of [options.is].flat()) query += parameter("is", value);
  }
  return query;
}

function parameter(name: string, value: Key | IndexValue | undefined): string {
  if (value instanceof Uint8Array) return `&${name}=${escapeKey(value)}`;
  // An unset variable must not turn a query for one key into one for all.
  if (value === undefined || typeof value === "object") {
    throw invalidArgument(`"${name}" is ${value}: use a string, a number or a boolean`);
  }
  return `&${name}=${escapeKey(String(value))}`;
}

import { checkBucket, escapeKey, prefixQuery } from "./encoding.js";
import { decodeKey, Entry, type Key, type Receipt, type WireEntry, type WireKey } from "./entry.js";
import { invalidArgument } from "./errors.js";
import { StoredNumber } from "./numbers.js";
import { type CountOptions, type FieldOptions, type IndexValue, type ListOptions, queryOf } from "./options.js";
import type { Reply, Transport } from "./transport.js";

const KEYS_PER_PAGE = 1000;
const ENTRIES_PER_PAGE = 200;
const DEFAULT_PAGE_SIZE = 100;

/** A part of a listing. It can be short or empty without being the last. */
export interface Page<T = unknown> {
  entries: Entry<T>[];
  /** Pass it to the same call to get the next page. The last page has none. */
  cursor: string | undefined;
  /** With the option `where`: how many keys were compared with it. */
  examined?: number;
}

export interface Listing extends ListOptions, FieldOptions {
  bucket: string;
  /** The parameters that select the keys, each preceded by "&". */
  query: string;
  limit?: number;
  cursor?: string;
  /** The keys must be those of one group. */
  grouped?: boolean;
}

interface WirePage<Element> {
  keys: Element[];
  cursor?: string;
  examined?: number;
  /** Only sorted pages have one. */
  receipt?: Receipt;
}

type WireListed = WireEntry & { key: WireKey };

export async function* keyPages(transport: Transport, listing: Listing): AsyncGenerator<string[], void> {
  for await (const { body } of pages<WireKey>(transport, listing, KEYS_PER_PAGE)) yield body.keys.map(decodeKey);
}

export async function* entryPages<T>(transport: Transport, listing: Listing): AsyncGenerator<Entry<T>[], void> {
  for await (const page of pages<WireListed>(transport, withValues(listing), ENTRIES_PER_PAGE)) yield entriesOf<T>(listing, page);
}

export async function listPage<T>(transport: Transport, listing: Listing): Promise<Page<T>> {
  const page = await pageReader<WireListed>(transport, withValues(listing))(listing.limit ?? DEFAULT_PAGE_SIZE, listing.cursor);
  const { cursor, examined } = page.body;
  return { entries: entriesOf<T>(listing, page), cursor, ...(examined !== undefined && { examined }) };
}

/** Adds up the counts of all parts of a listing. */
export async function countKeys(transport: Transport, bucket: string, options: CountOptions): Promise<number> {
  let target = `/v1/kv/${checkBucket(bucket)}?count=true${rangeQuery(options)}${queryOf(options)}`;
  if ("by" in options) target += parameter("by", options.by);
  let total = 0;
  for (let position = ""; ; ) {
    const request = { method: "GET", target: target + position, readOnly: true };
    const { body } = await transport.send<{ count: number; cursor?: string }>(request, transport.newCall(options.signal));
    total += body.count;
    if (!body.cursor) return total;
    position = parameter("cursor", body.cursor);
  }
}

function withValues(listing: Listing): Listing {
  return { ...listing, query: `${listing.query}&values=true` };
}

function entriesOf<T>(listing: Listing, { body, source }: Reply<WirePage<WireListed>>): Entry<T>[] {
  if (listing.grouped && !body.receipt) {
    throw invalidArgument("the keys with this prefix are not one group: end it with the bucket's group delimiter");
  }
  return body.keys.map((wire) => new Entry<T>(listing.bucket, decodeKey(wire.key), wire, source));
}

async function* pages<Element>(transport: Transport, listing: Listing, size: number): AsyncGenerator<Reply<WirePage<Element>>> {
  const { limit = Infinity } = listing;
  if (limit < 0 || Math.floor(limit) !== limit) throw invalidArgument(`limit is ${limit}: use a whole number of keys`);
  const readPage = pageReader<Element>(transport, listing);
  let cursor: string | undefined;
  for (let left = limit; left > 0; ) {
    const page: Reply<WirePage<Element>> = await readPage(Math.min(left, size), cursor);
    yield page;
    cursor = page.body.cursor;
    if (!cursor) return;
    left -= page.body.keys.length;
  }
}

/** Encodes the options once, so that all pages have the same filter even if the caller changes its object. */
function pageReader<Element>(transport: Transport, listing: Listing): (size: number, cursor?: string) => Promise<Reply<WirePage<Element>>> {
  const path = `/v1/kv/${checkBucket(listing.bucket)}?`;
  const query = listing.query + queryOf(listing);
  return (size, cursor) => {
    const target = path + parameter("limit", size) + query + (cursor ? parameter("cursor", cursor) : "");
    return transport.send({ method: "GET", target, readOnly: true }, transport.newCall(listing.signal));
  };
}

export function rangeQuery(options: CountOptions & { reverse?: boolean }): string {
  let query = options.reverse ? "&reverse=true" : "";
  if (options.from !== undefined) query += parameter("from", options.from);
  if (options.to !== undefined) query += parameter("to", options.to);
  if ("prefix" in options) query += prefixQuery(options.prefix!);
  if ("is" in options) {
    const values = [options.is].flat();
    if (values.length === 0) throw invalidArgument('"is" is empty, and would match every key: give it a value, or leave it out');
    for (const value of values) query += parameter("is", value);
  }
  return query;
}

function parameter(name: string, value: Key | IndexValue | StoredNumber | undefined): string {
  if (value instanceof StoredNumber) return parameter(name, value.text); // an index compares all digits
  if (value instanceof Uint8Array) return `&${name}=${escapeKey(value)}`;
  // An unset variable must not turn a query for one key into one for all.
  if (value === undefined || typeof value === "object") {
    throw invalidArgument(`"${name}" is ${value}: use a string, a number or a boolean`);
  }
  if (typeof value === "number" && !Number.isFinite(value)) {
    throw invalidArgument(`"${name}" is ${value}: use a finite number, or leave it out`);
  }
  return `&${name}=${escapeKey(String(value))}`;
}

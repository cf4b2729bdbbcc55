// Calls that concern a whole bucket, or many of its keys.

import { checkBucket, prefixQuery } from "./encoding.js";
import type { Key } from "./entry.js";
import { aborted, errorOf, invalidArgument } from "./errors.js";
import { type Call, noteProgress } from "./limiter.js";
import { type BucketConfig, checkOptions, encodeTtl, type Level, SUPPORTED } from "./options.js";
import { markUncertain, networkError } from "./request.js";
import { type Reader, readLines } from "./stream.js";
import type { Transport } from "./transport.js";
import { encodeValue } from "./values.js";

/** All settings of a bucket, as the HTTP API reports them. */
export interface BucketSettings {
  n: number;
  r: Level;
  w: Level;
  dw: Level;
  sloppy: boolean;
  /** Missing in a linearizable bucket. */
  resolve?: "siblings" | "lww" | "merge";
  /** A duration such as "24h". "0s" means no expiry. */
  ttl: string;
  consistency?: "linearizable";
  group?: string;
  index?: string[];
  backup?: false;
  keep_changes?: string;
  keep_history?: string;
}

/** A line of the response to a delete by prefix. */
interface Progress {
  deleted: number;
  ok?: boolean;
  error?: string;
}

export async function configureBucket(transport: Transport, call: Call, bucket: string, config: BucketConfig): Promise<BucketSettings> {
  checkOptions(config, SUPPORTED.bucket);
  const { ttlMs, keepChangesMs, keepHistoryMs, ...settings } = config;
  const fields = Object.entries({ ...settings, ttl: ttlMs === undefined ? undefined : encodeTtl(ttlMs) });
  if (keepChangesMs !== undefined) fields.push(["keep_changes", `${keepChangesMs}ms`]);
  if (keepHistoryMs !== undefined) fields.push(["keep_history", `${keepHistoryMs}ms`]);
  const changes = fields.filter(([, value]) => value !== undefined);
  if (changes.length === 0) throw invalidArgument("no setting is given, and undefined leaves one as it is: for no expiry, use ttlMs: Infinity");
  // JSON.stringify would turn NaN into null, which resets a setting.
  const { body } = encodeValue(Object.fromEntries(changes));
  const request = { method: "PATCH", target: `/v1/buckets/${checkBucket(bucket)}?`, readOnly: false, body };
  return (await transport.send<BucketSettings>(request, call)).body;
}

export async function dropIndex(transport: Transport, call: Call, bucket: string, index: string): Promise<void> {
  const { body } = encodeValue({ drop_index: [index] });
  await transport.send({ method: "PATCH", target: `/v1/buckets/${checkBucket(bucket)}?`, readOnly: false, body }, call);
}

export async function dropBucket(transport: Transport, call: Call, bucket: string): Promise<void> {
  await transport.send({ method: "DELETE", target: `/v1/buckets/${checkBucket(bucket)}?drop=true`, readOnly: false }, call);
}

export async function deletePrefix(transport: Transport, call: Call, bucket: string, prefix: Key): Promise<number> {
  const query = prefixQuery(prefix);
  if (!query) throw invalidArgument("the prefix is empty: to delete all keys, use dropBucket");
  // It needs no deadline, because the node stops when the connection is closed.
  const request = { method: "DELETE", target: `/v1/kv/${checkBucket(bucket)}?${query}`, readOnly: false, stream: true, omitDeadline: true };

  return transport.requests.run(call, async (slot) => {
    const { node, body } = await transport.sendUntilAdmitted<Reader>(request, call, slot);
    let progress: Progress | undefined;
    try {
      for await (const lines of readLines(body, call.signal, () => call.until - performance.now())) {
        for (const line of lines) progress = JSON.parse(line);
        noteProgress(call);
      }
    } catch (error) {
      throw networkError(request, node.url, error);
    }
    if (progress?.ok) return progress.deleted;
    if (call.signal?.aborted) throw markUncertain(aborted(call.signal));
    const detail = `not all keys were deleted; call deletePrefix again: ${progress?.error ?? "the response has ended early or timed out"}`;
    throw errorOf({ status: 0, code: "incomplete", detail, outcome: "unknown" });
  });
}

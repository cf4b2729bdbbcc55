// The earlier versions of keys, and undo.

import { checkBucket, decodeUtf8, keyBytes, keyText, targetOf, toBase64 } from "./encoding.js";
import { type Key, PastVersion, type WirePastVersion } from "./entry.js";
import { aborted, asResult, errorOf, RondoError } from "./errors.js";
import { randomHex } from "./idempotency.js";
import { type HistoryOptions, queryOf, type UndoOptions } from "./options.js";
import { waitToRetry } from "./retry.js";
import { encodeTime } from "./time.js";
import type { Transport } from "./transport.js";

/** An undo, with the field names of the HTTP API. Counts of zero are left out. */
export interface Job {
  id: string;
  state: string;
  error?: string;
  progress: { keys: number; restored?: number; deleted?: number; unchanged?: number; spared?: number; failed?: number };
  spared_keys?: string[];
  would_restore?: string[];
}

export async function* pastVersions<T>(transport: Transport, bucket: string, key: Key, options: HistoryOptions): AsyncGenerator<PastVersion<T>, void> {
  const target = `${targetOf(bucket, key)}&history=true${queryOf(options)}`;
  for (let position = ""; ; ) {
    const request = { method: "GET", target: target + position, readOnly: true };
    const { body, source } = await transport.send<{ versions: WirePastVersion[]; cursor?: string }>(request, transport.newCall(options.signal));
    for (const wire of body.versions) yield new PastVersion<T>(bucket, key, wire, source);
    if (!body.cursor) return;
    position = `&cursor=${encodeURIComponent(body.cursor)}`;
  }
}

/** Starts an undo at most once, and returns its job when that has succeeded. */
export async function undo(transport: Transport, bucket: string, options: UndoOptions): Promise<Job> {
  const { signal } = options;
  // An unset variable must not widen the selection, so undefined is refused.
  const body = JSON.stringify({
    since: encodeTime("since", options.since),
    until: "until" in options ? encodeTime("until", options.until) : undefined,
    prefix: "prefix" in options ? keyText(options.prefix!) : undefined,
    keys: "keys" in options ? options.keys!.map(keyBytes).map((key) => decodeUtf8(key) ?? { base64: toBase64(key) }) : undefined,
    overwrite: options.overwrite,
    dry_run: options.dryRun,
  });
  const start = { method: "POST", target: `/v1/undo/${checkBucket(bucket)}?`, readOnly: false, body, idempotencyKey: randomHex(32) };
  const started = await transport.send<Job>(start, transport.newCall(signal)).catch(asResult);
  if (started instanceof RondoError && started.code !== "job_failed") throw started;
  let job = started instanceof RondoError ? started.problem.job! : started.body;

  const poll = { method: "GET", target: `/v1/jobs/${job.id}?`, readOnly: true, omitTimeout: true };
  for (let tries = 0; job.state === "running" || job.state === "cancelling"; tries++) {
    const isDue = await waitToRetry(tries, undefined, { signal });
    const reply = isDue ? await transport.send<Job>(poll, transport.newCall(signal)).catch(asResult) : aborted(signal!);
    if (reply instanceof RondoError) throw incomplete(job, `may still be running: ${reply.message}`);
    job = reply.body;
  }
  if (job.state !== "succeeded") throw incomplete(job, `did not succeed: ${job.error}`);
  return job;
}

function incomplete(job: Job, what: string): RondoError {
  return errorOf({ status: 0, code: "incomplete", detail: `job ${job.id} ${what}`, outcome: "unknown", job });
}

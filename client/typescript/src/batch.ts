import { checkBucket } from "./encoding.js";
import { ReadResult, type WireEntry, WriteResult } from "./entry.js";
import { asResult, errorOf, NotAppliedError, OutcomeUnknownError, type Problem, type RondoError } from "./errors.js";
import type { Call } from "./limiter.js";
import type { PreparedOperation } from "./operation.js";
import { type BatchOptions, queryOf } from "./options.js";
import { allowForResend, isDeadlineRefusal, isOverloadRefusal, mayBeSecondCopy, networkError, type Request } from "./request.js";
import { isCallersTimeout, waitAfterOverload } from "./retry.js";
import type { Transport } from "./transport.js";

export const MAX_BATCH = 1000;

/** The result or the error of one operation of a batch. */
export type BatchResult<T = unknown> = ReadResult<T> | WriteResult<T> | RondoError;

/** Sends a batch, and repeats the operations that are refused as overloaded until the deadline. */
export async function runBatch<T>(
  transport: Transport,
  call: Call,
  bucket: string,
  operations: PreparedOperation[],
  options: BatchOptions,
): Promise<BatchResult<T>[]> {
  const base = { method: "POST", target: `/v1/kv/${checkBucket(bucket)}?${queryOf(options)}` };
  call.started &&= performance.now(); // the earlier batches of getAll are not part of this round
  const results = await sendBatchRound<T>(transport, call, base, operations);
  while (results.some(isOverloadRefusal)) {
    // It queues like a new call.
    call = { until: call.until, signal: call.signal, lastRoundMs: performance.now() - call.started! };
    if (!(await waitAfterOverload(call))) break;
    const positions = results.flatMap((result, at) => (isOverloadRefusal(result) ? [at] : []));
    const retried = await sendBatchRound<T>(transport, call, base, positions.map((at) => operations[at]!)).catch(asResult);
    if (!Array.isArray(retried)) {
      recordFailedResend(retried, operations, results, positions);
      break;
    }
    for (const [i, at] of positions.entries()) results[at] = retried[i]!;
  }
  return results;
}

/** Sends a batch, and then to each further node those operations that have failed and are safe to retry. */
async function sendBatchRound<T>(
  transport: Transport,
  call: Call,
  base: Omit<Request, "readOnly">,
  operations: PreparedOperation[],
): Promise<BatchResult<T>[]> {
  const results = await sendBatch<T>(transport, call, base, operations);

  // Reports whether it got new results.
  const retryFailed = async (request: Omit<Request, "readOnly">) => {
    const positions = results.flatMap((result, at) => (isRetryable(result) ? [at] : []));
    if (positions.length === 0) return false;
    const retried = await sendBatch<T>(transport, call, request, positions.map((at) => operations[at]!)).catch(asResult);
    if (!Array.isArray(retried)) {
      recordFailedResend(retried, operations, results, positions);
      return false;
    }
    for (const [i, at] of positions.entries()) {
      // An overloaded node can serve the operation later, even if this one cannot.
      if (!isOverloadRefusal(results[at]) || !isRetryable(retried[i])) results[at] = retried[i]!;
    }
    return true;
  };
  if (results.some(isDeadlineRefusal)) await retryFailed({ ...base, omitDeadline: true });
  for (let tried = 1; tried < transport.rotation.nodes.length; tried++) {
    if (!(await retryFailed(base))) break;
  }
  return results;
}

/** Updates the results at `positions` after the request that repeated them has failed. */
function recordFailedResend<T>(error: RondoError, operations: PreparedOperation[], results: BatchResult<T>[], positions: number[]): void {
  if (!(error instanceof OutcomeUnknownError)) return; // the earlier results still hold
  for (const at of positions) {
    if (operations[at]!.isWrite) results[at] = error;
  }
}

function isRetryable(result: unknown): boolean {
  return result instanceof NotAppliedError && result.status >= 500;
}

async function sendBatch<T>(
  transport: Transport,
  call: Call,
  base: Omit<Request, "readOnly">,
  operations: PreparedOperation[],
): Promise<BatchResult<T>[]> {
  const request = {
    ...base,
    readOnly: !operations.some((operation) => operation.isWrite),
    body: `[${operations.map((operation) => `{${operation.encode()}}`).join(",")}]`,
  };
  const { node, headers, body, source } = await transport.send<{ results?: (WireEntry & Problem)[] }>(request, call);
  if (body.results?.length !== operations.length) {
    throw networkError(request, node.url, new Error("the results do not match the operations"));
  }
  return body.results.map((wire, i) => {
    const { bucket, key, isWrite } = operations[i]!;
    if (wire.status === 200 || wire.code === "key_not_found") {
      return isWrite ? new WriteResult<T>(bucket, key, wire, source) : new ReadResult<T>(bucket, key, wire, source);
    }
    // A partitioned node answers a batch with 200, and has its 5xx statuses in the results.
    if (wire.status >= 500 && !(isCallersTimeout(wire, call.until) && node.excusesTimeout())) transport.rotation.demote(node);
    const problem = { ...wire, detail: wire.detail ?? "" };
    if (!isWrite) return errorOf({ ...problem, outcome: undefined });
    if (wire.status >= 500) problem.outcome ??= "unknown";
    return mayBeSecondCopy(headers) ? allowForResend(request, errorOf(problem)) : errorOf(problem);
  });
}

import type { ReplicaReceipt, WriteResult } from "./entry.js";
import type { TxnResult } from "./txn.js";
import type { Job } from "./history.js";

/** A node's error document (RFC 9457), or the client's own in the same form. */
export interface Problem {
  status: number;
  code: string;
  detail: string;
  outcome?: "not_applied" | "unknown";
  /** The undo that did not succeed, or may still be running. */
  job?: Job;
  /** Distinguishes the causes of some codes. */
  reason?: string;
  /** The key's current context, after a failed condition. */
  context?: string;
  /** The operations because of which a transaction was rejected. */
  failed?: { index: number; code: string; detail: string; context?: string }[];
  quorum?: { n: number; required: number; acked: number; durable?: number };
  replicas?: ReplicaReceipt[];
  request_id?: string;
  trace_id?: string;
}

/** What the retry rules need to know about a failure, beyond its problem document. */
export interface Circumstances {
  cause?: unknown;
  retryAfterMs?: number;
  /** How long the round through the nodes took. */
  roundMs?: number;
  /** The Date header, in milliseconds since 1970. */
  date?: number;
  /** Retrying is useless whatever the status, as with an invalid certificate. */
  permanent?: boolean;
  /** Another attempt of the same write may have been applied. */
  followsUncertain?: boolean;
}

const TEMPORARY_STATUSES = [0, 429, 500, 502, 503, 504, 507];

/** The base class of all errors of this package. */
export class RondoError extends Error {
  override name = "RondoError";
  /**
   * The API's error code, or one of the client's, such as "unreachable", "no_answer", "not_sent", "aborted"
   * or "incomplete". It is "" for a proxy's error page.
   */
  readonly code: string;
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
  /** Whether the call may succeed later. The error's class says whether it is safe to repeat. */
  readonly temporary: boolean;
  readonly problem: Problem;
  readonly #circumstances: Circumstances;

  constructor(problem: Problem, circumstances: Circumstances = {}) {
    const warning = problem.outcome === "unknown" ? "; the write may have been applied" : "";
    super(`${problem.detail} (${problem.code || problem.status}${warning})`, circumstances);
    this.code = problem.code;
    this.status = problem.status;
    this.temporary = !circumstances.permanent && TEMPORARY_STATUSES.includes(problem.status);
    this.problem = problem;
    this.#circumstances = circumstances;
  }

  /** @internal */
  get circumstances(): Circumstances {
    return this.#circumstances;
  }
}

/** The call has changed nothing and never will, so it is safe to repeat. All failed reads are of this class. */
export class NotAppliedError extends RondoError {
  override name = "NotAppliedError";
  readonly outcome = "not_applied";
}

/** The condition of a write did not hold, typically because another client wrote first. */
export class PreconditionFailedError extends NotAppliedError {
  override name = "PreconditionFailedError";
  declare readonly code: "precondition_failed";
}

/** The result of an `$add` would violate its `$min` or `$max`. */
export class OutOfBoundsError extends NotAppliedError {
  override name = "OutOfBoundsError";
  declare readonly code: "out_of_bounds";
}

/** The client or a node has refused an argument. */
export class InvalidArgumentError extends NotAppliedError {
  override name = "InvalidArgumentError";
  declare readonly code: "invalid_argument";
}

/** Client.tryLock has found the lock taken. */
export class LockHeldError extends NotAppliedError {
  override name = "LockHeldError";
  declare readonly code: "lock_held";

  constructor() {
    super({ status: 409, code: "lock_held", detail: "another client holds the lock" });
  }
}

/** The write may have been applied, or may still be. Repeating it could apply it twice. */
export class OutcomeUnknownError extends RondoError {
  override name = "OutcomeUnknownError";
  readonly outcome = "unknown";
}

/**
 * The write WAS applied, but its first response was lost, and the cluster no longer has the values
 * that the call asked for. Do not repeat it. `result` has everything but those values.
 */
export class ResultExpiredError extends RondoError {
  override name = "ResultExpiredError";

  constructor(readonly result: WriteResult | TxnResult) {
    const detail = "the write was applied, but its resulting value is no longer known";
    super({ status: 200, code: "result_expired", detail });
  }
}

/** Another client may hold the lock. */
export class LockLostError extends RondoError {
  override name = "LockLostError";
  declare readonly code: "lock_lost";

  constructor(cause: unknown) {
    super({ status: 0, code: "lock_lost", detail: "the lock was lost" }, { cause, permanent: true });
  }
}

/** `Entry.value` was used on a key that has several values. */
export class SiblingsError extends RondoError {
  override name = "SiblingsError";
  declare readonly code: "has_siblings";

  constructor(count: number) {
    const detail = `the key has ${count} siblings: use "values" in place of "value", and merge them`;
    super({ status: 409, code: "has_siblings", detail });
  }
}

/** `value` was used on JSON with an integer that a number cannot hold. */
export class InexactNumberError extends RondoError {
  override name = "InexactNumberError";
  declare readonly code: "inexact_number";

  constructor(integer: string) {
    const detail = `the value has the integer ${integer.slice(0, 40)}, which a number would round: parse "versions[0].data" yourself, or store it as a string`;
    super({ status: 409, code: "inexact_number", detail });
  }
}

/** Returns an error of the class that fits a problem. */
export function errorOf(problem: Problem, circumstances?: Circumstances): RondoError {
  if (problem.outcome === "unknown") return new OutcomeUnknownError(problem, circumstances);
  if (problem.code === "precondition_failed") return new PreconditionFailedError(problem, circumstances);
  if (problem.code === "out_of_bounds") return new OutOfBoundsError(problem, circumstances);
  if (problem.code === "invalid_argument") return new InvalidArgumentError(problem, circumstances);
  return new NotAppliedError(problem, circumstances);
}

export function invalidArgument(detail: string): InvalidArgumentError {
  return new InvalidArgumentError({ status: 400, code: "invalid_argument", detail });
}

/** Returns the error for a call that its signal has ended, as far as nothing was sent. */
export function aborted(signal: AbortSignal): NotAppliedError {
  const problem = { status: 0, code: "aborted", detail: "the call was aborted" };
  return new NotAppliedError(problem, { cause: signal.reason, permanent: true });
}

export function notSent(): NotAppliedError {
  const detail = "too little time was left to send the request: raise timeoutMs, or make fewer calls at once";
  return new NotAppliedError({ status: 0, code: "not_sent", detail });
}

/**
 * Errors are created in timers and callbacks, whose stack has no frame of the application. Call this in an
 * async function that the application awaits. Only some engines support it.
 */
export function withCallerStack(error: RondoError): RondoError {
  (Error as { captureStackTrace?(error: Error, above: unknown): void }).captureStackTrace?.(error, withCallerStack);
  return error;
}

/** Returns the error of a request as its result. Any other exception is a bug, and is passed on. */
export function asResult(error: unknown): RondoError {
  if (error instanceof RondoError) return error;
  throw error;
}

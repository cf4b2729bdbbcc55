// A request, and what its failures say about its outcome. See docs/design/clients.md.

import { errorOf, NotAppliedError, OutcomeUnknownError, type Problem, type RondoError } from "./errors.js";
import type { HttpResponse, ResponseHeaders } from "./http.js";

/** Everything but Node.js is treated like a browser, about whose fetch the least can be assumed. */
export const IS_NODE = typeof navigator === "undefined" ? "process" in globalThis : /^Node\.js/.test(navigator.userAgent);

export interface Request {
  method: string;
  /** The path and the query, percent-encoded. It has a "?", so that parameters can be appended. */
  target: string;
  readOnly: boolean;
  headers?: Record<string, string>;
  body?: string | Uint8Array;
  idempotencyKey?: string;
  /** When the key was issued, in the time of Date.now(), which also runs while the machine is suspended. */
  keyIssued?: number;
  /** The context that each operation requires, if any. */
  conditions?: (string | undefined)[];
  /** For how long a long poll asks the node to hold back its response. */
  waitMs?: number;
  /** The response is complete with its headers, and the caller reads the body. */
  stream?: boolean;
  omitDeadline?: boolean;
  /** The endpoint has no such parameter. */
  omitTimeout?: boolean;
}

/** Reports whether it does no harm if several nodes receive the request. */
export function isIdempotent(request: Request): boolean {
  return request.readOnly || request.idempotencyKey !== undefined;
}

/** Half the time for which nodes remember the idempotency key of a transaction. */
const TXN_RETRY_WINDOW_MS = 5 * 60_000;

/** Reports whether the request is a transaction whose idempotency key the nodes may soon forget. */
export function isTooOldToResend({ target, keyIssued }: Request): boolean {
  return target.startsWith("/v1/txn?") && keyIssued !== undefined && Date.now() - keyIssued > TXN_RETRY_WINDOW_MS;
}

export function isNodeFailure(error: RondoError): boolean {
  return error.status === 0 || error.status >= 500;
}

/** Reports whether another node may try the request without applying it twice. */
export function canRetryOnOtherNode(request: Request, error: RondoError): boolean {
  if (!isNodeFailure(error)) return false;
  return isIdempotent(request) || error instanceof NotAppliedError;
}

/** Reports whether a context is from a linearizable bucket. */
export function isRevision(context: string | undefined): boolean {
  return context !== undefined && /^\d+$/.test(context);
}

/** If the client is still there to receive this error, the write was not late, and a clock is wrong. */
export function isDeadlineRefusal(error: unknown): boolean {
  return error instanceof NotAppliedError && error.code === "deadline_passed";
}

/** Reports whether a read or a write was refused for lack of capacity, and had no effect. */
export function isOverloadRefusal(error: unknown): boolean {
  return error instanceof NotAppliedError && error.code === "overloaded";
}

/** Turns the error of one attempt into that of the whole write, given that another may be applied. */
export function markUncertain(error: RondoError, conditions: Request["conditions"] = []): RondoError {
  const problem = { ...error.problem };
  // A key never returns to a revision, so the other attempt fails too. But it can be absent again.
  const failed = problem.failed ?? [{ index: 0, code: problem.code }];
  const superseded = failed.some(({ index, code }) => code === "precondition_failed" && isRevision(conditions[index]));
  if (!superseded) problem.outcome = "unknown";
  if (problem.code === "unreachable" || problem.code === "not_sent") problem.code = "no_answer";
  return errorOf(problem, { ...error.circumstances, followsUncertain: true });
}

/**
 * If a reused connection breaks, a browser silently sends the request again, whatever its method. Only
 * the copy that has redeemed the write's ticket is certainly the only one that can be applied.
 */
export function mayBeSecondCopy(headers: ResponseHeaders): boolean {
  return !IS_NODE && headers.get("rondo-ticket") === null;
}

/** The refusal of what may be a second copy counts only if the first would have got it too. */
export function allowForResend(request: Request, error: RondoError): RondoError {
  if (error instanceof OutcomeUnknownError || isDeadlineRefusal(error)) return error;
  if (error.status < 408 || error.status === 413) return error;
  // If the first copy had been applied, the second would have been a replay.
  const isRejection = error.code === "precondition_failed" || error.code === "out_of_bounds";
  if (isRejection && request.idempotencyKey !== undefined) return error;
  return markUncertain(error);
}

/** Parses a problem document. Anything else comes from a proxy. */
export function parseProblem(url: string, response: HttpResponse): Problem {
  const { text } = response;
  const status = response.status || 300; // browsers hide the status of a redirect
  try {
    const problem = JSON.parse(text);
    if (typeof problem?.code === "string") return { ...problem, status, detail: String(problem.detail ?? "") };
  } catch {
    // The text becomes the detail.
  }
  const isPage = response.headers.get("content-type")?.startsWith("text/html");
  const reason = isPage ? "" : text.slice(0, 300).trim();
  return { status, code: "", detail: `response from ${url}: ${reason || response.statusText}` };
}

export function responseError(request: Request, problem: Problem, headers: ResponseHeaders): RondoError {
  const circumstances = {
    date: Date.parse(headers.get("date") ?? ""),
    retryAfterMs: Math.min(Number(headers.get("retry-after")) || 0, 3600) * 1000,
  };
  if (request.readOnly) return errorOf({ ...problem, outcome: undefined }, circumstances);
  const mayHaveRun = problem.status >= 500 || problem.status === 408;
  const outcome = problem.outcome ?? (mayHaveRun ? "unknown" : "not_applied");
  const error = errorOf({ ...problem, outcome }, circumstances);
  return mayBeSecondCopy(headers) ? allowForResend(request, error) : error;
}

/** What Node.js gives as the cause of a failed fetch. Browsers give none. */
interface SystemError {
  message?: string;
  code?: string;
  syscall?: string;
  host?: string;
  /** One for each address of the host. */
  errors?: SystemError[];
}

/** Returns the error for an attempt without a complete response. */
export function networkError(request: Request, url: string, cause: unknown): RondoError {
  const system = ((cause as Error | undefined)?.cause ?? cause ?? {}) as SystemError;
  const reason = (system.message || system.code || String(cause)).trim();
  const advice = tlsAdvice(system);
  // Plain text in place of a TLS record fails a handshake and an established connection with the same code.
  const mayHaveWritten = system.code === "ERR_SSL_WRONG_VERSION_NUMBER" && !request.readOnly;
  if (neverConnected(system) || (advice && !mayHaveWritten)) {
    const detail = `connect to ${url}: ${reason}${advice && `: ${advice}`}`;
    return errorOf({ status: 0, code: "unreachable", detail }, { cause, permanent: advice !== "" });
  }
  const hint = !IS_NODE && cause instanceof TypeError ? ": if the node is running, check its --cors-origins" : "";
  const detail = `no response from ${url}: ${reason}${advice && `: ${advice}`}${hint}`;
  const outcome = request.readOnly ? undefined : "unknown";
  return errorOf({ status: 0, code: "no_answer", detail, outcome }, { cause });
}

function neverConnected(error: SystemError): boolean {
  if (error.errors?.length) return error.errors.every(neverConnected);
  if (error.syscall === "connect" || error.syscall === "getaddrinfo") return true;
  // Node.js names a host, but no system call, if the connection ends during the TLS handshake.
  if (error.code === "ECONNRESET") return error.host !== undefined && error.syscall === undefined;
  return error.code === "UND_ERR_CONNECT_TIMEOUT";
}

/** Returns advice if the error is that of a failed TLS handshake, and otherwise "". */
function tlsAdvice({ code = "", syscall }: SystemError): string {
  const isPlainHttp = code === "ERR_SSL_WRONG_VERSION_NUMBER" || (code === "EPROTO" && syscall === "connect");
  if (isPlainHttp) return "use http://, or start the node with --secret-file or --http-cert";
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") return "add the name to the node's --http-names";
  if (code === "CERT_HAS_EXPIRED" || code === "CERT_NOT_YET_VALID") return "check the clocks and the certificate";
  if (/^UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)|SELF_SIGNED_CERT|^CERT_/.test(code)) {
    return 'pass the output of "rondo ca" as the setting ca';
  }
  return "";
}

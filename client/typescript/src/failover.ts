import { onAbort } from "./abort.js";
import { aborted, notSent, OutcomeUnknownError, RondoError } from "./errors.js";
import type { Call, Slot } from "./limiter.js";
import type { Node } from "./nodes.js";
import { canRetryOnOtherNode, isIdempotent, isNodeFailure, isTooOldToResend, markUncertain, networkError, type Request } from "./request.js";
import { isCallersTimeout, SILENCE_LIMIT_MS, startTimer } from "./retry.js";
import type { Reply, Transport } from "./transport.js";

/** The longest time that the client waits for one node before it tries the next. */
const MAX_HEDGE_DELAY_MS = 2000;
const MIN_PROBE_TIME_MS = 1000;

/** A request to one node. */
export interface Attempt {
  readonly node: Node;
  /** Ends the exchange that is under way. */
  cancel?: () => void;
  /** It has a result, or was canceled. */
  done: boolean;
  /** It was silent for SILENCE_LIMIT_MS. */
  late: boolean;
  /** When it started, or a part of its response last arrived. */
  heard: number;
}

/**
 * Sends one request to each node at most once, until it has a definite response. Requests that are safe
 * to retry are hedged: the attempt on the next node starts while the slow one keeps running.
 */
export class Failover {
  private readonly untried: Node[];
  private readonly attempts: Attempt[] = [];
  private readonly failures: RondoError[] = [];
  private readonly hedgeDelay: number;
  private readonly until: number;
  private lastHedge = 0;
  private timer: ReturnType<typeof setTimeout> | undefined;
  private stopListening: (() => void) | undefined;

  static run(transport: Transport, request: Request, call: Call, slot?: Slot): Promise<Reply | RondoError> {
    return new Promise((resolve) => new Failover(transport, request, call, slot, resolve).start(call.signal));
  }

  private constructor(
    private readonly transport: Transport,
    private readonly request: Request,
    call: Call,
    private readonly slot: Slot | undefined,
    private readonly resolve: (result: Reply | RondoError) => void,
  ) {
    this.untried = transport.rotation.order();
    this.until = call.until;
    const waitMs = request.waitMs ?? 0;
    this.hedgeDelay = Math.min((call.until - performance.now() - waitMs) / 3, MAX_HEDGE_DELAY_MS) + waitMs;
  }

  private start(signal: AbortSignal | undefined): void {
    if (signal?.aborted) return this.resolve(aborted(signal));
    this.stopListening = onAbort(signal, () => this.finish(aborted(signal!)));
    if (!this.startNext()) this.finish(notSent());
  }

  /** Returns false if there is no node or no time left. */
  private startNext(): boolean {
    const node = this.untried.shift();
    if (!node || performance.now() >= this.until || isTooOldToResend(this.request)) return false;
    const attempt = { node, done: false, late: false, heard: performance.now() };
    this.lastHedge = attempt.heard;
    this.attempts.push(attempt);
    this.resetTimer();
    void this.transport.roundTrip(this.request, attempt, this.until).then((result) => this.onResult(attempt, result));
    return true;
  }

  private resetTimer(): void {
    clearTimeout(this.timer);
    const next = Math.min(this.hedgeAt(), this.until, ...this.running().map((attempt) => this.silentAt(attempt)));
    this.timer = startTimer(() => this.onTimer(), Math.max(next - performance.now(), 1));
  }

  private running(): Attempt[] {
    return this.attempts.filter((attempt) => !attempt.done);
  }

  /** A large response on a slow network is not silence. */
  private hedgeAt(): number {
    return Math.max(this.lastHedge, ...this.running().map((attempt) => attempt.heard)) + this.hedgeDelay;
  }

  private silentAt(attempt: Attempt): number {
    return attempt.late ? Infinity : attempt.heard + SILENCE_LIMIT_MS + (this.request.waitMs ?? 0);
  }

  private onResult(attempt: Attempt, result: Reply | RondoError): void {
    if (attempt.done) return; // it was canceled
    attempt.done = true;
    if (result.status !== 0 && !attempt.late) attempt.node.silentUntil = 0;
    if (!(result instanceof RondoError)) return this.finish(result);

    this.failures.push(result);
    this.updateNodeOrder(attempt.node, result);
    if (!canRetryOnOtherNode(this.request, result)) return this.finish(result);
    if (attempt === this.attempts.at(-1)) this.startNext();
    if (this.attempts.every((other) => other.done)) this.finish();
  }

  private onTimer(): void {
    const now = performance.now();
    const running = this.running();
    for (const attempt of running) {
      if (now < this.silentAt(attempt)) continue;
      attempt.late = true;
      this.transport.leaveUnresponsive(attempt.node);
      this.slot?.writeOff(); // only now, so that the next call starts at another node
    }
    if (now >= this.until) return this.finish();
    const isDue = now >= this.hedgeAt();
    if (isDue) this.lastHedge = now;
    this.resetTimer();
    if (!isDue || !isIdempotent(this.request) || this.startNext()) return;

    // The other nodes typically refuse a write during a change of leader. Another round is then
    // better than giving the rest of the time to the silent node.
    if (this.request.idempotencyKey && running.length === 1 && this.errorResponse()) this.finish();
  }

  private updateNodeOrder(node: Node, error: RondoError): void {
    if (error.status === 0) return this.transport.leaveUnresponsive(node);
    if (isCallersTimeout(error, this.until) && node.excusesTimeout()) return;
    // A partitioned node has not heard of new passwords and grants.
    if (isNodeFailure(error) || error.status === 401 || error.status === 403) this.transport.rotation.demote(node);
    if (error.code === "quorum_unavailable" || error.code === "quorum_timeout") this.transport.reconnect(node);
  }

  /** Cancels the remaining attempts, and reports the result of the request as a whole. */
  private finish(decisive?: Reply | RondoError): void {
    clearTimeout(this.timer);
    this.stopListening?.();
    for (const attempt of this.running()) {
      attempt.done = true;
      attempt.cancel?.();
      const probeMs = Math.max(attempt.heard + SILENCE_LIMIT_MS - performance.now(), MIN_PROBE_TIME_MS);
      if (!attempt.late) void this.transport.probe(attempt.node, probeMs);
      this.failures.push(networkError(this.request, attempt.node.url, new Error("timed out")));
    }

    // A response is more informative than a connection error.
    const result = decisive ?? this.errorResponse() ?? this.failures.at(-1)!;
    if (!(result instanceof RondoError)) return this.resolve(result);
    const otherMayApply = this.failures.some((other) => other !== result && other instanceof OutcomeUnknownError);
    this.resolve(otherMayApply ? markUncertain(result, this.request.conditions) : result);
  }

  /** Prefers the answer of an overloaded node, which can serve the request later even if the others cannot. */
  private errorResponse(): RondoError | undefined {
    const responses = this.failures.filter((error) => error.status !== 0);
    return responses.find((error) => error.code === "overloaded") ?? responses.at(-1);
  }
}

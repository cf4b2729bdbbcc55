import { onAbort } from "./abort.js";
import { aborted, notSent, OutcomeUnknownError, RondoError } from "./errors.js";
import type { Call } from "./limiter.js";
import type { Node } from "./nodes.js";
import { canRetryOnOtherNode, isIdempotent, isNodeFailure, isTooOldToResend, markUncertain, networkError, type Request } from "./request.js";
import { startTimer } from "./retry.js";
import type { Reply, Transport } from "./transport.js";

/** The longest time that the client waits for one node before it tries the next. */
const MAX_HEDGE_DELAY_MS = 2000;

/** A request to one node. */
export interface Attempt {
  readonly node: Node;
  readonly controller: AbortController;
  done: boolean;
  /** It was silent for the hedge delay. */
  late: boolean;
  /** More of the response has arrived since the last check. */
  receiving: boolean;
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
  private timer: ReturnType<typeof setTimeout> | undefined;
  private stopListening: (() => void) | undefined;

  static run(transport: Transport, request: Request, call: Call): Promise<Reply | RondoError> {
    return new Promise((resolve) => new Failover(transport, request, call, resolve).start(call.signal));
  }

  private constructor(
    private readonly transport: Transport,
    private readonly request: Request,
    call: Call,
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
    const attempt = { node, controller: new AbortController(), done: false, late: false, receiving: false };
    this.attempts.push(attempt);
    this.resetTimer();
    void this.transport.roundTrip(this.request, attempt, this.until).then((result) => this.onResult(attempt, result));
    return true;
  }

  private resetTimer(): void {
    clearTimeout(this.timer);
    const left = this.until - performance.now();
    this.timer = startTimer(() => this.onTimer(), Math.max(Math.min(this.hedgeDelay, left), 1));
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
    if (performance.now() >= this.until) return this.finish();
    this.resetTimer();
    const running = this.attempts.filter((attempt) => !attempt.done);
    if (running.some((attempt) => attempt.receiving)) {
      // A large response on a slow network is not silence.
      for (const attempt of running) attempt.receiving = false;
      return;
    }
    for (const attempt of running) {
      if (!attempt.late) this.leaveUnresponsive(attempt.node);
      attempt.late = true;
    }
    if (!isIdempotent(this.request) || this.startNext()) return;

    // The other nodes typically refuse a write during a change of leader. Another round is then
    // better than giving the rest of the time to the silent node.
    if (this.request.idempotencyKey && running.length === 1 && this.errorResponse()) this.finish();
  }

  private updateNodeOrder(node: Node, error: RondoError): void {
    if (error.status === 0) return this.leaveUnresponsive(node);
    // A partitioned node has not heard of new passwords and grants.
    if (isNodeFailure(error) || error.status === 401 || error.status === 403) this.transport.rotation.demote(node);
    if (error.code === "quorum_unavailable" || error.code === "quorum_timeout") this.transport.reconnect(node);
  }

  private leaveUnresponsive(node: Node): void {
    this.transport.rotation.demoteUnresponsive(node);
    this.transport.reconnect(node);
  }

  /** Cancels the remaining attempts, and reports the result of the request as a whole. */
  private finish(decisive?: Reply | RondoError): void {
    clearTimeout(this.timer);
    this.stopListening?.();
    for (const attempt of this.attempts) {
      if (attempt.done) continue;
      attempt.done = true;
      attempt.controller.abort();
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

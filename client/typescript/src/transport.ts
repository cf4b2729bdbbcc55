import { toBase64 } from "./encoding.js";
import { Source } from "./entry.js";
import { aborted, asResult, errorOf, invalidArgument, notSent, RondoError } from "./errors.js";
import { type Attempt, Failover } from "./failover.js";
import { type Exchange, exchangeWithFetch, isSuccess, type ResponseHeaders } from "./http.js";
import { Senders } from "./idempotency.js";
import { type Call, DEFAULT_TIMEOUT_MS, Limiter, type Slot } from "./limiter.js";
import type { Streak } from "./lock.js";
import { exchangeWithNode, HAS_NODE_HTTP } from "./node-http.js";
import { Node, Rotation } from "./nodes.js";
import { checkOptions, type Config, SUPPORTED } from "./options.js";
import { IS_NODE, isDeadlineRefusal, isOverloadRefusal, networkError, parseProblem, type Request, responseError } from "./request.js";
import { startTimer } from "./retry.js";
import { VERSION } from "./version.js";

/** The default of a node that is not configured otherwise. */
export const USUAL_NODE_TIMEOUT_MS = 5000;
const MAX_NODE_TIMEOUT_MS = 60_000;
/** Is set aside for a node's answer after its own timeout. */
const MAX_ANSWER_TIME_MS = 2000;
/** Keeps the deadline of a write a valid date. */
const MAX_TIME_LIMIT_MS = 365 * 24 * 3_600_000;
const DEFAULT_MAX_IN_FLIGHT = 64;
/** Exceeds the error of Node.clockOffset, so that no node ends a write for which its caller still waits. */
export const DEADLINE_MARGIN_MS = 2000;
/** Keeps a client from adding a flood of TLS handshakes to an outage. */
const MIN_RECONNECT_INTERVAL_MS = 1000;

/** A successful response. That includes "key not found" and "not modified". */
export interface Reply<Body = unknown> {
  node: Node;
  status: number;
  headers: ResponseHeaders;
  /** The parsed JSON, or the reader of a stream. */
  body: Body;
  source: Source;
}

/** Sends requests, and holds everything that a client shares with its sessions. */
export class Transport {
  readonly rotation: Rotation;
  readonly timeLimitMs: number;
  // No request waits for a slot while it holds another, and none holds one while the application's code
  // runs, so calls cannot deadlock. Watches take no slot.
  readonly requests: Limiter;
  /** For renewals and releases of locks, which a burst of other calls must not delay. */
  readonly leases: Limiter;
  /** For long polls. A waiter for a lock that gets no slot polls with ordinary requests. */
  readonly polls: Limiter;
  readonly senders = new Senders();
  /** See patchExisting. */
  readonly mergeBuckets = new Set<string>();
  /** The locks that were just released, by target. */
  readonly streaks = new Map<string, Streak>();
  readonly #hasDefaultLimit: boolean;
  readonly #http: Exchange;
  readonly #authorization: string | undefined;
  #inFlight = 0;
  #connectionsToClose = 0;
  #lastReconnect = -Infinity;

  constructor(addresses: readonly string[], config: Config) {
    checkOptions(config, SUPPORTED.config);
    const { timeoutMs = DEFAULT_TIMEOUT_MS, maxInFlight = DEFAULT_MAX_IN_FLIGHT, ca } = config;
    if (!(Number.isFinite(timeoutMs) && timeoutMs >= 1)) throw invalidArgument(`timeoutMs is ${timeoutMs}: use a finite number, at least 1`);
    if (!(Number.isInteger(maxInFlight) && maxInFlight >= 1)) throw invalidArgument(`maxInFlight is ${maxInFlight}: use a positive integer`);
    this.timeLimitMs = Math.min(timeoutMs, MAX_TIME_LIMIT_MS);
    this.#hasDefaultLimit = config.timeoutMs === undefined;
    this.requests = new Limiter(maxInFlight);
    this.leases = new Limiter(maxInFlight);
    this.polls = new Limiter(maxInFlight);

    const defaultScheme = ca === undefined ? "http" : "https";
    this.rotation = new Rotation(addresses.flatMap((list) => list.split(",")).map((address) => new Node(address, defaultScheme)));
    if (ca !== undefined && config.fetch) throw invalidArgument("set either ca or fetch: your own fetch decides which certificates it trusts");
    if (ca !== undefined && this.rotation.nodes.some((node) => node.url.startsWith("http:"))) {
      throw invalidArgument("ca is set, but an address is not encrypted: use https://");
    }
    const usesFetch = ca === undefined && (config.fetch || !HAS_NODE_HTTP);
    this.#http = usesFetch ? exchangeWithFetch(config.fetch) : exchangeWithNode(ca);
    this.#authorization = authorizationOf(config);
    const exposed = this.rotation.nodes.find((node) => node.exposed);
    if (exposed && this.#authorization && !config.plainHttp) {
      throw invalidArgument(`${exposed.url}: the password would cross the network without encryption: use https://`);
    }
  }

  /** Starts the time limit of a call. */
  newCall(signal: AbortSignal | undefined): Call {
    return { until: performance.now() + this.timeLimitMs, signal, hasDefaultLimit: this.#hasDefaultLimit };
  }

  /** Waits for a slot, and sends a request. */
  send<Body>(request: Request, call: Call): Promise<Reply<Body>> {
    return this.requests.run(call, (slot) => this.sendUntilAdmitted<Body>(request, call, slot), request.body);
  }

  /** Repeats a round through the nodes while they refuse it as overloaded, until the deadline. */
  async sendUntilAdmitted<Body>(request: Request, call: Call, slot: Slot): Promise<Reply<Body>> {
    for (;;) {
      const began = performance.now();
      const result = await this.sendRound<Body>(request, call, slot).catch(asResult);
      if (!(result instanceof RondoError)) return result;
      if (!isOverloadRefusal(result)) throw result;
      result.circumstances.roundMs = performance.now() - began;
      if (call.isUpdate && !request.readOnly) throw result;
      if (!(await slot.waitOut(result, call))) {
        throw call.signal?.aborted ? aborted(call.signal) : result;
      }
    }
  }

  /** Makes one round through the nodes. The caller has a slot, or needs none. */
  async sendRound<Body>(request: Request, call: Call, slot?: Slot): Promise<Reply<Body>> {
    let result = await Failover.run(this, request, call, slot);
    if (isDeadlineRefusal(result)) {
      // A corrected deadline might fail again, because the nodes behind one address can disagree.
      result = await Failover.run(this, { ...request, omitDeadline: true }, call, slot);
    }
    if (result instanceof RondoError) throw result;
    return result as Reply<Body>;
  }

  /** Sends a request to one node. The promise is never rejected. */
  async roundTrip(request: Request, attempt: Attempt, until: number): Promise<Reply | RondoError> {
    if (IS_NODE || request.readOnly) return this.#exchange(request, attempt, until);

    // The ticket keeps the browser's own resend from being applied. Without a time limit in it, the URL
    // stays the same, and needs no further preflight.
    const reply = await this.#exchange({ method: "GET", target: "/v1/ticket?", readOnly: true }, attempt, Infinity);
    if (reply instanceof RondoError) {
      if (reply.code === "not_found" && !attempt.done) return this.#exchange(request, attempt, until); // a node that awaits its upgrade
      const code = reply.status === 0 ? "unreachable" : reply.code;
      return errorOf({ ...reply.problem, code, outcome: "not_applied" }, reply.circumstances);
    }
    if (attempt.done) return notSent();
    const { ticket } = reply.body as { ticket: string };
    return this.#exchange({ ...request, headers: { ...request.headers, "Rondo-Ticket": ticket } }, attempt, until);
  }

  async #exchange(request: Request, attempt: Attempt, until: number): Promise<Reply | RondoError> {
    const { node } = attempt;
    this.#inFlight++;
    try {
      const sent = Date.now();
      const { method, body, stream } = request;
      const response = await this.#http({ method, target: this.#target(request, node, until), headers: this.#headers(request), body, stream }, attempt);
      const { status, headers, text, reader } = response;
      node.observeClock(headers, sent);
      if (reader) return { node, status, headers, body: reader, source: new Source("") };
      if (headers.get("connection") === "close") this.rotation.demote(node); // it is draining

      const source = new Source(text);
      if (isSuccess(status)) return { node, status, headers, body: JSON.parse(text), source };
      const problem = parseProblem(node.url, response);
      const isUnchanged = status === 304 && request.waitMs !== undefined;
      if (problem.code === "key_not_found" || isUnchanged) return { node, status, headers, body: problem, source };
      return responseError(request, problem, headers);
    } catch (error) {
      return networkError(request, node.url, error);
    } finally {
      this.#inFlight--;
    }
  }

  #target(request: Request, node: Node, until: number): string {
    let url = request.target;
    const timeoutMs = this.#nodeTimeout(until - performance.now() - (request.waitMs ?? 0));
    if (timeoutMs !== undefined && !request.stream && !request.omitTimeout) url += `&timeout=${Math.ceil(timeoutMs)}ms`;
    if (request.waitMs !== undefined) url += `&wait=${Math.ceil(request.waitMs)}ms`;
    if (!request.readOnly && !request.omitDeadline) {
      // A write can wait in a proxy or a paused node long after its caller has written a newer value.
      const deadline = Date.now() + node.clockOffset + (until - performance.now()) + DEADLINE_MARGIN_MS;
      url += `&deadline=${new Date(deadline).toISOString()}`;
    }
    return url.replace("?&", "?");
  }

  /** Returns a timeout that lets the node report an outcome in time, or undefined for its own. */
  #nodeTimeout(left: number): number | undefined {
    const timeoutMs = left - Math.min(left / 5, MAX_ANSWER_TIME_MS);
    if (this.#hasDefaultLimit && timeoutMs >= USUAL_NODE_TIMEOUT_MS) return undefined;
    return Math.min(Math.max(timeoutMs, 1), MAX_NODE_TIMEOUT_MS);
  }

  #headers(request: Request): Record<string, string> {
    const headers = { ...request.headers };
    if (IS_NODE) headers["User-Agent"] = `rondo-typescript/${VERSION}`;
    if (this.#authorization) headers["Authorization"] = this.#authorization;
    if (request.idempotencyKey) headers["Idempotency-Key"] = request.idempotencyKey;
    if (this.#connectionsToClose > 0) {
      this.#connectionsToClose--;
      headers["Connection"] = "close";
    }
    return headers;
  }

  /**
   * Finds out whether the node of an abandoned attempt is silent. Otherwise, callers that never wait long
   * would stay at a frozen node. The promise is never rejected.
   */
  async probe(node: Node, limitMs: number): Promise<void> {
    if (node.isProbed) return;
    node.isProbed = true;
    const attempt: Attempt = { node, done: false, late: false, heard: 0 };
    const timer = startTimer(() => {
      attempt.done = true;
      attempt.cancel?.();
    }, limitMs);
    await this.#exchange({ method: "GET", target: "/livez?", readOnly: true }, attempt, performance.now() + limitMs);
    clearTimeout(timer);
    node.isProbed = false;
    // The next request finds any other failure without delay.
    if (attempt.done) this.leaveUnresponsive(node);
  }

  leaveUnresponsive(node: Node): void {
    this.rotation.demoteUnresponsive(node);
    this.reconnect(node);
  }

  /**
   * Leaves a failing node behind a load balancer, which may choose another only for a new connection.
   * The next requests close their connections, which works with any fetch too. Browsers do not allow that.
   */
  reconnect(failing: Node): void {
    const now = performance.now();
    const hasOneAddress = this.rotation.nodes.every((node) => node.url === failing.url);
    if (!IS_NODE || !hasOneAddress || now - this.#lastReconnect < MIN_RECONNECT_INTERVAL_MS) return;
    this.#lastReconnect = now;
    // Node.js frees a connection a moment after its response, so each caller alternates between two.
    this.#connectionsToClose = 2 * (this.#inFlight + 1);
  }
}

function authorizationOf({ user, password }: Config): string | undefined {
  if (user === undefined && password === undefined) return undefined;
  if (!password) throw invalidArgument("the password is empty: for anonymous access, leave out user and password");
  if (/[\r\n]/.test(password)) throw invalidArgument("the password has a line break: if it is from a file, trim it");
  if (user === undefined) {
    if (!/^[ -~]+$/.test(password)) throw invalidArgument("the password is not printable ASCII");
    return `Bearer ${password}`;
  }
  if (!user || user.includes(":")) throw invalidArgument(`user "${user}": a name is not empty, and has no colon`);
  return `Basic ${toBase64(new TextEncoder().encode(`${user}:${password}`))}`;
}

import { toBase64 } from "./encoding.js";
import { Source } from "./entry.js";
import { invalidArgument, RondoError } from "./errors.js";
import { type Attempt, Failover } from "./failover.js";
import { Senders } from "./idempotency.js";
import type { Streak } from "./lock.js";
import { Node, Rotation } from "./nodes.js";
import { checkOptions, type Config, SUPPORTED } from "./options.js";
import { IS_NODE, isDeadlineRefusal, networkError, parseProblem, type Request, responseError } from "./request.js";

const DEFAULT_TIME_LIMIT_MS = 15_000;
/** Extra time for a node's answer after its own timeout. */
const RESPONSE_GRACE_MS = 2000;
/** Exceeds the error of Node.clockOffset, so that no node ends a write for which its caller still waits. */
const DEADLINE_MARGIN_MS = 2000;
/** Keeps a client from adding a flood of TLS handshakes to an outage. */
const MIN_RECONNECT_INTERVAL_MS = 1000;

const utf8 = new TextDecoder();

/** A successful response. That includes "key not found" and "not modified". */
export interface Reply<Body = unknown> {
  node: Node;
  status: number;
  /** The parsed JSON, or the reader of a stream. */
  body: Body;
  source: Source;
}

/** Sends requests, and holds everything that a client shares with its sessions. */
export class Transport {
  readonly rotation: Rotation;
  readonly timeoutMs: number | undefined;
  readonly senders = new Senders();
  /** The locks that were just released, by target. */
  readonly streaks = new Map<string, Streak>();
  readonly #fetch: Config["fetch"];
  readonly #authorization: string | undefined;
  #inFlight = 0;
  #connectionsToClose = 0;
  #lastReconnect = -Infinity;

  constructor(addresses: readonly string[], config: Config) {
    checkOptions(config, SUPPORTED.config);
    if (config.timeoutMs !== undefined && !(config.timeoutMs >= 1 && config.timeoutMs <= 60_000)) {
      throw invalidArgument(`timeoutMs is ${config.timeoutMs}: use 1 to 60000`);
    }
    this.rotation = new Rotation(addresses.map((address) => new Node(address)));
    this.timeoutMs = config.timeoutMs && Number(config.timeoutMs);
    this.#fetch = config.fetch;
    this.#authorization = authorizationOf(config);
    const exposed = this.rotation.nodes.find((node) => node.exposed);
    if (exposed && this.#authorization && !config.plainHttp) {
      throw invalidArgument(`${exposed.url}: the password would cross the network without encryption: use https://`);
    }
  }

  /** Returns how long a request may take on all nodes together. */
  timeLimit(timeoutMs = this.timeoutMs): number {
    return timeoutMs === undefined ? DEFAULT_TIME_LIMIT_MS : timeoutMs + RESPONSE_GRACE_MS;
  }

  /** Sends a request, with one round of failover. */
  async send<Body>(request: Request): Promise<Reply<Body>> {
    const limit = this.timeLimit(request.timeoutMs) + (request.waitMs ?? 0);
    const until = Math.min(performance.now() + limit, request.until ?? Infinity);
    let result = await Failover.run(this, request, until);
    if (isDeadlineRefusal(result)) {
      // A corrected deadline might fail again, because the nodes behind one address can disagree.
      result = await Failover.run(this, { ...request, omitDeadline: true }, until);
    }
    if (result instanceof RondoError) throw result;
    return result as Reply<Body>;
  }

  /** Sends a request to one node. The promise is never rejected. */
  async roundTrip(request: Request, attempt: Attempt, until: number): Promise<Reply | RondoError> {
    const { node } = attempt;
    this.#inFlight++;
    try {
      const sent = Date.now();
      const response = await (this.#fetch ?? fetch)(this.#url(request, node, until), this.#init(request, attempt));
      const { status, headers } = response;
      node.observeClock(headers, sent);
      if (response.ok && request.stream && response.body) {
        return { node, status, body: response.body.getReader(), source: new Source("") };
      }
      if (headers.get("connection") === "close") this.rotation.demote(node); // it is draining

      const text = await readText(response, attempt);
      const source = new Source(text);
      if (response.ok) return { node, status, body: JSON.parse(text), source };
      const problem = parseProblem(node.url, response, text);
      const isUnchanged = status === 304 && request.waitMs !== undefined;
      if (problem.code === "key_not_found" || isUnchanged) return { node, status, body: problem, source };
      return responseError(request, problem, headers);
    } catch (error) {
      return networkError(request, node.url, error);
    } finally {
      this.#inFlight--;
    }
  }

  #url(request: Request, node: Node, until: number): string {
    let url = node.url + request.target;
    const timeoutMs = request.timeoutMs ?? this.timeoutMs;
    if (timeoutMs !== undefined && !request.stream) url += `&timeout=${Math.ceil(timeoutMs)}ms`;
    if (request.waitMs !== undefined) url += `&wait=${Math.ceil(request.waitMs)}ms`;
    if (!request.readOnly && !request.omitDeadline) {
      // A write can wait in a proxy or a paused node long after its caller has written a newer value.
      const deadline = Date.now() + node.clockOffset + (until - performance.now()) + DEADLINE_MARGIN_MS;
      url += `&deadline=${new Date(deadline).toISOString()}`;
    }
    return url.replace("?&", "?");
  }

  #init(request: Request, attempt: Attempt): RequestInit {
    const headers = { ...request.headers };
    if (this.#authorization) headers["Authorization"] = this.#authorization;
    if (request.idempotencyKey) headers["Idempotency-Key"] = request.idempotencyKey;
    if (this.#connectionsToClose > 0) {
      this.#connectionsToClose--;
      headers["Connection"] = "close";
    }
    const body = request.body as BodyInit | undefined;
    const init = { method: request.method, headers, body, signal: attempt.controller.signal, redirect: "manual" } as const;
    // A browser must neither show its login dialog, nor queue a request behind another for the same URL.
    return IS_NODE ? init : { ...init, credentials: "omit", cache: "no-store" };
  }

  /**
   * Leaves a failing node behind a load balancer, which may choose another only for a new connection.
   * fetch cannot close idle connections, so the next requests close theirs. Browsers do not allow that.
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

/** Is response.text(), but notes in the attempt whenever bytes arrive. */
async function readText(response: Response, attempt: Attempt): Promise<string> {
  if (!response.body) return "";
  const reader = response.body.getReader();
  const chunks: Uint8Array[] = [];
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    attempt.receiving = true;
    chunks.push(read.value);
  }
  if (chunks.length === 1) return utf8.decode(chunks[0]);
  const decoder = new TextDecoder(); // a character can span two chunks
  return chunks.map((chunk) => decoder.decode(chunk, { stream: true })).join("");
}

import { invalidArgument } from "./errors.js";
import type { ResponseHeaders } from "./http.js";
import { SILENCE_LIMIT_MS } from "./retry.js";

/** For how long a node that did not answer ranks behind all others. */
const UNRESPONSIVE_PENALTY_MS = 30_000;

export class Node {
  /** The base URL, without a trailing slash. */
  readonly url: string;
  /** Whether the network can read requests. */
  readonly exposed: boolean;
  /** The node's clock minus this machine's, in milliseconds. */
  clockOffset = 0;
  /** The end of its penalty, in the time of performance.now(). */
  silentUntil = 0;
  /** See Transport.probe. */
  isProbed = false;
  #timedOutAt = -Infinity;

  constructor(address: string, defaultScheme: string) {
    const url = parseAddress(address.trim(), defaultScheme);
    this.url = url.origin + url.pathname.replace(/\/+$/, "");
    this.exposed = url.protocol === "http:" && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  }

  /**
   * Reports whether a caller's timeout leaves the client at this node. It does so for SILENCE_LIMIT_MS in each
   * UNRESPONSIVE_PENALTY_MS, or callers with short timeouts would never leave a node whose disk has stalled.
   */
  excusesTimeout(): boolean {
    const now = performance.now();
    if (now - this.#timedOutAt > UNRESPONSIVE_PENALTY_MS) this.#timedOutAt = now;
    return now - this.#timedOutAt < SILENCE_LIMIT_MS;
  }

  /** Corrects clockOffset if it contradicts a response that has just arrived. */
  observeClock(headers: ResponseHeaders, sent: number): void {
    const date = Date.parse(headers.get("date") ?? "");
    if (Number.isNaN(date)) return;
    // The date was taken between then and now, and is rounded down to a second.
    this.clockOffset = Math.min(Math.max(this.clockOffset, date - Date.now()), date + 1000 - sent);
  }
}

function parseAddress(address: string, defaultScheme: string): URL {
  if (address.includes("@")) throw invalidArgument("node address: leave out the user and the password");
  const usage = `node address "${address}": use http://host:port or https://host:port`;
  const bare = !address.includes("://");
  let url: URL;
  try {
    url = new URL(bare ? `${defaultScheme}://${address}` : address);
  } catch {
    throw invalidArgument(usage);
  }
  if (!/^https?:$/.test(url.protocol) || /^\/|[?#]/.test(address)) throw invalidArgument(usage);
  if (bare && !/:\d+(\/|$)/.test(address)) url.port = "7070";
  return url;
}

/**
 * Decides in which order requests try the nodes. Silence weighs more than a 5xx status: during a change
 * of leader, all healthy nodes may return 503, which must not send the client back to the stalled one.
 */
export class Rotation {
  #first: Node;

  constructor(readonly nodes: readonly Node[]) {
    // Clients with the same configuration must not all load the same node.
    const first = nodes[Math.floor(Math.random() * nodes.length)];
    if (!first) throw invalidArgument("give the address of at least one node");
    this.#first = first;
  }

  order(): Node[] {
    const now = performance.now();
    const at = this.nodes.indexOf(this.#first);
    const others = this.nodes.slice(at + 1).concat(this.nodes.slice(0, at));
    others.sort((a, b) => Number(a.silentUntil > now) - Number(b.silentUntil > now));
    return [this.#first, ...others];
  }

  /** Makes later requests start at another node, unless they have left this one already. */
  demote(node: Node): void {
    if (node === this.#first) this.#first = this.order()[1] ?? node;
  }

  demoteUnresponsive(node: Node): void {
    node.silentUntil = performance.now() + UNRESPONSIVE_PENALTY_MS;
    this.demote(node);
  }
}

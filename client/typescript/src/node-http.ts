// HTTP exchanges with node:http and node:https. The fetch of Node.js takes several times their CPU time,
// and can only trust a CA for the whole process.

import { invalidArgument } from "./errors.js";
import type { Attempt } from "./failover.js";
import { type Exchange, type HttpRequest, type HttpResponse, isSuccess } from "./http.js";
import type { Node } from "./nodes.js";
import { IS_NODE } from "./request.js";
import type { Reader } from "./stream.js";

const CONNECT_TIMEOUT_MS = 10_000;
/** As in fetch. It is less than proxies allow, so that none closes a connection under a request. */
const IDLE_TIMEOUT_MS = 4000;

// The parts of Node.js that are used here, so that the package needs none of its declarations.
declare const process: { versions?: { node?: string } } | undefined;
declare const Buffer: { concat(chunks: Uint8Array[]): Uint8Array };

interface Http {
  Agent: new (options: object) => object;
  request(options: object): ClientRequest;
}

interface Socket {
  once(event: "connect" | "secureConnect", listener: () => void): void;
  setTimeout(ms: number): void;
}

interface ClientRequest {
  reusedSocket: boolean;
  on(event: "socket", listener: (socket: Socket) => void): void;
  on(event: "response", listener: (message: IncomingMessage) => void): void;
  on(event: "error", listener: (error: Error) => void): void;
  on(event: "timeout", listener: () => void): void;
  end(body: unknown): void;
  destroy(error: Error): void;
}

interface IncomingMessage extends AsyncIterable<string> {
  statusCode: number;
  statusMessage: string;
  headers: Record<string, string | undefined>;
  on(event: "data", listener: (chunk: Uint8Array) => void): void;
  on(event: "error", listener: (error: Error) => void): void;
  on(event: "end", listener: () => void): void;
  setEncoding(encoding: "utf8"): void;
  destroy(): void;
}

/** How to reach one node. */
interface Route {
  http: Http;
  agent: object;
  hostname: string;
  port: string;
  basePath: string;
  isSecure: boolean;
}

/** Is false in the edge runtimes that imitate only `process`. */
export const HAS_NODE_HTTP = IS_NODE && typeof process !== "undefined" && process.versions?.node !== undefined;

/** With `ca`, the result trusts only those certificates. */
export function exchangeWithNode(ca: string | Uint8Array | undefined): Exchange {
  // By default, NODE_TLS_REJECT_UNAUTHORIZED=0 would make it accept any certificate.
  const trust = ca === undefined ? {} : { ca: pemOf(ca), rejectUnauthorized: true };
  const routes = new Map<Node, Route>();

  async function findRoute(node: Node): Promise<Route> {
    const { protocol, hostname, port, pathname } = new URL(node.url);
    const name = `node:${protocol.slice(0, -1)}`; // bundlers for browsers must not resolve it
    const http: Http = await import(/* webpackIgnore: true */ /* @vite-ignore */ name);
    const route = routes.get(node) ?? {
      http,
      agent: new http.Agent({ ...trust, keepAlive: true, timeout: IDLE_TIMEOUT_MS }),
      hostname: hostname.replace(/^\[|\]$/g, ""),
      port,
      basePath: pathname.replace(/\/$/, ""),
      isSecure: protocol === "https:",
    };
    routes.set(node, route);
    return route;
  }

  return (request, attempt) => {
    const route = routes.get(attempt.node);
    return route ? send(route, request, attempt) : findRoute(attempt.node).then((found) => send(found, request, attempt));
  };
}

function pemOf(ca: string | Uint8Array): string {
  if (!HAS_NODE_HTTP) throw invalidArgument("ca needs Node.js: elsewhere, add the certificate to those that the system trusts");
  const pem = ca instanceof Uint8Array ? new TextDecoder().decode(ca) : String(ca);
  if (!pem.includes("-----BEGIN CERTIFICATE-----")) {
    throw invalidArgument('ca has no certificate: pass the output of "rondo ca" itself, not the name of its file');
  }
  return pem;
}

function send(route: Route, { method, target, headers, body, stream }: HttpRequest, attempt: Attempt): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    if (attempt.done) throw new Error("aborted");
    const { agent, hostname, port } = route;
    const request = route.http.request({ agent, hostname, port, method, path: route.basePath + target, headers });
    attempt.cancel = () => request.destroy(new Error("aborted"));

    let isConnected = request.reusedSocket;
    if (!isConnected) {
      request.on("socket", (socket) => {
        isConnected = request.reusedSocket;
        if (isConnected) return;
        socket.setTimeout(CONNECT_TIMEOUT_MS);
        socket.once(route.isSecure ? "secureConnect" : "connect", () => {
          isConnected = true;
        });
      });
      request.on("timeout", () => {
        if (!isConnected) request.destroy(new Error("timed out"));
      });
    }
    const fail = (error: Error): void => {
      // The system call is how fetch shows that nothing was sent. A later error must lose its code, which
      // can be the same as that of a failed handshake.
      const cause = isConnected ? new Error(error.message, { cause: error }) : Object.assign(error, { syscall: "connect" });
      reject(new Error("the request has failed", { cause }));
    };
    request.on("error", fail);

    request.on("response", (message) => {
      const { statusCode: status, statusMessage: statusText } = message;
      const headers = { get: (name: string) => message.headers[name] ?? null };
      message.on("error", fail);
      if (stream && isSuccess(status)) return resolve({ status, statusText, headers, text: "", reader: readerOf(message) });
      const chunks: Uint8Array[] = [];
      message.on("data", (chunk) => {
        attempt.heard = performance.now();
        chunks.push(chunk);
      });
      message.on("end", () => {
        try {
          resolve({ status, statusText, headers, text: String(chunks.length === 1 ? chunks[0] : Buffer.concat(chunks)) });
        } catch (error) {
          fail(error as Error); // it is too long for a string
        }
      });
    });
    request.end(body);
  });
}

function readerOf(message: IncomingMessage): Reader {
  message.setEncoding("utf8");
  const chunks = message[Symbol.asyncIterator]();
  let isCanceled = false;
  return {
    async read(): Promise<string | undefined> {
      try {
        return (await chunks.next()).value;
      } catch (error) {
        if (isCanceled) return undefined;
        throw error;
      }
    },
    async cancel(): Promise<void> {
      isCanceled = true;
      message.destroy();
    },
  };
}

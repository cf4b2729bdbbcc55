// A fetch with its own CA certificates. That of Node.js can only trust a CA for the whole process.

import { invalidArgument } from "./errors.js";
import type { Config } from "./options.js";
import { IS_NODE } from "./request.js";

/** Closes idle connections, and ends attempts to connect. */
const SOCKET_TIMEOUT_MS = 10_000;
const STATUSES_WITHOUT_BODY = [204, 205, 304];

// The parts of node:https that are used here, so that the package needs no declarations of Node.js.
interface Https {
  Agent: new (options: object) => object;
  request(url: string, options: object): ClientRequest;
}

interface ClientRequest {
  reusedSocket: boolean;
  on(event: "socket", listener: (socket: { once(event: "secureConnect", listener: () => void): void }) => void): void;
  on(event: "response", listener: (message: IncomingMessage) => void): void;
  on(event: "error", listener: (error: Error) => void): void;
  on(event: "timeout", listener: () => void): void;
  end(body: unknown): void;
  destroy(error: Error): void;
}

interface IncomingMessage extends AsyncIterable<Uint8Array> {
  statusCode: number;
  statusMessage: string;
  headers: Record<string, string | string[]>;
  resume(): void;
  destroy(): void;
}

/** Returns a fetch that trusts only the given certificates. */
export function fetchTrusting(ca: string | Uint8Array): NonNullable<Config["fetch"]> {
  if (!IS_NODE) throw invalidArgument("ca needs Node.js: elsewhere, add the certificate to those that the system trusts");
  const pem = ca instanceof Uint8Array ? new TextDecoder().decode(ca) : String(ca);
  if (!pem.includes("-----BEGIN CERTIFICATE-----")) {
    throw invalidArgument('ca has no certificate: pass the output of "rondo ca" itself, not the name of its file');
  }

  let agent: object | undefined;
  return async (url, init) => {
    const name = "node:https"; // bundlers for browsers must not resolve it
    const https: Https = await import(/* webpackIgnore: true */ /* @vite-ignore */ name);
    // By default, NODE_TLS_REJECT_UNAUTHORIZED=0 would make it accept any certificate.
    agent ??= new https.Agent({ ca: pem, rejectUnauthorized: true, keepAlive: true, timeout: SOCKET_TIMEOUT_MS });
    if (init.signal?.aborted) throw init.signal.reason;
    const request = https.request(url, { agent, method: init.method, headers: init.headers });
    return toResponse(await send(request, init));
  };
}

function send(request: ClientRequest, { body, signal }: RequestInit): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    let isConnected = false;
    request.on("socket", (socket) => {
      isConnected = request.reusedSocket;
      if (isConnected) return;
      socket.once("secureConnect", () => {
        isConnected = true;
      });
    });
    request.on("timeout", () => {
      if (!isConnected) request.destroy(new Error("timed out"));
    });
    request.on("error", (error) => {
      // The system call is how fetch shows that nothing was sent. A later error must lose its code, which
      // can be the same as that of a failed handshake.
      const cause = isConnected ? new Error(error.message, { cause: error }) : Object.assign(error, { syscall: "connect" });
      reject(new TypeError("fetch failed", { cause }));
    });
    request.on("response", resolve);
    signal?.addEventListener("abort", () => request.destroy(new Error("aborted")));
    request.end(body);
  });
}

function toResponse(message: IncomingMessage): Response {
  const headers = Object.entries(message.headers).map(([name, value]): [string, string] => [name, String(value)]);
  const init = { status: message.statusCode, statusText: message.statusMessage, headers };
  if (STATUSES_WITHOUT_BODY.includes(init.status)) {
    message.resume(); // frees the connection
    return new Response(null, init);
  }
  const chunks = message[Symbol.asyncIterator]();
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const chunk = await chunks.next();
      if (chunk.done) controller.close();
      else controller.enqueue(chunk.value);
    },
    cancel: () => message.destroy(),
  });
  return new Response(body, init);
}

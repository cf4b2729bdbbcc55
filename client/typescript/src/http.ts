// One HTTP exchange, without retries or redirects, and its implementation with fetch.

import type { Attempt } from "./failover.js";
import type { Config } from "./options.js";
import { IS_NODE } from "./request.js";
import type { Reader } from "./stream.js";

export interface HttpRequest {
  method: string;
  /** The path and the query, below the URL of the node. */
  target: string;
  headers: Record<string, string>;
  body: string | Uint8Array | undefined;
  /** The body of a successful response is left to the caller. */
  stream: boolean | undefined;
}

/** Takes names in lower case. */
export type ResponseHeaders = Pick<Headers, "get">;

export interface HttpResponse {
  status: number;
  statusText: string;
  headers: ResponseHeaders;
  /** The whole body, unless there is a reader. */
  text: string;
  reader?: Reader;
}

/** Sends a request to the node of an attempt. It sets `cancel` of the attempt, and `heard` whenever bytes arrive. */
export type Exchange = (request: HttpRequest, attempt: Attempt) => Promise<HttpResponse>;

export function isSuccess(status: number): boolean {
  return status >= 200 && status < 300;
}

export function exchangeWithFetch(custom: Config["fetch"]): Exchange {
  return async ({ method, target, headers, body, stream }, attempt) => {
    const controller = new AbortController();
    attempt.cancel = () => controller.abort();
    // Frameworks such as Next.js must not cache a read. A browser must neither queue a request behind
    // another for the same URL, nor show its login dialog.
    const init: RequestInit = { method, headers, body: body as BodyInit | undefined, signal: controller.signal, redirect: "manual", cache: "no-store" };
    if (!IS_NODE) init.credentials = "omit";
    const response = await (custom ?? fetch)(attempt.node.url + target, init);

    const head = { status: response.status, statusText: response.statusText, headers: response.headers };
    const reader = readerOf(response.body);
    if (stream && response.ok) return { ...head, text: "", reader };
    let text = "";
    for (let part = await reader.read(); part !== undefined; part = await reader.read()) {
      attempt.heard = performance.now();
      text += part;
    }
    return { ...head, text };
  };
}

function readerOf(body: ReadableStream<Uint8Array> | null): Reader {
  const chunks = body?.getReader();
  const decoder = new TextDecoder(); // a character can span two chunks
  return {
    async read(): Promise<string | undefined> {
      const chunk = await chunks?.read();
      return !chunk || chunk.done ? undefined : decoder.decode(chunk.value, { stream: true });
    },
    cancel: async () => chunks?.cancel(),
  };
}

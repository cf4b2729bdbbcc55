// The client's default way to send requests in Node.js, on real sockets.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import test from "node:test";
import { Client } from "rondodb";

const OK = '{"context":"7"}';

// Returns a client of a server that passes all requests but probes to `handle`.
async function serve(t, handle, path = "") {
  const server = createServer((request, response) => (request.url.startsWith("/livez") ? response.end("{}") : handle(request, response)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${server.address().port}${path}`;
  return { server, db: new Client(url, { timeoutMs: 120_000 }) };
}

test("requests share a connection, and keep the path of the address", async (t) => {
  const requests = [];
  const handle = async (request, response) => {
    requests.push({ socket: request.socket, path: request.url.split("?")[0], body: String(await buffer(request)) });
    response.end(OK);
  };
  const { db } = await serve(t, handle, "/rondo/");
  await db.put("b", "k", "é");
  await db.put("b", "k", Uint8Array.of(65));
  assert.deepEqual(requests.map(({ path, body }) => `${path} ${body}`), ['/rondo/v1/kv/b/ "é"', "/rondo/v1/kv/b/ A"]);
  assert.ok(requests[0].socket === requests[1].socket);
});

test("characters may span the chunks of a response and of a stream", async (t) => {
  const value = "🍵é".repeat(200_000);
  const line = JSON.stringify({ key: "k", context: "7", values: [{ value, content_type: "application/json" }] }) + "\n";
  const { db } = await serve(t, (_, response) => response.end(line));
  assert.ok((await db.get("b", "k")).value === value);
  const watch = db.watch("b");
  assert.ok((await watch.next()).value.value === value);
  await watch.return();
});

test("a write is not applied without a connection", async (t) => {
  const { db, server } = await serve(t, assert.fail);
  await once(server.close(), "close");
  await assert.rejects(db.put("b", "k", 1), { code: "unreachable", outcome: "not_applied" });
});

for (const [name, start] of [["no response", ""], ["half a response", "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}"]]) {
  for (const reads of [0, 1]) {
    test(`a write with ${name} is unknown and sent once, after ${reads} reads`, async (t) => {
      let writes = 0;
      const { db } = await serve(t, (request, response) => {
        if (request.method === "GET") return response.end(OK);
        writes++;
        request.socket.end(start);
      });
      if (reads) await db.get("b", "k");
      await assert.rejects(db.put("b", "k", 1), { code: "no_answer", outcome: "unknown" });
      assert.equal(writes, 1);
    });
  }
}

test("a signal closes the connection of a write", async (t) => {
  const controller = new AbortController();
  let closed;
  const { db } = await serve(t, (_, response) => {
    closed = once(response, "close");
    controller.abort();
  });
  await assert.rejects(db.put("b", "k", 1, { signal: controller.signal }), { outcome: "unknown" });
  await closed;
});

test("a signal ends a watch that waits, and closes its connection", async (t) => {
  const controller = new AbortController();
  let closed;
  const { db } = await serve(t, (_, response) => {
    closed = once(response, "close");
    response.write('{"resume_token":"t"}\n');
  });
  const onReady = () => void setImmediate(() => controller.abort());
  assert.deepEqual(await db.watch("b", "", { signal: controller.signal, onReady, onError: assert.ifError }).next(), { done: true, value: undefined });
  await closed;
});
